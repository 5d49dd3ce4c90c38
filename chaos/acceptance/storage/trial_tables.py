"""A table is damaged or missing when a node starts.

Invariants: the node heals without a restart, and afterwards an old key gets its first receipt.
"""

import uuid
from functools import partial
from pathlib import Path

import pytest
from kit import LOCAL, SETUP_SEQS, Cluster, eventually, flip_bit, stop, wait_for, wait_for_each

JOURNAL = "j"
# A node that stops writes its newest keys as a table.
ROUNDS, KEYS = 2, 1000


def grow(cluster):
    """Returns each key's sequence number and chain hash."""
    first = {}
    eventually(partial(cluster["a1"].client.create_journal, JOURNAL))
    for _ in range(ROUNDS):
        receipts = eventually(partial(cluster["a1"].client.append, JOURNAL, [str(uuid.uuid4()) for _ in range(KEYS)]))
        first.update({receipt.key: (receipt.seq, receipt.chain_hash) for receipt in receipts})
        wait_for_each(cluster, "has applied them", lambda node: bool((group := node.group()) and group.entries >= SETUP_SEQS + len(first)))
        stop(*cluster)
        cluster.start()
    return first


def heal(cluster, node, damage, first):
    """Damages the largest table of a stopped node. The next process finds that, at its start or later, and builds the index anew."""
    stop(node)
    table = max(node.dir.glob("tables/*/*.table"), key=lambda path: path.stat().st_size)
    damage(table)
    said = len(node.said())
    node.start()
    wait_for(f"{node.name} is repaired", lambda: "is repaired" in node.said()[said:] or not node.is_running())
    assert node.is_running() and table.name in node.said()[said:], node.said()[said:][-1000:]
    cluster.whole()
    for key in list(first)[::100]:
        found = eventually(partial(node.client.ask, "GetEntry", journal=JOURNAL, key=key, consistency=LOCAL))
        assert (found.seq, found.chain_hash) == first[key], (node.name, key)
    assert not list(node.dir.glob("tables/*/*.bad")) and not table.exists()


@pytest.mark.long
@pytest.mark.patient
def trial(dir):
    with Cluster(dir) as cluster:
        first = grow(cluster)
        heal(cluster, cluster["b1"], partial(flip_bit, at=0), first)
        heal(cluster, cluster["a2"], Path.unlink, first)

        # It leads, so its own tables give the answers.
        cluster.transfer("a2")
        again = eventually(partial(cluster["a2"].client.append, JOURNAL, list(first)))
        assert all(receipt.replayed for receipt in again), "an old key was taken as new"
        assert {receipt.key: (receipt.seq, receipt.chain_hash) for receipt in again} == first
        cluster["c1"].says("verify", "--journal", JOURNAL)
