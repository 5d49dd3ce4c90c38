"""`serve --migrate` is killed at each of its syncs and renames. Needs strace.

Invariant: the next start goes on with the same index, and the node's own hashes, balances and answers to retries are the recorded ones.
"""

import os
import shutil
import signal
from itertools import count
from pathlib import Path

import pytest
from kit import TERCET, wait_for
from kit.recorded import Recorded

# Its node a1 has all keys, marks and facts in rows.
ARCHIVE = "d48d819/converting"
BOOKS = (
    "read --journal bank --from 1 --to 21",
    "append --journal bank --file bank-from-1.ndjson --batch 1 --record-refusals --json",
    "balance --journal bank --json",
    "journal show bank --json",
    "append --journal bank --file hold_resolved.ndjson",
    "append --journal bank --file reversed_already.ndjson",
    "positions --journal bank --session 1 --json",
)
BEGUN, FINISHED = "the index is converted", "the conversion of the index is finished"


def migrate_until(cluster, node, calls, nth):
    """Kills the node when one of its threads enters the nth of these calls, or else once it serves."""
    tracer = ["strace", "-f", "-qq", "-o", "/dev/null", "-e", f"trace={calls}", "-e", f"inject={calls}:signal=KILL:when={nth}"]
    serve = [TERCET, "serve", "--migrate", "--topology", node.topology, "--node", node.name, "--data-dir", node.dir]
    process = cluster.spawn([*tracer, *serve], log=node.log)
    wait_for("the start ends", lambda: process.poll() is not None or "serving clients" in node.said())
    if process.poll() is None:
        for child in Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text(encoding="ascii").split():
            os.kill(int(child), signal.SIGKILL)
    assert process.wait() == -signal.SIGKILL, node.said()


@pytest.mark.long
@pytest.mark.parametrize("calls", ["?rename,?renameat", "fdatasync", "fsync"], ids=["rename", "fdatasync", "fsync"])
def trial(dir, calls):
    interrupted = 0
    for nth in count(1):
        with Recorded(dir / str(nth), ARCHIVE) as cluster:
            node = cluster["a1"]
            migrate_until(cluster, node, calls, nth)
            first_run = node.said()
            cluster.serve("--migrate")
            cluster.expect_recorded(node, *BOOKS)
            assert [path.name for path in node.dir.glob("index*")] == ["index"], "an index was moved aside"
            assert BEGUN in node.said() and "ERROR" not in node.said() and "rebuil" not in node.said(), node.said()
        shutil.rmtree(cluster.dir)
        if FINISHED in first_run:
            break
        interrupted += BEGUN in first_run
    assert interrupted >= 3, "a conversion writes a table each of keys, marks and facts"
