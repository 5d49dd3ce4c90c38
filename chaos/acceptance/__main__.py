"""Runs one trial as a program, with its own flags: `python chaos/acceptance trial_true_payments --seeds 0..100`."""

import runpy
import sys
from pathlib import Path

found = list(Path(__file__).parent.glob(f"*/{Path(sys.argv[1]).stem}.py")) if sys.argv[1:] else []
if len(found) != 1:
    sys.exit("usage: python chaos/acceptance NAME [FLAG...], where NAME.py is a trial in one of the folders")
del sys.argv[0]
runpy.run_path(str(found[0]), run_name="__main__")
