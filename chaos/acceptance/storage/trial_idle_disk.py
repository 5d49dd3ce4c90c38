"""In a cluster without any appends, `health` notices a disk that is frozen or has failed.

b1 has ext4 on a loop device, mounted in a namespace of the trial's own.
"""

import contextlib
import fcntl
import os
import shutil
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from kit import Cluster, enter_namespace, skip, wait_for
from kit.metrics import gauge
from kit.verdicts import DEGRADED, REFUSED, SAFE, becomes, health

DISK_MIB = 512
EXT4_IOC_SHUTDOWN = 0x8004587D
STORAGE_FAILED = 70


@contextlib.contextmanager
def loop_disk(dir: Path) -> Iterator[Path]:
    image, disk = dir / "image", dir / "disk"
    disk.mkdir()
    subprocess.run(["mkfs.ext4", "-q", image, f"{DISK_MIB}M"], check=True, capture_output=True)
    if subprocess.run(["mount", "-o", "loop", image, disk], capture_output=True, check=False).returncode != 0:
        skip("no loop device can be mounted here")
    try:
        yield disk
    finally:
        subprocess.run(["umount", "-l", disk], check=False)
        image.unlink()


@contextlib.contextmanager
def frozen(disk: Path) -> Iterator[None]:
    assert disk.is_mount()
    subprocess.run(["fsfreeze", "--freeze", disk], check=True)
    try:
        yield
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", disk], check=True)


def shut_down(disk: Path) -> None:
    """Makes every later write to the file system fail."""
    assert disk.is_mount()
    descriptor = os.open(disk, os.O_RDONLY)
    fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", 0))
    os.close(descriptor)


def is_idle_and_safe(cluster: Cluster) -> bool:
    batches = gauge(cluster["b1"], "tercet_log", "batches")
    is_safe = all(health(cluster, *flags)["exit_code"] == SAFE for flags in [(), ("--without", "a")] * 3)
    return is_safe and gauge(cluster["b1"], "tercet_log", "batches") == batches


@pytest.mark.long
@pytest.mark.root
@pytest.mark.patient
def trial(dir: Path) -> None:
    with loop_disk(dir) as disk, Cluster(dir, start=False, tls=False) as cluster:
        node = cluster["b1"]
        node.dir = disk / node.name
        cluster.start()
        wait_for("the cluster is idle and safe", lambda: is_idle_and_safe(cluster))
        with frozen(disk):
            wait_for("b1 reports its disk", lambda: node.wait_status().disk_stalled_ms > 0, patience=10)
            assert health(cluster, "--without", "a")["exit_code"] == REFUSED
            assert [finding["node"] for finding in becomes(cluster, DEGRADED)["findings"]] == ["b1"]
        wait_for("the cluster is safe again", lambda: is_idle_and_safe(cluster))
        assert (node.dir / "log/flush-probe.tmp").exists(), "ZFS does not flush a file without a name"
        shut_down(disk)
        assert node.wait_exit() == STORAGE_FAILED, node.said()[-1000:]


def setup_module():
    if not shutil.which("mkfs.ext4") or not shutil.which("fsfreeze") or not enter_namespace("-m"):
        skip("it needs root, mkfs.ext4 and fsfreeze")
