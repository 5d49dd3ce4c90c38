"""The commands of the rehearsal work as they stand on its page, on other ports. Each exits with 0, or with the code in its comment.

They print what that page shows, and what the runbooks show below the same commands. All other output in a runbook needs another trial.
"""

import os
import re
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from kit.ports import free_port
from kit.runbooks import RUNBOOKS, Call, blocks, compared_by_trials, record, recorded, shows
from kit.surroundings import ROOT, TERCET

REHEARSAL = "docs/tutorials/rehearsal.md"


def rehearse(dir: Path) -> list[Call]:
    ports: dict[str, int] = defaultdict(free_port)

    def moved(text: str) -> str:
        return re.sub(r"127\.0\.0\.1:(\d+)", lambda found: f"127.0.0.1:{ports[found[1]]}", text)

    (dir / "topology.toml").write_text(moved((ROOT / "topology.toml").read_text()))
    (dir / "bin").mkdir()
    record(TERCET, dir / "bin/tercet", dir / "calls")
    steps = blocks((ROOT / REHEARSAL).read_text(encoding="utf-8"))
    script = "".join(f"export RUNBOOK_BLOCK={number}\n{moved(step.commands)}" for number, step in enumerate(steps))
    script = re.sub(r"^(.*)# exit code (\d)$", r"code=0; \1 || code=$?; test $code = \2", script, flags=re.MULTILINE)
    assert "salvage" in script
    environment = {**os.environ, "PATH": f"{dir}/bin:{os.environ['PATH']}"}
    subprocess.run(["bash", "-evc", script], cwd=dir, env=environment, stderr=subprocess.STDOUT, timeout=600, check=True)
    return recorded(dir / "calls")


def differences(page: str, calls: list[Call], dir: Path) -> Iterator[str]:
    """The rehearsal shows the output of the very block above. A runbook shows that of the same command, with a package's directories."""
    found = blocks((ROOT / page).read_text(encoding="utf-8"))
    assert any(block.output for block in found), f"{page} shows no output"
    data = re.compile(rf"(?:{re.escape(str(dir.resolve()))}/)?\bdata/")
    elsewhere = compared_by_trials()
    for number, block in enumerate(found):
        if page == REHEARSAL:
            printed = {call.output for call in calls if call.block == str(number)}
        else:
            printed = {data.sub("/var/lib/tercet/", call.output) for call in calls if call.is_in(block)}
        if not printed and block in elsewhere:
            continue
        if block.output is not None and not any(shows(block.output, one) for one in printed):
            instead = "--- or\n".join(sorted(printed - {""})) or "nothing: neither the rehearsal nor another trial has this command\n"
            yield f"=== {page} shows below\n{block.commands}--- this output\n{block.output}--- but tercet has printed\n{instead}"


def trial(dir: Path) -> None:
    calls = rehearse(dir)
    wrong = [difference for page in (REHEARSAL, *RUNBOOKS) for difference in differences(page, calls, dir)]
    assert not wrong, "\n".join(wrong)
