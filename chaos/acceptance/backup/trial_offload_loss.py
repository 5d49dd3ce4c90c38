"""The only copies of offloaded units are damaged, truncated and missing. All other entries get into a new backup, and are restored.

Invariant: an entry is lost only if its own block is. Each entry fills one block.
"""

import os
import shutil
from functools import partial

import pytest
from kit import LOCAL, SETUP_SEQS, eventually, flip_bit, stop, unless_refused, wait_for, wait_for_each
from kit.backups import ACCEPT_LOSS, Backup, cut, endpoint
from kit.checkpoints import Named, Restore, heads_of
from kit.offload import files, offloaded, warnings

ENTRIES_PER_UNIT = 3
# For each unit, what happens to its object, and which of its entries that costs.
DAMAGE = [
    (os.unlink, [0, 1, 2]),
    (None, []),
    (lambda path: os.truncate(path, path.stat().st_size // 2), [1, 2]),
    (partial(flip_bit, at=0), [0]),
    (None, []),
    (flip_bit, [1]),
]
LOST_SEQS = [SETUP_SEQS + unit * ENTRIES_PER_UNIT + entry + 1 for unit, (_, entries) in enumerate(DAMAGE) for entry in entries]
DAMAGED_UNITS = sum(damage is not None for damage, _ in DAMAGE)


def offload_flags(backup, days=0):
    return ["--offload", str(backup.url), "--single-store", "--offload-key-file", str(backup.key), "--keep-local-days", str(days)]


def objects(backup):
    return sorted(backup.url.glob("*/units/0/*"), key=lambda path: int(path.name.split("-")[0]))


def holes(node):
    return wait_for("its group", node.group).archive.holes


def unreadable(node, receipts):
    def is_readable(receipt):
        found = unless_refused(lambda: node.client.read("one", from_seq=receipt.seq, to_seq=receipt.seq, consistency=LOCAL))
        return bool(found) and found[0].chain_hash == receipt.chain_hash

    return [receipt.seq for receipt in receipts if not is_readable(receipt)]


def an_unfinished_backup_has_lost_nothing(cluster, backup):
    unfinished = Backup(cluster, cluster.dir / "unfinished", backup.node)
    shutil.copytree(backup.url, unfinished.url, ignore=shutil.ignore_patterns("points", "units"))
    cluster.serve(*offload_flags(unfinished))
    wait_for("a repair is refused", lambda: any("has ever held" in node.said() for node in cluster))
    assert not any(map(holes, cluster))
    stop(*cluster)


def intact_units_come_back(cluster, backup):
    """c1 is down and may have the lost records, so they are not given up."""
    for node in cluster:
        if node.name != "c1":
            node.start(*offload_flags(backup, 36500 if node.name == "b1" else 0))
    wait_for("b1 fetches the intact units", lambda: offloaded(cluster["b1"]) == DAMAGED_UNITS)
    assert holes(cluster["b1"]) == 0
    cluster["c1"].start(*offload_flags(backup))
    wait_for("b1 has no offloaded unit", lambda: offloaded(cluster["b1"]) == 0)


@pytest.mark.long
def trial(dir):
    with Named(dir, "bank") as cluster:
        node = cluster["a1"]
        old, new = (Backup(cluster, dir / name, node) for name in ("old", "new"))
        cluster.serve(*offload_flags(old))
        cluster.registered()
        eventually(partial(node.client.create_journal, "one"))
        for unit in range(len(DAMAGE)):
            for entry in range(ENTRIES_PER_UNIT):
                cluster.book(node, f"{unit}-{entry}", ["one"], 1, os.urandom(65_536))
            cut(node)
        old("run", "--once")
        wait_for_each(cluster, "offloads all", lambda one: offloaded(one) == len(DAMAGE))
        # The nodes would repair the units from their caches.
        stop(*cluster)
        an_unfinished_backup_has_lost_nothing(cluster, old)
        flipped = objects(old)[-1]
        intact = flipped.read_bytes()
        for path, (damage, _) in zip(objects(old), DAMAGE, strict=True):
            if damage:
                damage(path)

        intact_units_come_back(cluster, old)
        cluster.book(node, "later", ["one"], 2)
        receipts, said = cluster.receipts["one"], []
        new("run", "--once", "--timeout", "60", *ACCEPT_LOSS, warnings=said)
        assert any("--partial" in warning for warning in said), said
        wait_for_each(cluster, "has its holes", lambda one: holes(one) == DAMAGED_UNITS)
        assert unreadable(node, receipts) == LOST_SEQS

        # The old store keeps its objects until an operator gives them up.
        assert len(old("run", "--once", code=5)["damage"]) == DAMAGED_UNITS
        old("run", "--repair", code=6)
        assert flipped.with_name(f"{flipped.name}.damaged").exists()
        for backup in (old, new):
            backup("run", "--once", code=6)
            assert backup("verify", "--deep", *endpoint(node), code=6)["clusters"][0]["lost_records"]
        wait_for("status stops advising a repair", lambda: "--repair" not in warnings(node), patience=180)

        flipped.write_bytes(intact)
        wait_for_each(cluster, "fills the hole", lambda one: holes(one) == DAMAGED_UNITS - 1)
        assert unreadable(node, receipts) == LOST_SEQS[:-1]

    with Named(dir, "restored") as restored:
        restore = Restore(new, restored)
        assert "--partial" in restore.plan(code=5)
        assert heads_of(restore.plan("--partial")) == cluster.heads()
        for node in restored:
            restore.run(node, "--offload")
        assert files(node, "head") and not restore.run_again(node, "--offload")["created"]
        restored.serve(*offload_flags(new))
        wait_for("all other entries are read", lambda: unreadable(node, receipts) == LOST_SEQS)
        assert f"{len(receipts)}.00" in node.says("balance", "--journal", "one", "BANK-B")

        # A unit that the restore has left in the original's backup is lost, too.
        stop(*restored)
        objects(new)[4].unlink()
        restored.serve(*offload_flags(new))
        own = Backup(restored, new.url, node)
        own.key = new.key
        own("verify", "--deep", *ACCEPT_LOSS, "--cluster", own("run", "--once", "--timeout", "60", *ACCEPT_LOSS)["cluster_id"])
        assert unreadable(node, receipts) == sorted([*LOST_SEQS, *(SETUP_SEQS + seq for seq in (13, 14, 15))])
