"""Compares the output that a runbook shows with what `tercet` has printed.

A `text` block directly below a `sh` block shows what one of that block's commands prints on a terminal. A line `...` stands for any number
of lines. trial_rehearsal compares the blocks whose commands the rehearsal runs, and other trials compare theirs with `assert_shown`.
"""

import re
import shlex
from dataclasses import dataclass
from itertools import takewhile
from pathlib import Path

from kit.surroundings import ACCEPTANCE, ROOT

RUNBOOKS = ["docs/operate/lose-a-site.md", "docs/reference/salvage.md", "docs/operate/restore.md"]
BLOCK = re.compile(r"^```sh\n(?P<commands>(?:(?!```).*\n)*)```\n(?:\n```text\n(?P<output>(?:(?!```).*\n)*)```$)?", re.MULTILINE)
ELISION = "..."
# What differs between runs, or with the machine's load. The widths of columns follow from it.
MASKS = [
    (r" +", " "),
    (r"\d{4}-\d\d-\d\dT[\d:.]+Z", "TIME"),
    (r"\b[0-9a-f]{8,}\b", "HASH"),
    (r"\b(127\.0\.0\.1|[abc]\d):\d+", "ADDRESS"),
    (r"by .+ \(no certificate\)", "by LOGIN (no certificate)"),
    (r"\d+ entries are here", "N entries are here"),
    (r"(after|follows|lost) entry \d+", r"\1 entry N"),
    (r"of term \d+", "of term N"),
    (r"(--accept-loss \d+):\d+", r"\1:N"),
    (r"\d+ \w+ before this plan", "AGE before this plan"),
    # A row of `status`: the term and the positions in the log. A node without a leader stands for election now and then.
    (r"( \d+){4} (\d+|-) (?=up$|fenced$)", " POSITIONS "),
    (r" (follower|candidate) POSITIONS", " NOT-LEADER POSITIONS"),
    # An append that is repeated after a change of leader finds its entry there.
    (r"\d+ booked now, \d+ there already", "N booked now, N there already"),
    # A row of `salvage`: whether the last entries count as acknowledged depends on the moment of the crash.
    (r" acknowledged new \d+ [\d,.]+", " acknowledged new N SUM"),
]
# Progress reports and warnings come and go, so a page may leave them out without a mark.
REMARKS = r"(?:tercet: .*\n)*"
# If standard output goes elsewhere, a terminal shows only standard error.
RECORDER = """#!/bin/bash
if [ "$1" = serve ]; then exec {program} "$@"; fi
call=$(mktemp {calls}/XXXXXXXX)
printf '%s\\n' "$RUNBOOK_BLOCK" "$@" > "$call.words"
if [ /dev/stdout -ef /dev/stderr ]; then {program} "$@" > "$call" 2>&1; else {program} "$@" 2> "$call"; fi
code=$?
cat "$call" >&2
exit $code
"""


@dataclass(frozen=True)
class Block:
    commands: str
    output: str | None


@dataclass(frozen=True)
class Call:
    """One run of `tercet`. `block` is the value that RUNBOOK_BLOCK had."""

    block: str
    words: list[str]
    output: str

    def is_in(self, block: Block) -> bool:
        """Whether the block has this command, with the same flags. Their values and the endpoint may differ."""
        lines = (line for line in block.commands.splitlines() if line.startswith("tercet "))
        return any(form(shlex.split(line, comments=True)[1:]) == form(self.words) for line in lines)


def form(words: list[str]) -> tuple[list[str], set[str]]:
    return list(takewhile(lambda word: not word.startswith("-"), words)), {word for word in words if word.startswith("--")} - {"--endpoint"}


def blocks(page: str) -> list[Block]:
    found = [Block(**block.groupdict()) for block in BLOCK.finditer(page)]
    assert page.count("```text") == sum(block.output is not None for block in found), "a text block is not directly below a sh block"
    return found


def record(program: Path, recorder: Path, calls: Path) -> None:
    """Writes a script that stands in for `tercet`, and keeps each call in the new folder `calls`."""
    calls.mkdir()
    recorder.write_text(RECORDER.format(program=shlex.quote(str(program)), calls=shlex.quote(str(calls))))
    recorder.chmod(0o755)


def recorded(calls: Path) -> list[Call]:
    found = []
    for path in calls.glob("*.words"):
        block, *words = path.read_text(encoding="utf-8").splitlines()
        found.append(Call(block, words, path.with_suffix("").read_text(encoding="utf-8")))
    return found


def masked(text: str) -> list[str]:
    for pattern, mask in MASKS:
        text = re.sub(pattern, mask, text, flags=re.MULTILINE)
    return [line.rstrip() for line in text.splitlines()]


def shows(shown: str, printed: str) -> bool:
    """Whether these whole lines were printed in this order, and every gap is marked."""
    lines = masked(shown)
    assert set(lines) - {ELISION, ""}, "the block shows nothing"
    pattern = "".join(r"(?:.*\n)*?" if line == ELISION else f"{REMARKS}{re.escape(line)}\n" for line in lines)
    return bool(re.fullmatch(pattern + REMARKS, "".join(f"{line}\n" for line in masked(printed))))


def block_with(words: str) -> Block:
    """The runbooks' only block with output that has these words in its commands."""
    every = (block for page in RUNBOOKS for block in blocks((ROOT / page).read_text(encoding="utf-8")))
    found = [block for block in every if block.output and words in block.commands]
    assert len(found) == 1, f"{len(found)} blocks of the runbooks show the output of {words!r}"
    return found[0]


def assert_shown(words: str, printed: str, names: dict[str, str] | None = None) -> None:
    """The block with these words shows this output. `names` turns the trial's paths and names into those of the runbook."""
    for own, shown in (names or {}).items():
        printed = printed.replace(own, shown)
    block = block_with(words)
    if not shows(block.output or "", printed):
        raise AssertionError(f"a runbook shows below\n{block.commands}--- this output\n{block.output}--- but tercet has printed\n{printed}")


def compared_by_trials() -> set[Block]:
    """The blocks that a trial names in a call of `assert_shown`."""
    sources = (path.read_text(encoding="utf-8") for path in ACCEPTANCE.glob("*/trial_*.py"))
    return {block_with(words) for source in sources for words in re.findall(r'^ +assert_shown\("([^"]+)"', source, re.MULTILINE)}
