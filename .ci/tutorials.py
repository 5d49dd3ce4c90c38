"""Runs the commands of tutorials against `tercet dev`, and checks that they print what the pages show.

In a `console` block, a line that begins with `$ ` is a command. The lines below it are its standard output and standard error, and
`[exit code N]` if it fails, also inside a pipeline. A `python` block that begins with `# NAME.py` is saved as that file. Other blocks
are not run.

Each page runs in a temporary directory, and needs a cluster on which it has not run before. Run this script with a Python that has
the client installed, if a page uses the client.
"""

import argparse
import difflib
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
BLOCK = re.compile(r"^```(?P<language>console|python)\n(?P<content>.*?)^```$", re.DOTALL | re.MULTILINE)
COMMAND = re.compile(r"^\$ (.*)$", re.MULTILINE)
FILE_NAME = re.compile(r"# (\w+\.py)\n")
DEFAULT_BASE_PORT = 7000
DEFAULT_ADDRESS = re.compile(r"127\.0\.0\.1:(720\d)")
# Only these differ between runs: times, the hashes and records that contain a time, and the progress reports of a busy machine.
TIME = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?")
HASH = re.compile(r"\b[0-9a-f]{64,}\b")
PROGRESS = "tercet: waiting for the day file"
# Stands for the temporary directory in absolute paths.
SHOWN_FOLDER = "/home/you/tercet"
TIMEOUT_SECONDS = 120


class Terminal:
    """A reader's shell. Its directory has the `node` folder of the pages' tree, for the sample files."""

    def __init__(self, folder: Path, options: argparse.Namespace) -> None:
        self.folder, self.base_port = folder, options.base_port
        (folder / "node").symlink_to(options.tree.resolve(strict=True) / "node")
        (folder / "bin").mkdir()
        (folder / "bin/tercet").symlink_to(options.tercet.resolve(strict=True))
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("TERCET_") and name != "RUST_LOG"} | {
            "PATH": os.pathsep.join([str(folder / "bin"), str(Path(sys.executable).parent), os.environ["PATH"]]),
            "TERCET_ENDPOINT": self.with_ports("127.0.0.1:7201"),
            "LC_ALL": "C.UTF-8",
            "GRPC_VERBOSITY": "NONE",
        }

    def with_ports(self, text: str) -> str:
        return DEFAULT_ADDRESS.sub(lambda address: f"127.0.0.1:{int(address[1]) - DEFAULT_BASE_PORT + self.base_port}", text)

    def run(self, command: str) -> str:
        """Returns the command and its output, as a page shows them."""
        done = subprocess.run(
            ["bash", "-o", "pipefail", "-c", self.with_ports(command)],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            encoding="utf-8",
            timeout=TIMEOUT_SECONDS,
            check=False,
        )
        output = done.stdout.replace(str(self.folder.resolve()), SHOWN_FOLDER)
        lines = [f"$ {command}", *(line for line in output.splitlines() if not line.startswith(PROGRESS))]
        if done.returncode != 0:
            lines.append(f"[exit code {done.returncode}]")
        return "".join(f"{line.rstrip()}\n" for line in lines)

    def follow(self, block: re.Match[str]) -> str:
        """Saves or runs a block, and returns it with the actual output."""
        if block["language"] == "console":
            return f"```console\n{''.join(map(self.run, COMMAND.findall(block['content'])))}```"
        if name := FILE_NAME.match(block["content"]):
            (self.folder / name[1]).write_text(self.with_ports(block["content"]), encoding="utf-8")
        return block[0]


def comparable(page: str) -> list[str]:
    """Masks times, and numbers the hashes, so that two hashes that are equal on the page must be equal in the run."""
    numbers: dict[str, int] = {}
    return HASH.sub(lambda found: f"HASH-{numbers.setdefault(found[0], len(numbers) + 1)}", TIME.sub("TIME", page)).splitlines()


def check(page: Path, options: argparse.Namespace) -> bool:
    shown = page.read_text(encoding="utf-8")
    count = sum(len(COMMAND.findall(content)) for language, content in BLOCK.findall(shown) if language == "console")
    if count == 0:
        print(f"{page} has no commands in a console block")
        return False
    if "```console" in BLOCK.sub("", shown):
        print(f"{page} has a console block that would not be run: its fences must stand alone on their lines, without spaces")
        return False
    with tempfile.TemporaryDirectory() as folder:
        actual = BLOCK.sub(Terminal(Path(folder), options).follow, shown)
    difference = list(difflib.unified_diff(comparable(shown), comparable(actual), str(page), "the actual output", lineterm=""))
    if not difference:
        print(f"{page}: the output is as shown (commands: {count})")
    elif options.update:
        page.write_text(actual, encoding="utf-8")
        print(*difference, f"{page} is updated: check that its text still fits the output", sep="\n")
    else:
        print(*difference, f'{page} shows other output. If the change is intended, see "Tutorials" in docs/contributors/testing.md.', sep="\n")
    return options.update or not difference


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pages", type=Path, nargs="+", metavar="PAGE")
    parser.add_argument("--tercet", type=Path, default=ROOT / "target/debug/tercet", help="the program to run")
    parser.add_argument("--tree", type=Path, default=ROOT, help="the checkout whose sample files the pages use")
    parser.add_argument("--base-port", type=int, default=DEFAULT_BASE_PORT, help="the --base-port of tercet dev")
    parser.add_argument("--update", action="store_true", help="write the actual output into the pages")
    options = parser.parse_args()
    passed = [check(page, options) for page in options.pages]
    return 0 if all(passed) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (OSError, subprocess.TimeoutExpired) as error:
        sys.exit(f"tutorials: {error}")
