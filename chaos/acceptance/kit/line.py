"""A network line between two nodes that can be slow or cut."""

import contextlib
import socket
import threading
import time


class Line:
    """A line to one address, carried by threads: delay and rate for each direction, and cuts that swallow bytes.

    `rate` is in bytes per second (None: no limit), `delay` in seconds one way. `queue`: so many bytes of all connections together stand
    in line, as before a router; without it the connections take turns. `sent` counts bytes by direction ("to", "from"), `came` also those
    that are still held. With `hides_ends`, nobody learns that the other side has gone, as after a power cut. A piece of more than
    `largest` bytes stalls its connection, like a packet above the path's MTU. It listens on `port`, and `target` is a port of `host`.
    """

    CHUNK = 4096

    def __init__(self, target, rate=None, delay=0.0, queue=0, host="127.0.0.1", port=0):
        self.host, self.target, self.rate, self.delay, self.queue = host, target, rate, delay, queue
        self.cut = {"to": False, "from": False}
        self.sent = {"to": 0, "from": 0}
        self.came = {"to": 0, "from": 0}
        self.hides_ends = False
        self.largest = self.CHUNK
        self.connections = 0
        self._pace = {"to": threading.Lock(), "from": threading.Lock()}
        self._watch = {"to": threading.Lock(), "from": threading.Lock()}
        self._next = {"to": 0.0, "from": 0.0}
        self._sockets = set()
        self._closed = False
        self.listener = socket.create_server(("127.0.0.1", port), backlog=128)
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        while not self._closed:
            try:
                near, _ = self.listener.accept()
                far = socket.create_connection((self.host, self.target), timeout=5)
            except OSError:
                with contextlib.suppress(Exception):
                    near.close()
                if self._closed:
                    return
                continue
            far.settimeout(None)
            self.connections += 1
            for end in (near, far):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                # A thin line holds little: what a sender has got rid of should be on its way.
                end.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
            self._sockets |= {near, far}
            self._carry(near, far, "to")
            self._carry(far, near, "from")

    def _carry(self, source, sink, way):
        held, changed = [], threading.Condition()

        def read():
            while True:
                try:
                    data = source.recv(self.CHUNK)
                except OSError:
                    data = b""
                if not data and self.hides_ends:
                    return
                self.came[way] += len(data)
                with changed:
                    # What the line holds is bounded, as on a wire.
                    while len(held) > 64:
                        changed.wait()
                    held.append((self._due(way, len(data)) + self.delay, data))
                    changed.notify_all()
                if not data:
                    return

        def write():
            while True:
                with changed:
                    while not held:
                        changed.wait()
                    due, data = held.pop(0)
                    changed.notify_all()
                time.sleep(max(0.0, due - time.monotonic()))
                while (self.cut[way] or len(data) > self.largest) and not self._closed:
                    self._wait_out_cut(way)
                    time.sleep(0.01 * (len(data) > self.largest))
                try:
                    if not data:
                        sink.shutdown(socket.SHUT_WR)
                        return
                    sink.sendall(data)
                    self.sent[way] += len(data)
                except OSError:
                    with contextlib.suppress(OSError):
                        source.close()
                    return

        for work in (read, write):
            threading.Thread(target=work, daemon=True).start()

    def _wait_out_cut(self, way):
        """Nodes connect again and again during a cut. If each connection's thread polled, they would starve the trial and the nodes."""
        with self._watch[way]:
            while self.cut[way] and not self._closed:
                time.sleep(0.01)

    def _due(self, way, count):
        """When the last of `count` bytes leaves; the reader waits until it stands in the queue, so that a full line pushes back."""
        if self.rate is None:
            return time.monotonic()
        with self._pace[way]:
            self._next[way] = max(self._next[way], time.monotonic()) + count / self.rate
            due = self._next[way]
        time.sleep(max(0.0, due - self.queue / self.rate - time.monotonic()))
        return due

    def close(self):
        self._closed = True
        for end in [self.listener, *self._sockets]:
            with contextlib.suppress(OSError):
                end.close()


def set_cut(lines, is_cut):
    """Cuts or heals both directions of these lines."""
    for line in lines:
        line.cut = {"to": is_cut, "from": is_cut}
