"""Waits for a condition with a deadline."""
import time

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
