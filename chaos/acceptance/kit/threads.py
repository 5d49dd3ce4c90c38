"""Work beside a trial's own thread. An assertion that fails there fails the trial under pytest."""

import threading
from functools import partial


def start_threads(jobs):
    threads = [threading.Thread(target=job, daemon=True) for job in jobs]
    for thread in threads:
        thread.start()
    return threads


def in_threads(jobs):
    """Calls all these functions at once, and waits for them."""
    for thread in start_threads(jobs):
        thread.join()


class Workers:
    """Threads that each call `work(number, stopped)`. The work goes on until the event `stopped` is set."""

    def __init__(self, work, count=1, patience=None):
        self._stopped, self._patience = threading.Event(), patience
        self._threads = start_threads(partial(work, number, self._stopped) for number in range(count))

    def stop(self):
        self._stopped.set()
        for thread in self._threads:
            thread.join(self._patience)
        return self

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()
