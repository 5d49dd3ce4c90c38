"""Small file systems that can be filled."""

import ctypes
import os

# Two segments, the ballast, and what has to be free for that.
DISK_MIB = 160


def mount(at, mib=DISK_MIB):
    at.mkdir(parents=True, exist_ok=True)
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.mount(b"none", str(at).encode(), b"tmpfs", 0, f"size={mib}m".encode()) != 0:
        raise OSError(ctypes.get_errno(), f"mount {at}")


def fill(disk):
    """Takes the last byte."""
    with (disk / "filling").open("wb", buffering=0) as filling:
        for size in (1 << 20, 4096):
            try:
                while filling.write(b"\x5a" * size) == size:
                    pass
            except OSError:
                continue
    free = os.statvfs(disk)
    assert free.f_bavail * free.f_frsize < 4096, free
