"""Runs `tercet` and other programs, and checks their exit codes."""
import subprocess
from typing import Any


def finished(command: list[Any], code: int) -> subprocess.CompletedProcess[str]:
    done = subprocess.run(list(map(str, command)), capture_output=True, encoding="utf-8", timeout=240, check=False)
    assert done.returncode == code, f"{command}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done
