"""Encrypted nodes offload their old units and are all destroyed. Encrypted nodes that are restored from the backup have the same books.

Then the restored cluster offloads to a backup of its own in the same store, and still knows its oldest entry.
"""

import shutil

import pytest
from kit import SETUP_SEQS, Cluster, eventually, wait_for_each
from kit.backups import PLANTED, Backup, cut, tercet
from kit.sealed_days import BANKS, DAYS, UNSETTLED, Journal, payment, two_days, verified

JOURNAL, OLD = "interbank", "old-entries"
# Long time-outs, so that a busy machine keeps its leader.
TIMING = "heartbeat_ms = 200\nelection_min_ms = 1500\nelection_max_ms = 2500"


class Bank(Cluster):
    """Encrypted nodes that offload every unit that the store has. Not started."""

    def __init__(self, dir, name):
        super().__init__(dir / name, start=False, tls=False, name=name, timing=TIMING)
        self.node_key = self.dir / "node.key"
        tercet("keys", "new", self.node_key)
        self.backup = Backup(self, str(dir / "store"), self["a1"])
        self.backup.key = dir / "backup.key"

    def serve(self):
        offload = ["--offload", self.backup.url, "--single-store", "--offload-key-file", str(self.backup.key), "--keep-local-days", "0"]
        for node in self:
            node.start("--key-file", str(self.node_key), *offload)
        wait_for_each(self, "knows a leader", lambda node: (group := node.group()) and group.leader_id > 0)

    def offload(self):
        """Ends the unit, backs it up, and waits until no node has any."""
        cut(self["a1"])
        self.backup("run", "--once")

        def has_only_heads(node):
            return any(node.dir.glob("archive/*/*.head")) and not any(node.dir.glob("archive/*/*.unit"))

        wait_for_each(self, "offloads every unit", has_only_heads, pause=0.2)

    def append(self, key):
        (receipt,) = eventually(lambda: self["b1"].client.append(OLD, [key], payload=PLANTED))
        return receipt

    def books(self):
        journal = Journal(self["a1"], JOURNAL)
        views = [("balance",), ("hold", "list"), ("session", "list"), ("day", "show", DAYS[0], "--balances")]
        return [journal.read(), Journal(self["c1"], OLD).read(), *(journal.json(*view) for view in views)]


def assert_hidden(dir):
    files = [path for path in dir.rglob("*") if path.is_file()]
    assert files
    for path in files:
        assert PLANTED not in path.read_bytes(), f"{path} shows a payload"


def assert_duplicate(cluster, first):
    again = cluster.append(first.key)
    assert again.replayed and (again.seq, again.chain_hash) == (first.seq, first.chain_hash), again


def make_plan(cluster, file, *more, code=0):
    source = ["--from", cluster.backup.url, "--key-file", cluster.backup.key]
    return tercet("restore", "plan", *source, "--topology", cluster["a1"].topology, "--out", file, *more, code=code)


@pytest.mark.patient
def trial(dir):
    tercet("keys", "new", dir / "backup.key")
    with Bank(dir, "original") as original:
        original.serve()
        eventually(lambda: original["a1"].client.create_journal(OLD))
        oldest = original.append("oldest")
        journal = Journal(original["a1"], JOURNAL)
        two_days(journal, dir)
        (sealed,) = journal.json("day", "seal", DAYS[0], *UNSETTLED)
        original.offload()
        restored = Bank(dir, "restored")
        original_id = make_plan(restored, dir / "early.json")["backup"]["cluster_id"]
        # These are in no unit, only in the backup's tail.
        journal.append(payment("reserved", 2, BANKS[1], BANKS[0], 23, kind="HOLD"))
        original.append("newest")
        before = original.books()
        assert len(before[0]) > 1100 and [one["entry"]["key"] for one in before[1][SETUP_SEQS:]] == ["oldest", "newest"]
        original.backup("run", "--once")
    shutil.rmtree(original.dir)

    with restored:
        key, plan = ["--key-file", restored.backup.key], dir / "plan.json"
        outdated = ["restore", "run", dir / "early.json", "--node", "a1", "--data-dir", dir / "early", *key]
        assert "--anyway=plan-outdated" in tercet(*outdated, code=3) and not (dir / "early").exists()
        make_plan(restored, plan)
        keyless = ["restore", "run", plan, "--node", "a1", "--data-dir", dir / "keyless", *key]
        assert "--unencrypted" in tercet(*keyless, code=78) and not list(dir.glob("keyless*"))
        for node in restored:
            tercet("restore", "run", plan, "--node", node.name, "--data-dir", node.dir, *key, "--node-key-file", restored.node_key)
        assert restored["a1"].start().wait_exit() == 78, "a restored node starts without its key"
        restored.serve()
        assert restored.books() == before
        assert_duplicate(restored, oldest)
        Journal(restored["a1"], JOURNAL).run("verify")
        Journal(restored["a1"], JOURNAL).run("pack", "make", DAYS[0], "--out", dir / "pack")
        verified(dir / "pack", "--expect", sealed["day_hash"])
        verified(dir / "pack", code=2)

        restored.offload()
        assert restored.books() == before
        assert_duplicate(restored, oldest)
        assert "--anyway=other-history" in make_plan(restored, plan, "--cluster", original_id, code=3)
        new = restored.append("new")
        assert (new.seq, new.replayed) == (SETUP_SEQS + 3, False), new
    assert_hidden(restored.dir)
    assert_hidden(dir / "store")
    return f"{len(before[0]) + len(before[1])} entries are equal"
