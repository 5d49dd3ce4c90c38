"""Runs `tercet salvage` over the directories of lost nodes."""

from kit import json_lines, run_tercet


def salvage(remote, dirs, position):
    """Whether it succeeded, what it wrote, and what it said beside that."""
    done = run_tercet("salvage", *dirs, "--certificate", position, "--endpoint", remote.endpoint, code=None, timeout=60)
    return done.returncode == 0, done.stdout, done.stderr


def by_key(written):
    """What is known of each entry, by journal and key."""
    lines = json_lines(written)
    listed = {(line["salvage"]["journal"], line["entry"]["key"]): line["salvage"] for line in lines}
    assert len(listed) == len(lines), "an entry is listed twice"
    return listed
