"""Runs one trial as a program, with its own flags: `python chaos/acceptance trial_true_payments --seeds 0..100`.

Each parameter of `trial` that has a default is a flag. A file that needs other flags has a function `main`, which is called instead.
"""

import argparse
import importlib
import inspect
import sys
from functools import partial
from pathlib import Path

from kit import run

found = list(Path(__file__).parent.glob(f"*/{Path(sys.argv[1]).stem}.py")) if sys.argv[1:] else []
if len(found) != 1:
    sys.exit("usage: python chaos/acceptance NAME [FLAG...], where NAME.py is a trial in one of the folders")
del sys.argv[0]
sys.path.insert(0, str(found[0].parent))
module = importlib.import_module(found[0].stem)
if hasattr(module, "main"):
    sys.exit(module.main())
if not hasattr(module, "trial"):
    sys.exit(f"{found[0]} has no function `trial`; run it with pytest")

parser = argparse.ArgumentParser(description=module.__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
_, *parameters = inspect.signature(module.trial).parameters.values()
for parameter in parameters:
    parser.add_argument(f"--{parameter.name}", type=type(parameter.default), default=parameter.default)
run(partial(module.trial, **vars(parser.parse_args()) if parameters else {}), getattr(module, "setup_module", None))
