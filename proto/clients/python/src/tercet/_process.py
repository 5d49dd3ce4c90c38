"""What the client needs to know of its process: forks, and gevent.

Invariant: a child never uses, cancels or closes what its parent has opened. Both would write to one socket, and take each other's answers.
"""

from __future__ import annotations

import _thread
import os
import re
import sys
import weakref
from collections.abc import Callable
from typing import Any

import grpc

from tercet._errors import ClientClosed

#: The routers whose channels are open.
_open: weakref.WeakSet[object] = weakref.WeakSet()
#: Something for each call and stream that is under way.
busy: set[object] = set()
#: What must not be collected, because gRPC would then cancel or close it: above all, what a child has of its parent's.
kept: list[object] = []
#: Why even new channels would hang or crash in this process. Empty: they work.
_torn_by = ""
FORK_SUPPORT = "GRPC_ENABLE_FORK_SUPPORT"
#: From this version on, gRPC's own handlers give a child working channels, whatever the parent was doing.
FORKS_DURING_CALLS = (1, 80)


def obstacle(version: str, fork_support: str, has_channels: bool, is_busy: bool, has_greenlets: bool) -> str:
    """What keeps gRPC from working in a child, by the parent's state at the fork. Empty: nothing."""
    if has_channels and fork_support.lower() in ("0", "f", "false", "n", "no"):
        return f"a client was open when this process was forked, and with {FORK_SUPPORT}={fork_support} gRPC does not survive that: unset it,"
    if not is_busy:
        return ""
    during = "a call or a reader was under way when this process was forked, and gRPC does not survive that"
    if has_greenlets:
        return f"{during} under gevent:"
    if tuple(map(int, re.findall("[0-9]+", version)[:2])) < FORKS_DURING_CALLS:
        return f"{during} in grpcio {version}: upgrade to 1.80,"
    # Turned on by name, it runs further handlers, which wait for the parent's calls.
    return f"{during} with {FORK_SUPPORT}={fork_support}: unset it," if fork_support else ""


def _after_fork() -> None:
    global _torn_by
    _torn_by = _torn_by or obstacle(grpc.__version__, os.environ.get(FORK_SUPPORT, ""), bool(_open), bool(busy), is_green())
    kept.extend((*_open, *busy))
    busy.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def forked() -> ClientClosed:
    if _torn_by:
        return ClientClosed(f"{_torn_by} fork before the first call, or start processes with `spawn`")
    return ClientClosed("this client was used before the process was forked, and its connections are the parent's: make a new one after the fork")


def is_green() -> bool:
    """Whether gevent has made threads greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def spawn(work: Callable[[], object]) -> None:
    """Runs it in a greenlet or thread of its own, or raises RuntimeError. Unlike `Thread.start`, it does not wait, so no other runs meanwhile."""
    if sys.is_finalizing():
        # Before Python 3.12 it would be started, and never run.
        raise RuntimeError("the interpreter is shutting down")
    if is_green():
        sys.modules["gevent"].spawn(work)
    else:
        _thread.start_new_thread(work, ())


def may_wait() -> bool:
    """False in gevent's hub, where a signal handler runs while all greenlets wait."""
    return not is_green() or sys.modules["gevent"].getcurrent() is not sys.modules["gevent"].get_hub()


def _thread_pool() -> Any:
    return sys.modules["gevent"].get_hub().threadpool


def opening(router: object, channels: int) -> int:
    """Prepares for a router's channels. Returns the number of threads that gevent's pool has gained for them."""
    if _torn_by:
        raise forked()
    _open.add(router)
    if not is_green():
        return 0
    from grpc.experimental.gevent import init_gevent

    # Otherwise gRPC's waits stop every greenlet, and their timers. With it, a channel with calls waits in one thread of the pool.
    init_gevent()
    _thread_pool().maxsize += channels
    return channels


def closed(router: object, threads: int) -> None:
    if router in _open:
        _open.discard(router)
        if threads:
            _thread_pool().maxsize -= threads
