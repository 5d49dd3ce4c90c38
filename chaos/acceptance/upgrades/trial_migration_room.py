"""`serve --migrate` on a full disk, which is a small file system in a namespace of the trial's own.

TERCET_RELEASED_BIN may name the last release's `tercet`, which then starts on what the refusal has left.

Invariants: a refusal names bytes, and leaves the directory to its former release; those bytes are enough; nothing is lost.
"""

import os
import re
import shutil
import tomllib

import pytest
from kit import EXIT_DIRECTORY, enter_namespace, skip, skip_part, stop, wait_for
from kit.disks import fill, mount
from kit.recorded import Recorded
from kit.versions import RELEASED

BALLAST_BYTES, BLOCK_BYTES = 16 << 20, 4096
# By level: the archive, and commands of its transcript.
RECORDED = {
    1: (
        "de93de6/clearing",
        "read --journal bank",
        "balance --journal bank --json",
        "append --journal bank --file pay-1.ndjson --json",
        "append --journal bank --file reverse-again.ndjson",
    ),
    4: (
        "0e1e82f/rules",
        "journal show unique --json",
        "hold list --journal timed --json",
        "statement A --journal timed --from 2026-01-05 --to 2026-01-05 --page-size 1 --json",
    ),
}


def leave_free(disk, size):
    """In whole blocks."""
    fill(disk)
    filling = disk / "filling"
    os.truncate(filling, (filling.stat().st_size - size) // BLOCK_BYTES * BLOCK_BYTES)
    assert size <= shutil.disk_usage(disk).free < size + BLOCK_BYTES


def stored_level(node):
    return tomllib.loads((node.dir / "TOPOLOGY").read_text(encoding="utf-8"))["level"]


def expect_release_opens(node, copy):
    if not RELEASED.is_file():
        skip_part("the last release on a refused directory: TERCET_RELEASED_BIN is not set")
        return
    node.start(program=RELEASED, data_dir=shutil.copytree(node.dir, copy)).assert_starts()
    stop(node)
    assert [path.name for path in copy.glob("index*")] == ["index"], "an index was moved aside"


@pytest.mark.long
@pytest.mark.parametrize(
    ("level", "has_ballast", "free_bytes", "is_refused"),
    [
        pytest.param(1, False, 0, True, id="level-1"),
        pytest.param(1, False, 1 << 20, True, id="level-1-nearly"),
        pytest.param(1, True, 0, True, id="level-1-ballast"),
        pytest.param(4, False, 0, True, id="level-4"),
        # There is no index to convert, so the ballast is enough.
        pytest.param(4, True, 0, False, id="level-4-ballast"),
    ],
)
def trial(dir, level, has_ballast, free_bytes, is_refused):
    archive, *books = RECORDED[level]
    with Recorded(dir, archive) as cluster:
        node, disk = cluster["a1"], dir / "disk"
        mount(disk)
        node.dir = shutil.copytree(node.dir, disk / node.name)
        if has_ballast:
            (node.dir / "BALLAST").write_bytes(bytes(BALLAST_BYTES))
        leave_free(disk, free_bytes)
        if is_refused:
            node.start("--migrate")
            wait_for("the start ends", lambda: not node.is_running() or "serving clients" in node.said())
            needed = re.search(r"needs (?:at least )?(\d+) bytes", node.said())
            assert node.process.poll() == EXIT_DIRECTORY and needed, node.said()
            assert stored_level(node) == level
            expect_release_opens(node, dir / "copy")
            leave_free(disk, int(needed[1]))
        node.start("--migrate").assert_starts()
        assert stored_level(node) == 5

        # It starts again with room, because a node refuses appends below its reserve.
        node.kill()
        node.dir = shutil.copytree(node.dir, dir / "migrated")
        cluster.serve("--migrate")
        cluster.expect_recorded(node, *books)
        assert [path.name for path in node.dir.glob("index*")] == ["index"], "an index was moved aside"


def setup_module():
    if not enter_namespace():
        skip("no namespace for small file systems here")
