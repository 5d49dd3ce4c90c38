"""A cluster that grew at level 1 is raised under load, and nodes are killed while they move their keys into tables. Then tables are damaged.

Invariants: no append through the leader fails while followers are killed; on every node an old key gets its first receipt; a node with a bad
table heals without a restart.
"""

import contextlib
import uuid
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest
from kit import LOCAL, Cluster, Load, Node, eventually, flip_bit, on_a_steady_disk, stop, wait_for, wait_for_each

JOURNAL = "old"
# A node that stops writes its newest keys as one run, and a run is one portion of the conversion.
RUNS, KEYS_PER_RUN = 6, 1000
CONVERTED = "are in tables"

Receipts = dict[str, tuple[int, bytes]]


def tables_of(node: Node) -> list[Path]:
    return sorted(node.dir.glob("tables/*/*.table"))


def grow(cluster: Cluster) -> Receipts:
    """Appends batches and lone entries at level 1. Returns each key's sequence number and chain hash."""
    first: Receipts = {}
    for turn in range(RUNS):
        cluster.start_all("--form-level", "1").whole()
        client = cluster.leader().client
        if turn == 0:
            eventually(partial(client.create_journal, JOURNAL))
        for count in [KEYS_PER_RUN - 20] + [1] * 20:
            keys = [str(uuid.uuid4()) for _ in range(count)]
            receipts = eventually(partial(client.append, JOURNAL, keys))
            first.update({receipt.key: (receipt.seq, receipt.chain_hash) for receipt in receipts})
        wait_for("every node has applied them", lambda: all((group := node.group()) and group.entries >= len(first) for node in cluster))
        if turn < RUNS - 1:
            stop(*cluster)
    return first


def kill_at_next_table(node: Node) -> bool:
    """Kills the node as soon as it has made another table, and starts it again. Returns whether it was still converting."""
    before = set(tables_of(node))
    wait_for(f"{node.name} writes a table", lambda: bool(set(tables_of(node)) - before) or CONVERTED in node.said(), pause=0.001)
    node.kill()
    was_converting = CONVERTED not in node.said()
    node.start()
    return was_converting


def is_converted(node: Node) -> bool:
    assert node.is_running(), f"{node.name} has ended: {node.said()[-600:]}"
    group = node.group()
    return bool(group and group.archive.keys >= (RUNS - 1) * KEYS_PER_RUN and not group.archive.converting)


def expect_first_receipts(cluster: Cluster, node: Node, first: Receipts) -> None:
    """The node leads, so its own tables give the answers."""
    cluster.transfer(node.name)
    keys = list(first)[::7]
    again = eventually(lambda: node.client.append(JOURNAL, keys))
    assert all(receipt.replayed for receipt in again), f"{node.name} has taken an old key as new"
    assert [(receipt.seq, receipt.chain_hash) for receipt in again] == [first[key] for key in keys], node.name


def expect_found_locally(node: Node, first: Receipts) -> None:
    for key in list(first)[::500]:
        found = eventually(partial(node.client.ask, "GetEntry", journal=JOURNAL, key=key, consistency=LOCAL))
        assert (found.seq, found.chain_hash) == first[key], (node.name, key)


def heal(cluster: Cluster, node: Node, damage: Callable[[Path], None], first: Receipts) -> None:
    """Damages the largest table of a stopped node. The next process finds that, at its start or later, and builds the index anew."""
    assert node.stop() == 0, node.said()[-600:]
    table = max(tables_of(node), key=lambda path: path.stat().st_size)
    damage(table)
    said = len(node.said())
    node.start()
    wait_for(f"{node.name} is repaired", lambda: "is repaired" in node.said()[said:] or (None if node.is_running() else node.said()[-600:]))
    assert node.is_running() and table.name in node.said()[said:], node.said()[said:][-1000:]
    cluster.whole()
    expect_found_locally(node, first)
    assert not list(node.dir.glob("tables/*/*.bad")) and not table.exists()


@pytest.mark.long
@pytest.mark.patient
@on_a_steady_disk
def trial(dir: Path) -> str:
    with Cluster(dir, start=False) as cluster:
        first = grow(cluster)
        assert not any((node.dir / "tables").exists() for node in cluster), "a table was written at level 1"
        cluster.transfer("a1")
        leader = cluster["a1"]
        with contextlib.ExitStack() as stack:
            load = Load(cluster, JOURNAL, clients=4, through=leader.name)
            stack.callback(load.stop)
            wait_for("the load runs", lambda: load.acknowledged >= 20)
            # It learns of the raise only when it is being watched.
            late = cluster["c1"]
            late.kill()
            leader.says("level", "raise")
            kills = [kill_at_next_table(cluster["b1"])]
            late.start()
            kills += [kill_at_next_table(late) for _ in range(3)]
            assert any(kills), "no node was killed during its conversion"
            wait_for_each(cluster, "has converted its keys", is_converted)
            goal = load.acknowledged + 20
            wait_for("the load goes on", lambda: load.acknowledged >= goal)
        assert not load.errors, f"appends have failed: {load.errors}"

        cluster.kill(*cluster)
        cluster.start()
        for node in cluster:
            expect_found_locally(node, first)
        expect_first_receipts(cluster, cluster["a2"], first)
        heal(cluster, cluster["b1"], partial(flip_bit, at=0), first)
        heal(cluster, cluster["a2"], Path.unlink, first)
        expect_first_receipts(cluster, cluster["a2"], first)

        keys = [stored.entry.key for stored in cluster.leader().client.read(JOURNAL)]
        assert len(keys) == len(set(keys)) == len(first) + load.acknowledged, (len(keys), len(first), load.acknowledged)
        cluster["c1"].says("verify", "--journal", JOURNAL)
        return f"{len(first)} old keys, {load.acknowledged} appends meanwhile, {sum(kills)} kills during a conversion"
