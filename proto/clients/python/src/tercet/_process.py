"""What the client needs to know of its process: forks, and gevent.

Invariant: a child never uses, cancels or closes what its parent has opened. Both would write to one socket, and take each other's answers.
"""

from __future__ import annotations

import os
import sys
import weakref
from typing import Any

from tercet._errors import ClientClosed

#: The routers whose channels are open.
_open: weakref.WeakSet[object] = weakref.WeakSet()
#: Something for each call and stream that is under way.
busy: set[object] = set()
#: What must not be collected, because gRPC would then cancel or close it: above all, what a child has of its parent's.
kept: list[object] = []
#: Whether a thread was within gRPC when this process was forked. Then even new channels hang or crash.
_is_torn = False


def _after_fork() -> None:
    global _is_torn
    _is_torn = _is_torn or bool(busy)
    kept.extend(_open)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def forked() -> ClientClosed:
    if _is_torn:
        return ClientClosed(
            "a call or a reader was under way when this process was forked, and gRPC does not survive that: "
            "fork before the first call, or start processes with `spawn`"
        )
    return ClientClosed("this client was used before the process was forked, and its connections are the parent's: make a new one after the fork")


def is_green() -> bool:
    """Whether gevent has made threads greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def _thread_pool() -> Any:
    return sys.modules["gevent"].get_hub().threadpool


def opening(router: object, channels: int) -> int:
    """Prepares for a router's channels. Returns the number of threads that gevent's pool has gained for them."""
    if _is_torn:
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
