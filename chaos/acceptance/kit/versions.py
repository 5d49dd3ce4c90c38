"""Tells the builds of `tercet` apart."""

import os
import re
import subprocess
from functools import cache
from pathlib import Path

RELEASED = Path(os.environ.get("TERCET_RELEASED_BIN", ""))


@cache
def speaks(program):
    """The newest level of a program, which is the default of --form-level. Release 0.1.0 has level 1, and no such flag."""
    text = subprocess.run([program, "serve", "-h"], capture_output=True, text=True, timeout=60, check=True).stdout
    if "--form-level <" not in text:
        return 1
    return int(re.search(r"--form-level <.*?\[default: (\d+)\]", text, re.DOTALL)[1])


def needs_release():
    assert RELEASED.is_file(), "TERCET_RELEASED_BIN must name the released tercet"
