"""Repeats a trial whose leader was lost because the disk or the machine stood still."""

import os
import threading
import time
import traceback

# Followers answer a heartbeat when their disks do, and stand for election 300 ms after the last one.
STANDSTILL_SECONDS = 0.2


class DiskWatch:
    """Measures how late, in seconds, a small durable write below `dir` is done at worst: because the disk stands still, or because the
    machine gives this process no time, and so none to a node either."""

    def __init__(self, dir):
        self.longest, self._stop = 0.0, threading.Event()
        self._file = (dir / "disk-watch").open("wb", buffering=0)
        self._thread = threading.Thread(target=self._run, daemon=True)

    def _run(self):
        due = time.monotonic() + 0.05
        while not self._stop.wait(0.05):
            self._file.write(b"x")
            os.fdatasync(self._file.fileno())
            self.longest = max(self.longest, time.monotonic() - due)
            due = time.monotonic() + 0.05

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stop.set()
        self._thread.join()
        self._file.close()


def on_a_steady_disk(trial):
    """A trial in which the leader must stay, repeated if the disk or the machine stood still meanwhile.

    All nodes of a trial share one of each. When it gives them nothing for an election time-out, the leader changes, whatever was tried.
    """

    def repeated(dir):
        for attempt in range(3):
            with DiskWatch(dir) as disk:
                try:
                    return trial(dir / str(attempt))
                except Exception:
                    # A refused call, too: without a leader there are some.
                    if disk.longest < STANDSTILL_SECONDS:
                        raise
                    traceback.print_exc()
            print(f"the disk or the machine stood still for {disk.longest * 1000:.0f} ms: once more", flush=True)
        raise AssertionError("the disk or the machine stood still in every attempt")

    return repeated
