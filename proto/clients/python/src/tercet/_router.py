"""The nodes of a client: their channels, which of them is asked next, and the highest epoch.

Invariants: only the given endpoints are dialled; a node that has failed is not followed as leader for a while, however many others name it.
"""

from __future__ import annotations

import logging
import math
import os
import re
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

import grpc

from tercet import _certificates as certificates
from tercet import _handshake as handshake
from tercet import _process as process
from tercet._errors import CertificateError
from tercet._shield import Shield, Task

#: Seconds for which a failed node is not followed as leader.
REST = 5.0
#: Seconds between two looks at the certificate files.
LOOK = 1.0
#: Seconds for which calls may go on with the certificates before a renewal.
GRACE = 30.0
#: Seconds for which the cause of a failed handshake is remembered, and that none was found.
CAUSE_HOLDS, NO_CAUSE_HOLDS = 5.0, 0.5
#: Seconds for which `close` waits. Under gevent, a signal handler may have interrupted the greenlet that it would wait for.
CLOSING = 1.0
MAX_LEADERS = 4096
#: A connection carries 256 calls. Beyond so many, streams get a connection of their own, because they may never end.
SHARED_STREAMS = 50
OPTIONS = [
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 6_000),
    ("grpc.http2.ping_timeout_ms", 6_000),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    ("grpc.max_receive_message_length", 16 << 20),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
    # The client must see every attempt. A policy from DNS could hedge.
    ("grpc.enable_retries", 0),
    ("grpc.service_config_disable_resolution", 1),
]

log = logging.getLogger("tercet")


def parse_endpoint(endpoint: str, tls: bool) -> str:
    """Returns `host:port`."""
    parts = re.fullmatch(r"(?:(https?)://)?((?:[\w.-]+|\[[0-9a-fA-F:.]+\]):(\d{1,5}))/?", endpoint.strip(), re.ASCII)
    if parts is None or not 0 < int(parts[3]) < 65536:
        raise ValueError(f"endpoint {endpoint!r} is not host:port")
    if parts[1] == ("http" if tls else "https"):
        raise ValueError(f"endpoint {endpoint!r}: https:// needs certificates, and http:// takes none")
    return parts[2]


class Node:
    def __init__(self, endpoint: str, channel: grpc.Channel) -> None:
        self.endpoint = endpoint
        self.channel = channel
        #: The streams on that channel, and the channel for further ones.
        self.streams: set[object] = set()
        self.spare: grpc.Channel | None = None
        self.answered_at = -math.inf
        self.failed_at = -math.inf
        #: Before this time it gets no AppendMany.
        self.combines_at = -math.inf
        #: Why TLS with it fails, and when that was looked into.
        self.cause, self.examined_at = "", -math.inf


class Target(NamedTuple):
    """Whom a client dials, and as who."""

    endpoints: list[str]
    directory: Path | None
    files: certificates.Certificates | None

    @classmethod
    def checked(cls, endpoints: Sequence[str], directory: Path | None) -> Target:
        parsed = list(dict.fromkeys(parse_endpoint(endpoint, directory is not None) for endpoint in endpoints))
        if not parsed:
            raise ValueError("no endpoint is given")
        files = None
        if directory is not None:
            files = certificates.read(directory)
            certificates.check(directory, files)
        return cls(parsed, directory, files)


