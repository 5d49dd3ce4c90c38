"""Runs `tercet salvage` over the directories of lost nodes."""
import json
import subprocess

from kit import TERCET


def salvage(remote, dirs, position):
    """Whether it succeeded, what it wrote, and what it said beside that."""
    command = [TERCET, "salvage", *dirs, "--certificate", position, "--endpoint", remote.endpoint]
    done = subprocess.run([str(part) for part in command], capture_output=True, text=True, timeout=60, check=False)
    return done.returncode == 0, done.stdout, done.stderr


def files(dir):
    return {path: (path.stat().st_size, path.stat().st_mtime_ns) for path in dir.rglob("*")}


def by_key(written):
    """What is known of each entry, by journal and key."""
    lines = [json.loads(line) for line in written.splitlines()]
    listed = {(line["salvage"]["journal"], line["entry"]["key"]): line["salvage"] for line in lines}
    assert len(listed) == len(lines), "an entry is listed twice"
    return listed
