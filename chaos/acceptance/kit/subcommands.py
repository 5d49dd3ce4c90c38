"""Notes which subcommands of `tercet` have succeeded in a trial, for the marker `covers`."""

import os
import subprocess
from collections.abc import Iterable, Iterator

import pytest

from kit.surroundings import TERCET

# With one of these, a command does not take its main path.
REHEARSALS = {"--help", "-h", "--dry-run", "--check", "--plan"}


def watch_processes(monkeypatch: pytest.MonkeyPatch) -> list[subprocess.Popen[bytes]]:
    """Returns a list to which every process is added that is started from now on."""
    started = []
    start = subprocess.Popen.__init__

    def noting(process, *arguments, **options):
        start(process, *arguments, **options)
        started.append(process)

    monkeypatch.setattr(subprocess.Popen, "__init__", noting)
    return started


def command_lines(words: list[str]) -> Iterator[list[str]]:
    """The arguments of each `tercet` that a successful process has run: itself, below a tool such as strace, or as a line of `bash -ec`."""
    if str(TERCET) in words:
        yield words[words.index(str(TERCET)) + 1 :]
    elif words[:2] == ["bash", "-ec"]:
        yield from (line.split()[1:] for line in words[2].splitlines() if line.startswith("tercet "))


def missing(subcommands: Iterable[str], started: list[subprocess.Popen[bytes]]) -> list[str]:
    """Those of the subcommands that none of the processes has carried out with exit code 0."""
    succeeded = ([os.fsdecode(word) for word in one.args] for one in started if one.returncode == 0 and not isinstance(one.args, str))
    done = [line for words in succeeded for line in command_lines(words) if not REHEARSALS.intersection(line)]
    return [name for name in subcommands if not any(line[: len(name.split())] == name.split() for line in done)]
