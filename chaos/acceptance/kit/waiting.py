"""Waits for a condition with a deadline."""

import time
from functools import partial

# How long a condition may take on a busy machine.
PATIENCE = 60.0


def wait_for(what, condition, patience=PATIENCE, pause=0.05):
    """Waits until `condition()` is neither None nor False, and returns it."""
    deadline = time.monotonic() + patience
    while True:
        value = condition()
        if value is not None and value is not False:
            return value
        assert time.monotonic() < deadline, f"in {patience:.0f} s it did not come to this: {what}"
        time.sleep(pause)


def wait_for_each(nodes, what, condition, **how):
    """Waits for `condition(node)` of one node after the other. `what` follows the node's name."""
    for node in nodes:
        wait_for(f"{node.name} {what}", partial(condition, node), **how)
