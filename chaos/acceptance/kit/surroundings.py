"""What a trial needs around it: programs, other people's files, namespaces and a folder. It serves pytest and trials that run by themselves."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import SkipTest

ACCEPTANCE = Path(__file__).resolve().parents[1]
ROOT = ACCEPTANCE.parents[1]
TERCET = Path(os.environ.get("TERCET_BIN") or ROOT / "target/release/tercet").absolute()
CHAOS = Path(os.environ.get("TERCET_CHAOS") or TERCET.with_name("tercet-chaos")).absolute()
BENCH = Path(os.environ.get("TERCET_BENCH") or TERCET.with_name("tercet-bench")).absolute()

# Other people's files are not in the repository.
DATA = ROOT.parent / "shared/data"
SAMPLES = DATA / "iso20022/samples"
SCHEMAS = Path(os.environ.get("TERCET_ISO_SCHEMAS") or DATA / "iso20022/xsd").absolute()
SCHEMA_NAMES = ["camt.053.001.08", "camt.054.001.08", "head.001.001.02", "pacs.002.001.10", "pacs.004.001.09", "pacs.008.001.08", "pacs.009.001.08"]
# .ci/stages.sh knows a skip for want of them by these words.
NO_DATA = "outside data is missing"

# Is set in a mount namespace of the trial's own.
INSIDE = "TERCET_TRIAL_INSIDE"
# So many lines are shown of so many logs.
LOG_LINES, LOGS = 20, 10

skipped_parts: list[str] = []


def skip(why: str) -> None:
    """Ends a trial that cannot run here."""
    raise SkipTest(why)


def skip_part(why: str) -> None:
    """Notes a part of a trial that cannot run here. The rest goes on."""
    if why not in skipped_parts:
        skipped_parts.append(why)


def has_data(path: Path) -> bool:
    """Whether a folder or file of other people is there. If it is not, the checks that need it are noted as skipped."""
    if path.is_relative_to(SCHEMAS) and os.environ.get("TERCET_ISO_SCHEMAS"):
        missing = [name for name in SCHEMA_NAMES if not (SCHEMAS / f"{name}.xsd").is_file()]
        if missing:
            raise FileNotFoundError(f"TERCET_ISO_SCHEMAS names {SCHEMAS}, which lacks the .xsd files of {', '.join(missing)}")
    if path.exists():
        return True
    skip_part(f"{NO_DATA}: {path}")
    return False


def enter_namespace(flags: str = "-Urm") -> bool:
    """Starts this process again in a mount namespace of its own, for small file systems. Returns whether it is in one."""
    if INSIDE in os.environ:
        return True
    if not shutil.which("unshare") or subprocess.run(["unshare", flags, "true"], capture_output=True, check=False).returncode:
        return False
    os.environ[INSIDE] = "1"
    os.execvp("unshare", ["unshare", flags, sys.executable, *sys.orig_argv[1:]])


def new_folder() -> Path:
    """Directly below the temporary folder, because some trials run commands as other users."""
    return Path(tempfile.mkdtemp(prefix="tercet-outside-"))


def last_words(folder: Path) -> dict[str, str]:
    """The ends of the logs that were written last, by their paths."""
    logs = sorted((log for log in folder.rglob("*.log") if log.is_file()), key=lambda log: log.stat().st_mtime)[-LOGS:]
    return {str(log): "\n".join(line[:300] for line in log.read_text(errors="replace").splitlines()[-LOG_LINES:]) for log in sorted(logs)}


def clear_folder(folder: Path, has_failed: bool) -> None:
    """After a failure the nodes' logs stay, but not their segments and ballast, because the next trial needs the room."""
    for ballast in list(folder.rglob("BALLAST")) if has_failed else ():
        ballast.unlink()
    for path in [path for path in folder.rglob("log") if path.is_dir()] if has_failed else [folder]:
        shutil.rmtree(path, ignore_errors=True)
