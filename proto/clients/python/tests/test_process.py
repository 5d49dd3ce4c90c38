"""The client in a process that forks, or runs under gevent. Each program runs in a process of its own, against a scripted server."""

from __future__ import annotations

import importlib.util
import os
import subprocess
import sys
import threading
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import tercet.v1 as v1
from test_client import entries, until_cancelled

from tercet import _process

START = """
import os, signal, sys, threading, time, tercet

def pay(client, key):
    try:
        return client.append("j", tercet.payment(key, "2026-01-05", "A", "B", 1, "CNY"))[0].key
    except (tercet.TercetError, tercet.ClientClosed) as error:
        return f"{type(error).__name__}: {error}"

def in_child(work):
    if os.fork() == 0:
        signal.alarm(30)
        print(work(), flush=True)
        os._exit(0)
    assert os.wait()[1] == 0

client = tercet.Client(sys.argv[1], connect_timeout=10)
"""


def output_of(program: str, before: str = "") -> list[str]:
    """The key `stalled` gets no answer, and `after` gets its own when that has arrived.

    The journal `three` can be read, and no other. A tail gives one entry.
    """
    stalled = threading.Event()

    def append(request: Any, context: Any) -> Any:
        key = request.entries[0].key
        if key == "stalled":
            stalled.set()
            until_cancelled(context)
        if key == "after":
            stalled.wait(30)
        return v1.AppendResponse(receipts=[v1.Receipt(journal="j", key=key)])

    def read(request: Any, context: Any) -> Iterator[Any]:
        if request.journal != "three":
            until_cancelled(context)
        yield from (entries(seq, head=3) for seq in range(request.from_seq, 4))

    def tail(request: Any, context: Any) -> Iterator[Any]:
        yield entries(*range(request.from_seq, 2))
        until_cancelled(context)

    handlers = {
        "Append": grpc.unary_unary_rpc_method_handler(append, v1.AppendRequest.FromString, v1.AppendResponse.SerializeToString),
        "Read": grpc.unary_stream_rpc_method_handler(read, v1.ReadRequest.FromString, v1.ReadResponse.SerializeToString),
        "Tail": grpc.unary_stream_rpc_method_handler(tail, v1.TailRequest.FromString, v1.ReadResponse.SerializeToString),
    }
    server = grpc.server(ThreadPoolExecutor(256), [grpc.method_handlers_generic_handler("tercet.v1.Ledger", handlers)])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    command = [sys.executable, "-u", "-c", f"{before}\n{START}{program}\nos._exit(0)", f"127.0.0.1:{port}"]
    env = {name: value for name, value in os.environ.items() if name != "GRPC_ENABLE_FORK_SUPPORT"}
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False, env=env)
    finally:
        server.stop(0).wait()
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


class Process(unittest.TestCase):
    def test_a_child_has_its_own_connections_or_hears_why_not(self) -> None:
        said = output_of("""
in_child(lambda: pay(client, "unused"))
print(pay(client, "parent"))
in_child(lambda: (pay(client, "used"), client.close())[0])
in_child(lambda: pay(tercet.Client(sys.argv[1], connect_timeout=10), "new"))
print(pay(client, "parent"))
""")
        self.assertRegex(said.pop(2), "^ClientClosed: .*forked.*make a new one")
        self.assertEqual(said, ["unused", "parent", "new", "parent"])

    @unittest.skipIf(tuple(map(int, grpc.__version__.split(".")[:2])) < (1, 80), "this grpcio does not survive a fork during a call")
    def test_after_a_fork_during_a_call_a_new_client_works(self) -> None:
        used, *others = output_of("""
threading.Thread(target=pay, args=(client, "stalled"), daemon=True).start()
pay(client, "after")
in_child(lambda: pay(client, "used"))
in_child(lambda: pay(tercet.Client(sys.argv[1], connect_timeout=10), "new"))
print(pay(client, "parent"))
""")
        self.assertRegex(used, "^ClientClosed: .*forked.*make a new one")
        self.assertEqual(others, ["new", "parent"])

    def test_a_child_is_refused_where_grpc_would_hang(self) -> None:
        for version, setting, has_channels, is_busy, is_green, why in (
            ("1.51.3", "", True, False, False, "^$"),
            ("1.51.3", "1", True, False, True, "^$"),
            ("1.86.1", "0", False, False, False, "^$"),
            ("1.80.0rc1", "", True, True, False, "^$"),
            ("2.0.0", "", True, True, False, "^$"),
            ("1.78.2", "", True, True, False, "upgrade"),
            ("1.86.1", "1", True, True, False, "unset"),
            ("1.86.1", "False", True, False, False, "unset"),
            ("1.86.1", "", True, True, True, "gevent"),
        ):
            self.assertRegex(_process.obstacle(version, setting, has_channels, is_busy, is_green), why)

    def test_without_fork_support_an_open_client_leaves_the_child_none(self) -> None:
        before = "import os; os.environ['GRPC_ENABLE_FORK_SUPPORT'] = '0'"
        program = """
pay(client, "before")
in_child(lambda: pay(client, "used"))
in_child(lambda: pay(tercet.Client(sys.argv[1]), "new"))
print(pay(client, "parent"))
"""
        used, new, parent = output_of(program, before)
        for said in (used, new):
            self.assertRegex(said, "^ClientClosed: .*forked.*GRPC_ENABLE_FORK_SUPPORT=0")
        self.assertEqual(parent, "parent")

    @unittest.skipUnless(importlib.util.find_spec("gevent"), "gevent is not installed")
    def test_under_gevent_calls_end_by_their_deadlines_and_hold_up_no_greenlet(self) -> None:
        # As in gunicorn with --preload, the client is older than the patch.
        said = output_of("""
import gevent.monkey
gevent.monkey.patch_all()
stalled = [gevent.spawn(client.append, f"j{n}", tercet.payment("stalled", "2026-01-05", "A", "B", 1, "CNY")) for n in range(30)]
print(pay(client, "after"), any(call.ready() for call in stalled))
began = time.monotonic()
try:
    next(tercet.Client(sys.argv[1], deadline=0.5).read("j"))
except tercet.Unreachable:
    print(time.monotonic() - began < 4)
""")
        self.assertEqual(said, ["after False", "True"])