class Router:
    def __init__(self, target: Target) -> None:
        parsed, self._directory, self._certificates = target
        self._pid = os.getpid()
        self._pool_threads = process.opening(self, 2 * len(parsed))
        self._looked_at = -math.inf
        self._complaint = ""
        self._retired: list[tuple[float, grpc.Channel]] = []
        self._nodes = [Node(endpoint, self._open(endpoint)) for endpoint in parsed]
        self._current = self._nodes[0]
        self._leaders: dict[str, Node] = {}
        self._lock = threading.Lock()
        self.shield = Shield()
        self.epoch = 0
        self.closed = False

    def _open(self, endpoint: str) -> grpc.Channel:
        if self._certificates is None:
            return grpc.insecure_channel(f"dns:///{endpoint}", OPTIONS)
        return grpc.secure_channel(f"dns:///{endpoint}", grpc.ssl_channel_credentials(*self._certificates), OPTIONS)

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a fork of the one that has opened the channels."""
        return self._pid != os.getpid()

    def channel_for(self, node: Node, stream: object) -> grpc.Channel:
        """When the stream has ended, it takes itself out of `node.streams`."""
        with self._lock:
            if len(node.streams) < SHARED_STREAMS or self.closed:
                node.streams.add(stream)
                return node.channel
            node.spare = node.spare or self._open(node.endpoint)
            return node.spare

    def reopen(self, node: Node, channel: grpc.Channel) -> None:
        """Gives up a channel whose thread could not be started. It would receive nothing any more, and closing it would wait for that."""
        process.kept.append(channel)
        if channel is node.spare:
            node.spare = None
        elif channel is node.channel:
            node.channel = self._open(node.endpoint)

    def cause(self, node: Node, seconds: float) -> str:
        """Why TLS with a node fails. Empty: nothing is found. Without seconds, it only remembers."""
        if time.monotonic() - node.examined_at > (CAUSE_HOLDS if node.cause else NO_CAUSE_HOLDS):
            if seconds <= 0:
                return ""
            node.examined_at = time.monotonic()
            node.cause = handshake.cause(node.endpoint, self._directory, seconds)
        return node.cause

    def choose(self, journal: str) -> Node:
        with self._lock:
            self._renew(time.monotonic())
            return self._leaders.get(journal, self._current)

    def after(self, node: Node) -> Node:
        return self._nodes[(self._nodes.index(node) + 1) % len(self._nodes)]

    def _renew(self, now: float) -> None:
        if self._directory is None or self.closed or now - self._looked_at < LOOK:
            return
        self._looked_at = now
        while self._retired and now - self._retired[0][0] > GRACE:
            self._retired.pop(0)[1].close()
        try:
            files = certificates.read(self._directory)
            if files == self._certificates:
                return
            certificates.check(self._directory, files)
        except CertificateError as error:
            if str(error) != self._complaint:
                log.warning("the new certificates are not used: %s", error)
            self._complaint = str(error)
            return
        self._certificates, self._complaint = files, ""
        for node in self._nodes:
            self._retired += [(now, channel) for channel in (node.channel, node.spare) if channel]
            node.channel, node.spare, node.answered_at = self._open(node.endpoint), None, -math.inf

    def is_current(self, epoch: int) -> bool:
        """Notes the epoch of an answer, 0 for none. False: a takeover has ended that epoch."""
        with self._lock:
            self.epoch = max(self.epoch, epoch)
            return epoch in (0, self.epoch)

    def follow(self, journal: str, leader: str) -> None:
        """Notes the leader that an answer names."""
        with self._lock:
            for node in self._nodes:
                if node.endpoint == leader and time.monotonic() - node.failed_at > REST:
                    if len(self._leaders) >= MAX_LEADERS:
                        self._leaders.clear()
                    self._leaders[journal] = self._current = node

    def leave(self, node: Node, is_silent: bool) -> None:
        """Sends the next attempt elsewhere. `is_silent`: the node has not even refused."""
        with self._lock:
            if is_silent:
                node.answered_at, node.failed_at = -math.inf, time.monotonic()
            self._leaders = {journal: leader for journal, leader in self._leaders.items() if leader is not node}
            if self._current is node:
                self._current = self.after(node)

    def release(self, work: Callable[[], None], waits: bool = True) -> None:
        """Closes something, from any thread or signal handler."""
        task = self.shield.start(Task(work, is_urgent=True))
        if waits and process.may_wait() and self.shield.wait(task, time.monotonic() + CLOSING):
            task.result()

    def close(self) -> None:
        if not self.is_inherited:
            self.closed = True
            self.release(self._close_channels)

    def _close_channels(self) -> None:
        self.shield.close()
        with self._lock:
            channels = [channel for node in self._nodes for channel in (node.channel, node.spare) if channel]
            channels += [channel for _, channel in self._retired]
        for channel in channels:
            channel.close()
        process.closed(self, self._pool_threads)
