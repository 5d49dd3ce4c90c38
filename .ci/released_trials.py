"""Unpacks a release from git, so that its own trials can be run against today's programs.

    python .ci/released_trials.py COMMIT FOLDER

Run it at the root of the repository. The trials stay as they were released, except for the expectations that `excused.toml` lists. An
excuse gives today's expectation in place of the released one, so the assertion and the rest of its trial still run.
"""

import ast
import re
import subprocess
import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path

EXCUSES = Path(__file__).with_name("excused.toml")
COMPATIBILITY = Path("docs/compatibility.md")
# The file with which the previous release's trials wait for their nodes.
HARNESS = "chaos/acceptance/harness.py"


class InvalidExcuse(Exception):
    """An excuse that the rules do not allow, or that does not fit the release."""


@dataclass(frozen=True)
class Excuse:
    """One table of excused.toml, which explains the fields."""

    release: str
    file: str
    released: str
    today: str
    reason: str
    corrected: str | None = None
    race: bool = False


def corrected_inputs(page: str) -> set[str]:
    """The first column of the table of corrected verdicts."""
    section = page.partition("\n## Corrected verdicts\n")[2].partition("\n## ")[0]
    return set(re.findall(r"^\| (.+?) \|", section, re.MULTILINE))


def without_texts(file: str, source: str) -> str:
    """The source with one word in place of each string literal. In a page of the manual, those are the double-quoted words of its commands."""
    if not file.endswith(".py"):
        return re.sub(r'"[^"\n]+"', '"text"', source)
    tree = ast.parse(source)
    for node in ast.walk(tree):
        # An empty string is in every answer, so it does not count as another wording.
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and node.value.strip():
            node.value = "text"
    return ast.dump(tree)


def count_assertions(file: str, source: str) -> int:
    return sum(isinstance(node, ast.Assert) for node in ast.walk(ast.parse(source))) if file.endswith(".py") else 0


def apply(excuse: Excuse, source: str, corrections: set[str]) -> str:
    """The source with today's expectation. `corrections` are the verdicts that were corrected after the release."""
    if (count := source.count(excuse.released)) != 1:
        raise InvalidExcuse(f"the file has the released text {count} times, and must have it once")
    if not excuse.reason.strip():
        raise InvalidExcuse("it gives no reason")
    changed = source.replace(excuse.released, excuse.today)
    if count_assertions(excuse.file, changed) < count_assertions(excuse.file, source):
        raise InvalidExcuse("it removes an assertion")
    if excuse.race:
        if excuse.file != HARNESS or not excuse.today.startswith(excuse.released) or not excuse.released.endswith("\n"):
            raise InvalidExcuse(f"a race is mended only by adding lines to {HARNESS}")
    elif excuse.corrected is None:
        if without_texts(excuse.file, changed) != without_texts(excuse.file, source):
            raise InvalidExcuse("it changes more than a text, and names no corrected verdict")
    elif excuse.corrected not in corrections:
        raise InvalidExcuse(f"{COMPATIBILITY} lists no verdict that was corrected after this release for: {excuse.corrected}")
    return changed


def main(commit: str, folder: Path) -> None:
    folder.mkdir(parents=True)
    archive = subprocess.run(["git", "archive", commit], stdout=subprocess.PIPE, check=True).stdout
    subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
    corrections = corrected_inputs(COMPATIBILITY.read_text(encoding="utf-8"))
    corrections -= corrected_inputs((folder / COMPATIBILITY).read_text(encoding="utf-8"))
    excuses = [Excuse(**table) for table in tomllib.loads(EXCUSES.read_text(encoding="utf-8")).get("excuse", [])]
    for excuse in excuses:
        path = folder / excuse.file
        try:
            if excuse.release != commit:
                raise InvalidExcuse(f"it is for {excuse.release}, and the previous release is {commit}: delete it")
            path.write_text(apply(excuse, path.read_text(encoding="utf-8"), corrections), encoding="utf-8")
        except (InvalidExcuse, OSError, SyntaxError) as error:
            sys.exit(f"{EXCUSES.name}: {excuse.file}: {excuse.released}: {error}")
        kind = "race of the harness" if excuse.race else "text for people" if excuse.corrected is None else f"corrected verdict: {excuse.corrected}"
        print(f"EXCUSED {excuse.file}: {excuse.released}\n    now {excuse.today}\n    {kind}\n    {excuse.reason}")
    print(f"excused assertions of {commit}: {len(excuses)}")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(sys.argv[1], Path(sys.argv[2]))
