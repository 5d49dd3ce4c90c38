"""Compares the verdict of `tercet health` with what is expected."""

import json

from kit import run_tercet, wait_for

SAFE, DEGRADED, REFUSED, UNKNOWN = range(4)
# A cluster that does not answer counts as one that refuses.
CODES = {"safe": SAFE, "degraded": DEGRADED, "refused": REFUSED, "unknown": REFUSED}
CLASSES = {"city": 1, "geo": 2}


def command(cluster, *arguments):
    return run_tercet(*arguments, "--endpoint", cluster.endpoints, code=None, timeout=60)


def health(cluster, *arguments):
    done = command(cluster, "health", "--output", "json", *arguments)
    answer = json.loads(done.stdout)
    assert answer["exit_code"] == done.returncode == CODES[answer["verdict"]], done
    return answer


def becomes(cluster, code, *arguments, geo=None):
    """Waits for a verdict, and for a state of class geo."""
    seen = []

    def has_come():
        seen[:] = [health(cluster, *arguments)]
        return list(CODES).index(seen[0]["verdict"]) == code and geo in (None, seen[0]["classes"]["geo"]["state"])

    try:
        wait_for(f"health {arguments} says {list(CODES)[code]}", has_come)
    except AssertionError:
        print(seen)
        raise
    return seen[0]
