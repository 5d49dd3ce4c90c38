"""Gives a trial its cases under pytest, and runs it as a program."""

import argparse
import os
import sys
import time
import traceback
from pathlib import Path
from unittest import SkipTest

import pytest

from kit import processes
from kit.surroundings import clear_folder, last_words, new_folder, skipped_parts


def cases(*names, long=(), flag=None, covers=None):
    """The marker by which pytest runs a trial once for each of these words on its command line, behind `flag` if there is one.

    Those in `long` are marked so, and `covers` may give a case its subcommands.
    """
    marks = lambda name: [pytest.mark.long] * (name in long) + [pytest.mark.covers(*(covers or {}).get(name, ()))]
    each = [pytest.param([flag, name] if flag else [name], id=name, marks=marks(name)) for name in names]
    return pytest.mark.parametrize("arguments", each, indirect=True)


def only_story(stories):
    """The story that `--only NAME` chooses from this dictionary, or else the first."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--only", choices=stories, default=next(iter(stories)))
    return stories[parser.parse_args().only]


def named_stories(*stories):
    """Those of these functions that the command line names, or else all."""
    if unknown := set(sys.argv[1:]) - {story.__name__ for story in stories}:
        sys.exit(f"there is no story {', '.join(sorted(unknown))}")
    return [story for story in stories if story.__name__ in sys.argv[1:]] or list(stories)


def run(trial, set_up=None):
    """Runs a trial without pytest, in a directory of its own, and ends the process: 0 if it passed."""
    began, name, dir, code = time.monotonic(), Path(sys.argv[0]).stem, None, 0
    try:
        if set_up:
            set_up()
        processes.interrupt_on_sigterm()
        dir = new_folder()
        said = trial(dir)
        verdict = f"PASS {name} in {time.monotonic() - began:.1f} s{': ' + said if said else ''}"
    except SkipTest as why:
        verdict = f"SKIPPED {name}: {why}"
    except BaseException:  # noqa: BLE001
        traceback.print_exc()
        for log, words in last_words(dir).items() if dir else ():
            print(f"--- {log}\n{words}")
        code, verdict = 1, f"FAILED {name} after {time.monotonic() - began:.1f} s; the nodes' words are in {dir}"
    processes.end_descendants()
    if dir:
        clear_folder(dir, has_failed=code != 0)
    print(*(f"SKIPPED {name}: {part}" for part in skipped_parts), verdict, sep="\n", flush=True)
    # Threads of gRPC may still wait for something.
    os._exit(code)
