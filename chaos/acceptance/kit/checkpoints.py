"""Writes checkpoints into a backup, and restores clusters from them."""

import shutil
from functools import partial

from kit import NEAR_RTT_MS, Cluster, eventually, grant, wait_for_each
from kit.backups import tercet

JOURNALS = ["one", "two", "idle"]
TIMING = "heartbeat_ms = 200\nelection_min_ms = 2000\nelection_max_ms = 4000"
ACCESS = (
    grant("svc/trial", "clearing-operator", "operator", journals=["*"])
    + grant("human/security", "security-admin")
    + grant("svc/backup", "backup")
)


class Named(Cluster):
    """Not started."""

    def __init__(self, dir, name, groups=1, tls=False):
        self.receipts = {journal: [] for journal in JOURNALS}
        super().__init__(dir / name, groups=groups, start=False, tls=tls, rtt_ms=NEAR_RTT_MS, name=name, timing=TIMING)

    def serve(self, *flags):
        for node in self:
            node.start(*map(str, flags))
        wait_for_each(self, "knows its leaders", lambda node: (status := node.status()) and all(group.leader_id for group in status.groups))

    def book(self, node, name, journals=JOURNALS[:2], count=300, payload=b""):
        for journal in journals:
            keys = [f"{name}-{number}" for number in range(count)]
            self.receipts[journal] += eventually(partial(node.client.append, journal, keys, payload=payload))

    def heads(self):
        return {journal: (receipts[-1].seq, receipts[-1].chain_hash.hex(), receipts[-1].key) for journal, receipts in self.receipts.items() if receipts}


class Restore:
    """Plans and runs restores into the cluster `new`."""

    def __init__(self, backup, new):
        self.backup, self.new, self.file, self.key = backup, new, new.dir / "plan.json", ["--key-file", backup.key]

    def plan(self, *more, code=0, url=None, warnings=None):
        words = ["--from", url or self.backup.url, *self.key, "--topology", self.new["a1"].topology, "--out", self.file, *more]
        return tercet("restore", "plan", *words, code=code, env=self.backup.env, warnings=warnings)

    def run(self, node, *more, code=0, warnings=None):
        shutil.rmtree(node.dir, ignore_errors=True)
        return self.run_again(node, *more, code=code, warnings=warnings)

    def run_again(self, node, *more, code=0, warnings=None):
        words = [self.file, "--node", node.name, "--data-dir", node.dir, *self.key, *more]
        return tercet("restore", "run", *words, code=code, env=self.backup.env, warnings=warnings)

    def same_as_replay(self, *more):
        """A quick plan, which must say what a replay of everything says."""
        replayed, plan = self.plan("--replay", *more), self.plan("--quick", *more)
        assert "checkpoints" not in replayed
        assert (plan["journals"], plan["groups"], plan["through"]) == (replayed["journals"], replayed["groups"], replayed["through"]), (plan, replayed)
        return plan


def heads_of(plan):
    return {one["name"]: (one["last_seq"], one["chain_hash"], one["last_entry"]["key"]) for one in plan["journals"] if one["name"] in JOURNALS and one["last_seq"]}


def starts(plan):
    return {start["checkpoint"] for start in plan.get("checkpoints", [])}


def checkpoint(backup):
    taken = {one["name"] for one in backup("run", "--once", "--checkpoint", "always")["checkpoints"]}
    assert len(taken) == backup.cluster.groups, taken
    return taken


def assert_known(node, receipts):
    """The entries are all there, and the oldest and the newest key are duplicates."""
    for journal, expected in receipts.items():
        found = eventually(partial(node.client.read_appended, journal))
        assert [(one.seq, one.chain_hash) for one in found] == [(one.seq, one.chain_hash) for one in expected], journal
        for first in (expected[0], expected[-1]):
            (again,) = eventually(partial(node.client.append, journal, [first.key]))
            assert again.replayed and (again.seq, again.chain_hash) == (first.seq, first.chain_hash), again
