"""G9 on btrfs: on a full disk a node votes, reads and restarts. A log that is copied on write is warned of.

The file system is an image on a loop device, mounted in a namespace of the trial's own; without root and mkfs.btrfs it is skipped.
"""

import contextlib
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from kit import Cluster, Node, enter_namespace, reason_of, skip, wait_for, wait_for_each
from kit.disks import wait_until_noticed

DISK_MIB = 1024


def fill(disk: Path) -> None:
    """Takes the last block for data. btrfs frees some of what it had reserved when it commits, so this takes rounds."""
    for number in range(4):
        with (disk / f"filling-{number}").open("wb", buffering=0) as filling:
            for size in (16 << 20, 1 << 20, 4096):
                with contextlib.suppress(OSError):
                    while True:
                        os.posix_fallocate(filling.fileno(), os.fstat(filling.fileno()).st_size, size)
        subprocess.run(["sync", "-f", str(disk)], check=True)


def reads(node: Node) -> None:
    def has_read() -> bool:
        assert node.is_running(), f"{node.name}, exit code {node.wait_exit()}: {node.said()[-1000:]}"
        return node.status() is not None and reason_of(lambda: node.client.read("j", timeout=5)) is None

    wait_for(f"{node.name} reads", has_read)


def on(disk: Path, dir: Path) -> None:
    with Cluster(dir, start=False) as cluster:
        for node in cluster:
            node.dir = disk / node.name
        cluster.start()
        cluster["b1"].client.create_journal("j")
        cluster["b1"].client.append("j", ["first"])
        wait_for_each(cluster, "has its ballast", lambda node: (node.dir / "BALLAST").exists())
        fill(disk)
        wait_until_noticed(cluster)
        wait_for("DISK_FULL", lambda: reason_of(lambda: cluster.leader().client.append("j", ["full"])) == "DISK_FULL")
        for _ in range(2):
            old = cluster.leader()
            old.kill()
            for node in cluster:
                if node is not old:
                    reads(node)
            reads(old.start())
        assert "copy-on-write is off" in cluster["a1"].said()
        for filling in disk.glob("filling-*"):
            filling.unlink()
        subprocess.run(["sync", "-f", str(disk)], check=True)
        wait_for("appends are taken again", lambda: reason_of(lambda: cluster.leader().client.append("j", ["room"])) is None)

        # A copy has no NOCOW, like the log of an older version.
        node = cluster["b2"]
        assert node.stop() == 0
        subprocess.run(["cp", "-a", "--reflink=never", str(node.dir), str(disk / "moved")], check=True)
        node.start(data_dir=disk / "moved")
        wait_for("b2 warns", lambda: (s := node.status()) and any("with copy-on-write" in one for one in s.warnings))
        assert "with copy-on-write" in node.said()


@pytest.mark.long
@pytest.mark.root
def trial(dir: Path) -> str:
    image, disk = dir / "image", dir / "disk"
    disk.mkdir()
    with image.open("wb") as file:
        file.truncate(DISK_MIB << 20)
    subprocess.run(["mkfs.btrfs", "-q", str(image)], check=True, capture_output=True)
    if subprocess.run(["mount", "-o", "loop", str(image), str(disk)], capture_output=True, check=False).returncode != 0:
        skip("btrfs cannot be mounted here")
    try:
        on(disk, dir)
    finally:
        subprocess.run(["umount", "-l", str(disk)], check=False)
        image.unlink()
    return "two elections and two restarts on a full disk"


def setup_module():
    if not shutil.which("mkfs.btrfs") or not enter_namespace("-m"):
        skip("it needs root and mkfs.btrfs")
