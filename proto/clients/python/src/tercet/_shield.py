"""Keeps signal handlers and gevent's time-outs out of gRPC and of the client's locks.

Python runs a handler in the main thread, between any two of its steps. One that raises there leaves gRPC's locks held, and one that calls
the client waits for the locks of the code that it has interrupted.

Invariant: the main thread, and any greenlet, only hands its work over and waits for it, in steps that may be broken off anywhere.
Only in a process that can start no thread does it do the work itself.
"""

from __future__ import annotations

import contextvars
import queue
import sys
import threading
import time
from collections.abc import Callable
from typing import Any, Generic, TypeVar

from tercet import _process as process

T = TypeVar("T")

#: One thread serves the main thread. Others stand in while it finishes an attempt whose caller was interrupted.
MAX_THREADS = 32
#: Seconds after which an idle one ends.
IDLE = 5.0
#: Seconds that a wait lasts at a time. It does not notice a signal that another thread has received.
SLICE = 0.1


def is_sheltered() -> bool:
    """Whether nothing interrupts this thread."""
    return threading.get_ident() != threading.main_thread().ident and not process.is_green()


class Task(Generic[T]):
    """Work that is done once, or not at all."""

    def __init__(self, work: Callable[[], T], is_urgent: bool = False) -> None:
        #: It gets a thread beyond the limit.
        self.is_urgent = is_urgent
        #: Whoever takes the work out has it.
        self.work = [work]
        self.is_done = False
        #: Nobody waits for it any more.
        self.is_abandoned = False
        self.finished = threading.Lock()
        self.finished.acquire()
        self._context = contextvars.copy_context()
        self._result: T
        self._error: BaseException | None = None

    def _take(self) -> Callable[[], T] | None:
        try:
            return self.work.pop()
        except IndexError:
            return None

    def run(self, on_done: Callable[[], None] = lambda: None) -> None:
        """`on_done` is called before whoever waits goes on."""
        work = self._take()
        if work is None:
            return
        try:
            self._result = self._context.run(work)
        except BaseException as error:
            self._error = error
            # Under gevent, a handler may run in any greenlet. Its SystemExit must reach somebody.
            if self.is_abandoned and not isinstance(error, Exception):
                raise
        finally:
            on_done()
            self.is_done = True
            self.finished.release()

    def abandon(self) -> bool:
        """True: the work has not begun, and never will."""
        self.is_abandoned = True
        return self._take() is not None

    def result(self) -> T:
        if self._error is None:
            return self._result
        try:
            raise self._error
        finally:
            # Its traceback leads back here, and would keep a reader open until the next collection.
            self._error = None


class Shield:
    def __init__(self) -> None:
        #: None ends a thread.
        self._tasks: queue.SimpleQueue[Task[Any] | None] = queue.SimpleQueue()
        self._threads: set[int] = set()
        self._idle: set[int] = set()
        self._closed = False

    def start(self, task: Task[T]) -> Task[T]:
        """Begins the task where nothing interrupts it, unless it has begun. It waits for it only if this thread is such a place."""
        if not task.work or sys.is_finalizing() or is_sheltered():
            task.run()
        elif process.is_green():
            process.spawn(task.run)
        else:
            self._tasks.put(task)
            self._provide(task)
        return task

    def wait(self, task: Task[T], end: float) -> bool:
        """Whether the task is done by this time. After an interrupt it can be called again."""
        while not task.is_done:
            left = end - time.monotonic()
            if left <= 0:
                return False
            if not task.finished.acquire(timeout=min(left, SLICE)) and task.work and not process.is_green():
                self._provide(task)
        return True

    def _provide(self, task: Task[T]) -> None:
        if not task.work or self._idle or (len(self._threads) >= MAX_THREADS and not task.is_urgent):
            return
        try:
            threading.Thread(target=self._serve, name="tercet-calls", daemon=True).start()
        except RuntimeError as error:
            # A handler may have raised it.
            if "new thread" not in str(error):
                raise
            task.run()

    def _serve(self) -> None:
        own = threading.get_ident()
        self._threads.add(own)
        while (task := self._next(own)) is not None:
            # Idle before its caller goes on, who would otherwise start another.
            task.run(lambda: self._idle.add(own))
            del task
        self._threads.discard(own)
        if self._closed:
            self._end_one()

    def _next(self, own: int) -> Task[Any] | None:
        self._idle.add(own)
        try:
            task = self._tasks.get(timeout=0 if self._closed else IDLE)
        except queue.Empty:
            self._idle.discard(own)
            # A task may have been left to this thread just now.
            return None if self._tasks.empty() else self._next(own)
        self._idle.discard(own)
        return task

    def close(self) -> None:
        """Ends the threads as soon as they are idle."""
        self._closed = True
        self._end_one()

    def _end_one(self) -> None:
        if self._idle:
            self._tasks.put(None)
