"""Changes the steps of an unpacked release that changed-steps.toml lists.

    python .ci/changed_steps.py FOLDER

Invariant: a step is changed only if it quotes words that are in the top section of today's changelog, and not in the release's own.
"""

import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path

STEPS = Path(__file__).with_name("changed-steps.toml")
CHANGELOG = Path(__file__).parents[1] / "CHANGELOG.md"


class InvalidStep(Exception):
    """A change that the changelog does not ask for, or that does not fit the release."""


@dataclass(frozen=True)
class Step:
    """One table of changed-steps.toml, which explains the fields."""

    file: str
    released: str
    today: str
    changelog: str


def one_line(text: str) -> str:
    return " ".join(text.split())


def top_section(changelog: str) -> str:
    return changelog.partition("\n## ")[2].partition("\n## ")[0]


def apply(step: Step, text: str, changelog: str, released_changelog: str) -> str:
    words = one_line(step.changelog)
    if words not in one_line(top_section(changelog)):
        raise InvalidStep("the top section of CHANGELOG.md does not have the words that it quotes")
    if words in one_line(released_changelog):
        raise InvalidStep("the release's own changelog has the words that it quotes")
    if not step.released or step.released not in text or step.released == step.today:
        raise InvalidStep("it changes nothing")
    return text.replace(step.released, step.today)


def main(tree: Path) -> None:
    changelogs = [path.read_text(encoding="utf-8") for path in (CHANGELOG, tree / CHANGELOG.name)]
    steps = [Step(**table) for table in tomllib.loads(STEPS.read_text(encoding="utf-8")).get("step", [])]
    for step in steps:
        path = tree / step.file
        try:
            path.write_text(apply(step, path.read_text(encoding="utf-8"), *changelogs), encoding="utf-8")
        except (InvalidStep, OSError) as error:
            sys.exit(f"{STEPS.name}: {step.file}: {step.released}: {error}")
        print(f"CHANGED {step.file}: {step.released}\n    now {step.today}\n    because the changelog says: {step.changelog}")
    print(f"changed steps: {len(steps)}")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(Path(sys.argv[1]))
