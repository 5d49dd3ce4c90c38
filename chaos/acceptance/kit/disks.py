"""Small file systems that can be filled."""

import contextlib
import ctypes
import shutil

from kit import wait_for, wait_for_each

# Two segments, the ballast, and what has to be free for that.
DISK_MIB = 160


def mount(at, mib=DISK_MIB):
    at.mkdir(parents=True, exist_ok=True)
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.mount(b"none", str(at).encode(), b"tmpfs", 0, f"size={mib}m".encode()) != 0:
        raise OSError(ctypes.get_errno(), f"mount {at}")


def fill(disk):
    """Takes the last byte, also of what a node frees meanwhile. It may be called again."""

    def is_full():
        with (disk / "filling").open("ab", buffering=0) as filling:
            for size in (1 << 20, 4096):
                with contextlib.suppress(OSError):
                    while filling.write(b"\x5a" * size) == size:
                        pass
        return shutil.disk_usage(disk).free < 4096

    wait_for(f"{disk} is full", is_full)


def wait_until_noticed(nodes):
    """Waits until these nodes warn of their full disks.

    An append is no way to ask: one that comes too early enters the log, and its key then gets OUTCOME_UNKNOWN in place of DISK_FULL.
    """
    wait_for_each(nodes, "warns of its full disk", lambda node: (s := node.status()) and any("DISK_FULL" in one for one in s.warnings))
