"""Ends the processes that a trial has started, also those whose parents are gone.

Invariant: only descendants of this process get a signal.
"""

import contextlib
import ctypes
import os
import signal
import time
from pathlib import Path

PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER = 1, 36
# After SIGTERM a process has this long to end. tercet-chaos may have a file system to thaw and unmount.
GRACE_SECONDS = 10


def prctl(option: int, value: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0))):
        raise OSError(ctypes.get_errno(), "prctl")


def adopt_orphans() -> None:
    """A descendant whose parent ends becomes a child of this process, so that `end_descendants` finds it."""
    prctl(PR_SET_CHILD_SUBREAPER, 1)


def end_with_parent() -> None:
    """This process gets SIGTERM when its parent ends, even if that is killed."""
    prctl(PR_SET_PDEATHSIG, signal.SIGTERM)


def interrupt_on_sigterm() -> None:
    """SIGTERM ends all descendants, and then has the effect of Ctrl-C."""

    def interrupt(*_: object) -> None:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        end_descendants()
        raise KeyboardInterrupt

    signal.signal(signal.SIGTERM, interrupt)
    # A shell's background job ignores interrupts, and the nodes would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)


def descendants(parent: int) -> list[int]:
    """The running processes below one, parents first."""
    found = []
    for task in Path(f"/proc/{parent}/task").glob("*"):
        with contextlib.suppress(OSError):
            for child in map(int, (task / "children").read_text().split()):
                found += [child] * is_running(child) + descendants(child)
    return found


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def send(pid: int, *signals: signal.Signals) -> None:
    for one in signals:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, one)


def end_descendants() -> None:
    """Terminates them, kills those that stay, and returns when all have ended. A further Ctrl-C waits until then."""
    mask = signal.signal(signal.SIGINT, signal.SIG_IGN)
    deadline, seen = time.monotonic() + GRACE_SECONDS, set()
    try:
        while running := {*descendants(os.getpid()), *filter(is_running, seen)}:
            for pid in running - seen:
                send(pid, signal.SIGTERM, signal.SIGCONT)
            seen = running
            if time.monotonic() > deadline:
                for pid in running:
                    send(pid, signal.SIGKILL)
            if time.monotonic() > deadline + GRACE_SECONDS:
                raise TimeoutError(f"these processes do not end: {sorted(running)}")
            time.sleep(0.02)
    finally:
        signal.signal(signal.SIGINT, mask)
