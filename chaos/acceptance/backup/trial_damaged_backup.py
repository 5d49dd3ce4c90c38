"""Whatever is intact in a backup comes back: from two damaged stores, without a point, up to a gap, and by salvage after a takeover.

Invariants: a plan that exits with 0 and has no --partial has the cluster's chain hashes; a partial one holds a prefix of the history in all
groups, and says so.
"""

import json
import os
import shutil

import pytest
from kit import CITY, REMOTE_LINES, SETUP_SEQS, Cluster, eventually, flip_bit, run_tercet
from kit.backups import Backup, cut, endpoint, tercet
from kit.takeover import take_over

JOURNALS = ["one", "two"]


def book(node, name, count=10):
    for journal in JOURNALS:
        keys = [f"{name}-{number}" for number in range(count)]
        eventually(lambda journal=journal, keys=keys: node.client.append(journal, keys, payload=os.urandom(64)))


def book_large(node, name):
    """Payloads that do not compress, so that a unit has many blocks."""
    for number in range(40):
        for journal in JOURNALS:
            eventually(lambda journal=journal, number=number: node.client.append(journal, [f"{name}-{number}"], payload=os.urandom(8000)))


def newest(store, pattern):
    return max(store.glob(pattern), key=lambda path: int(path.name.split("-")[1]))


class Restores:
    def __init__(self, cluster, key):
        self.dir, self.key, self.count = cluster.dir, ["--key-file", key], 0
        self.topology = self.dir / "new.toml"
        before, after = cluster.toml("a1").split('name = "', 1)
        self.topology.write_text(f'{before}name = "new-{after}')

    def copy(self, store):
        self.count += 1
        return shutil.copytree(store, self.dir / f"copy-{self.count}")

    def sources(self, stores):
        return [word for store in stores for word in ("--from", store)] + self.key

    def plan(self, stores, *more, code=0):
        return tercet("restore", "plan", *self.sources(stores), "--topology", self.topology, "--out", self.dir / "plan.json", *more, code=code)

    def heads(self, stores, *more):
        """Plans and runs a restore. Returns each journal's seq and chain hash, and the plan's notes."""
        plan = self.plan(stores, *more)
        self.count += 1
        tercet("restore", "run", self.dir / "plan.json", "--node", "a1", "--data-dir", self.dir / f"new-{self.count}", *self.sources(stores))
        return {one["name"]: (one["last_seq"], one["chain_hash"]) for one in plan["journals"] if one["name"] in JOURNALS}, " ".join(plan["notes"])


def damage(cluster, first, second):
    node, restores = cluster["a1"], Restores(cluster, first.key)
    history = {journal: [(one.seq, one.chain_hash.hex()) for one in node.client.read(journal)] for journal in JOURNALS}
    whole = {journal: entries[-1] for journal, entries in history.items()}
    group = node.client.ask("GetJournal", name="two").group

    # The only point is damaged, and then missing.
    store = restores.copy(second.url)
    (point,) = store.glob("*/points/*/*")
    flip_bit(point, 80)
    for _ in range(2):
        assert "--rebuild" in restores.plan([store], code=5)
        heads, notes = restores.heads([store], "--rebuild")
        assert heads == whole and "REBUILT" in notes, (heads, notes)
        point.unlink(missing_ok=True)

    # Two stores with keys of their own: one unit is damaged in different blocks, and the newer store has lost a tail.
    stores = [restores.copy(first.url), restores.copy(second.url)]
    for store, at in zip(stores, (100, 9000), strict=True):
        flip_bit(newest(store, f"*/units/{group}/*"), at)
        assert "--partial" in restores.plan([store], code=5)
    newest(stores[1], f"*/tails/*/{group}/*").unlink()
    for order in (stores, stores[::-1]):
        assert restores.heads(order)[0] == whole
    assert tercet("restore", "drill", *restores.sources(stores), "--out", cluster.dir / "drill")["verdict"] == "passed"

    # A block is lost in the only store. What precedes it in its unit comes back, and both journals end at one moment.
    store = restores.copy(second.url)
    unit = newest(store, f"*/units/{group}/*")
    flip_bit(unit, unit.stat().st_size - 9000)
    restores.plan([store], code=5)
    heads, notes = restores.heads([store], "--partial")
    assert "PARTIAL RESTORE" in notes and unit.name in notes, notes
    assert all(head in history[journal] for journal, head in heads.items()), heads
    assert 10 < heads["two"][0] - SETUP_SEQS < 50 and heads["one"][0] - heads["two"][0] in (0, 1), heads
    for point in store.glob("*/points/*/*"):
        point.unlink()
    restores.plan([store], "--rebuild", code=5)
    assert restores.heads([store], "--partial")[0] == heads
    return restores


def salvage(cluster, backup, restores):
    """The city's disks are gone, and only the backup has its last entries."""
    remote = cluster["c1"]
    cluster.cut_lines(True)
    book(cluster["a1"], "late", 5)
    backup("run", "--once")
    for name in CITY:
        cluster[name].kill()
        shutil.rmtree(cluster[name].dir)
    assert "--from URL from the backup" in remote.command("takeover", "--plan")[1]
    take_over(remote)
    backup.node = remote
    eventually(lambda: remote.client.append("one", ["alone"]))
    backup("run", "--once")
    position = cluster.dir / "position.json"
    position.write_text(remote.command("certificate", "show", "--json")[1])

    def listed(*source, code=0):
        return run_tercet("salvage", *source, "--key-file", backup.key, "--certificate", position, *endpoint(remote), code=code, timeout=120).stdout

    def states(text):
        return {(line["salvage"]["journal"], line["entry"]["key"], line["salvage"]["now"]) for line in map(json.loads, text.splitlines())}

    late = lambda now: {(journal, f"late-{number}", now) for journal in JOURNALS for number in range(5)}
    lines = listed("--from", backup.url)
    assert states(lines) == late("new") and "not_acknowledged" not in lines, lines
    store = restores.copy(backup.url)
    # After a takeover, too, a point can be rebuilt.
    expected = restores.heads([store])[0]
    for point in store.glob("*/points/*/*"):
        point.unlink()
    assert restores.heads([store], "--rebuild")[0] == expected
    assert listed("--from", store) == lines
    flip_bit(newest(store, "*/tails/1-*/0/*"), 80)
    listed("--from", store, code=6)
    # A backup alone closes no history.
    listed("--from", backup.url, "--book", code=6)
    assert states(listed(backup.url)) == late("present")


@pytest.mark.long
@pytest.mark.patient
def trial(dir):
    with Cluster(dir / "city", groups=2, lines=REMOTE_LINES) as cluster:
        node = cluster["a1"]
        for journal in JOURNALS:
            eventually(lambda journal=journal: node.client.create_journal(journal))
        first, second = (Backup(cluster, dir / name, node) for name in ("first", "second"))
        book(node, "early")
        book_large(node, "large")
        cut(node)
        book(node, "tail")
        first("run", "--once")
        book(node, "last")
        # An idle leader adds a record, so the log may grow between the two. Only the newer store would have that.
        while True:
            end = [group.last_index for group in node.status().groups]
            first("run", "--once")
            second("run", "--once", "--begin")
            if [group.last_index for group in node.status().groups] == end:
                break
            shutil.rmtree(second.url)
        salvage(cluster, first, damage(cluster, first, second))
