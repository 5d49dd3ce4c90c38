"""Clients that append without a pause."""

import random
import threading
import time
import uuid
from itertools import pairwise

from kit.client import Client, Refused
from kit.threads import Workers


class Load(Workers):
    """`clients` threads that append one entry after the other through a node (a port may be given by name), and count.

    `acknowledged`: how many; `gaps`: the longest time without one; `errors`: statuses by reason.
    """

    def __init__(self, cluster, journal, clients=16, through=None, payload=b"x" * 128):
        self.cluster, self.journal, self.through, self.payload = cluster, journal, through, payload
        self.times, self.errors = [], {}
        self._lock = threading.Lock()
        super().__init__(self._run, clients, patience=30)

    def _run(self, _, stopped):
        names = [self.through] if self.through else list(self.cluster.nodes)
        random.shuffle(names)
        channels = [Client(self.cluster[name].client_port) for name in names]
        mine, n, at = uuid.uuid4().hex[:12], 0, 0
        while not stopped.is_set():
            n += 1
            while not stopped.is_set():
                try:
                    channels[at % len(channels)].append(self.journal, [f"{mine}-{n}"], payload=self.payload, timeout=10.0)
                    with self._lock:
                        self.times.append(time.monotonic())
                    break
                except Refused as refused:
                    at += 1
                    with self._lock:
                        name = refused.reason or refused.code.name
                        self.errors[name] = self.errors.get(name, 0) + 1
        for channel in channels:
            channel.close()

    @property
    def acknowledged(self):
        return len(self.times)

    def rate(self, seconds):
        """Appends per second over the next `seconds`."""
        before, began = self.acknowledged, time.monotonic()
        time.sleep(seconds)
        return (self.acknowledged - before) / (time.monotonic() - began)

    def longest_gap(self, since=0.0):
        times = sorted(t for t in self.times if t >= since)
        return max((b - a for a, b in pairwise(times)), default=float("inf"))
