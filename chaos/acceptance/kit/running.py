"""Gives a trial its cases under pytest, and runs it as a program."""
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


def run(trial):
    """Runs a trial without pytest, in a directory of its own, and ends the process: 0 if it passed."""
    began, name, dir, code = time.monotonic(), Path(sys.argv[0]).stem, None, 0
    try:
        # What pytest calls before a file's tests.
        getattr(sys.modules["__main__"], "setup_module", lambda: None)()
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
