"""A node that lacks much of the history copies files from another one, under load and through kills, and is then as good as any.

The stories follow each other on one cluster. The lines from b2 to the others are thin, so that its copies can be watched.

empty     b2 is replaced. It shows its progress, is killed twice, and fetches little of it again.
behind    b2 was away. Its source dies and so does another voter: b2 still votes, and goes on with another source.
index     b2 has lost its index and its tables. It fetches only the state.
reuse     b2 is replaced, and takes the units from its former directory.
newcomer  c2 is added, and loses its leader while it copies. It says that it was removed only when that is true.
memory    What a node has sent does not stay in its memory.
guards    The peer port gives units and offered files, and nothing else.
"""

import json
import random
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from kit import LOCAL, TERCET, Client, Cluster, Load, Node, eventually, flip_bit, json_lines, reason_of, unless_refused, wait_for, wait_for_each

GROUPS = 2
OTHERS = ["a1", "a2", "b1", "c1"]
# A node copies from eight units on.
UNITS = 10
THIN = 1_000_000


class Bank(Cluster):
    """A cluster with a journal in each group, whose first receipts are remembered."""

    def __init__(self, dir):
        self.dir = Path(dir)
        new = self.newcomer = Node(self, "c2", 6, "c")
        addresses = f'peer = "127.0.0.1:{new.peer}"\nclient = "127.0.0.1:{new.client_port}"\nmetrics = "127.0.0.1:{new.metrics}"'
        declared = f'[[nodes]]\nid = 6\nname = "c2"\nzone = "c"\n{addresses}\nrole = "learner"'
        super().__init__(dir, groups=GROUPS, tail=declared, lines=[("b2", other) for other in OTHERS])
        self.node, self.rounds, self.journals = self["b2"], 0, {}
        for number in range(64):
            made = eventually(lambda number=number: self["a1"].client.create_journal(f"j{number}"))
            self.journals.setdefault(made.group, f"j{number}")
            if len(self.journals) == GROUPS:
                break
        self.first = {name: self.append(name, ["first"])[0] for name in self.journals.values()}

    def registered(self):
        """c2 does not run, so nobody knows what it speaks."""
        wait_for("the voters have registered", lambda: all(one.speaks for node in self for one in node.levels().nodes if one.name != "c2"))

    def append(self, journal, keys, payload=b""):
        return eventually(lambda: self.leader().client.append(journal, keys, payload=payload))

    def add_units(self, count=UNITS):
        """Units of 200 kB that do not compress, in every group."""
        for _ in range(count):
            self.rounds += 1
            for journal in self.journals.values():
                for key in (f"{self.rounds}-{n}" for n in range(4)):
                    self.append(journal, [key], random.Random(key).randbytes(50_000))
            wait_for("a cut", lambda: self.leader().command("archive", "cut")[0])
        wait_for_each(self.running(), "archives", lambda node: len(units(node)) >= self.rounds * GROUPS)

    def fetched(self):
        """The bytes that b2 has been sent on the connections that it has dialled."""
        return sum(line.sent["from"] for line in self.line.values())

    def fetching(self, share):
        """Waits until a group of b2 has fetched this share of its files, and not all."""

        def find():
            status = self.node.status()
            copies = [group.copy for group in (status.groups if status else []) if group.copy.stage == "fetching"]
            return next((c for c in copies if share * c.total_bytes <= c.copied_bytes < c.total_bytes), None)

        return wait_for(f"b2 has fetched {share:.0%}: {self.node.said()[-600:]}", find, pause=0.02)

    def installed(self):
        return self.node.said().count("has copied its files")

    def replace(self, *arguments):
        """Takes b2's directory away, and starts it with an empty one. Returns the running `member replace --wait`."""
        self.node.kill()
        former = self.dir / "former"
        shutil.rmtree(former, ignore_errors=True)
        self.node.dir.rename(former)
        wait_for("b2 is replaced", lambda: self.leader().command("member", "replace", "b2")[0])
        command = [TERCET, "member", "add", "b2", "--wait", "--endpoint", self["a1"].endpoint]
        waiting = self.spawn(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        self.node.start("--join", *arguments)
        return waiting

    def promote(self):
        wait_for("b2 votes", lambda: self.leader().command("member", "promote", "b2")[0])

    def assert_as_good_as_any(self):
        """b2 holds what the others hold, leads, knows the oldest keys, and nobody has kept files of the copy."""
        self.shape_lines(rate=None)
        self.whole()
        for group, journal in self.journals.items():
            expected = wait_for("a1's entries", lambda journal=journal: history(self["a1"], journal))
            wait_for(f"b2 holds {journal}", lambda j=journal, e=expected: history(self.node, j, consistency=LOCAL) == e)
            self.transfer("b2", group)
            (again,) = eventually(lambda journal=journal: self.node.client.append(journal, ["first"]))
            assert again.replayed and again.chain_hash == self.first[journal].chain_hash, again
            self.transfer("a1", group)
            self["a1"].says("verify", "--journal", journal)
        wait_for("incoming/ is gone", lambda: not (self.node.dir / "incoming").exists())
        # An offer whose node has gone over to another source expires after a minute.
        wait_for("the offers are freed", lambda: not list(self.dir.glob("*/outgoing")), patience=120)


def units(node):
    return sorted(node.dir.glob("archive/*/*.unit"))


def size(paths):
    return sum(path.stat().st_size for path in paths)


def history(node, journal, **how):
    return unless_refused(lambda: [one.chain_hash for one in node.client.read(journal, **how)], never=["INTERNAL"])


def under_load(story):
    def told(bank):
        load = Load(bank, bank.journals[0], clients=2, through="a1")
        try:
            said = story(bank)
        finally:
            load.stop()
        assert load.acknowledged > 0, load.errors
        bank.assert_as_good_as_any()
        return said

    return told


@under_load
def empty(bank):
    bank.add_units()
    bank.shape_lines(rate=THIN)
    before, installed, archived = bank.fetched(), bank.installed(), size(units(bank["a1"]))
    waiting = bank.replace()
    copy = bank.fetching(0.2)
    assert getattr(copy, "from") != "c1" and copy.total_files > UNITS, copy
    for share in (0.4, 0.7):
        bank.fetching(share)
        bank.node.restart("--join")
    said = waiting.communicate(timeout=120)[0]
    assert waiting.returncode == 0 and "copies files from" in said and "b2 has caught up" in said, said
    assert bank.installed() > installed
    fetched = bank.fetched() - before
    state = size(bank.node.dir.glob("tables/*/*"))
    assert archived * 0.9 < fetched < archived * 1.5 + 4 * state, f"{fetched} bytes for {archived} of units"
    bank.promote()
    return f"{fetched} bytes for {archived} of units, with two kills"


def behind(bank):
    bank.node.kill()
    bank.add_units(max(UNITS, bank.rounds // 2))
    bank.shape_lines(rate=THIN // 4)
    installed = bank.installed()
    bank.node.start()
    source = getattr(bank.fetching(0.1), "from")
    listed = json_lines(bank["a1"].command("member", "list", "--json")[1])
    # These fields show only during a copy, so no recorded answer has them.
    progress = {"stage", "from", "copied_bytes", "total_bytes"}
    assert any(progress <= set(line["copy"] or ()) for line in listed if line["node"] == "b2"), listed
    shown = json.loads(bank["a1"].command("archive", "show", "--json")[1])["nodes"]
    copies = [group["copy"] or () for node in shown if node["node"] == "b2" for group in node["groups"]]
    assert any(progress | {"index", "waits_for", "reused_bytes", "copied_files", "total_files"} <= set(copy) for copy in copies), shown
    leader = bank.leader()
    term = leader.group().term
    dead = list(dict.fromkeys([source, leader.name, "a2", "b1"]))[:2]
    bank.kill(*dead)
    wait_for("b2 has voted for a new leader", lambda: (group := bank.node.group()) and group.term > term and group.leader_id > 0)
    assert bank.node.group().HasField("copy"), "it still copies"
    bank.shape_lines(rate=None)
    for journal in bank.journals.values():
        bank.append(journal, ["needs-b2"])
    assert bank.installed() > installed
    bank.revive(*dead)
    bank.assert_as_good_as_any()
    return f"without {' and '.join(dead)}"


@under_load
def index(bank):
    if bank.rounds < UNITS:
        bank.add_units()
    bank.node.kill()
    for part in ("index", "tables"):
        shutil.rmtree(bank.node.dir / part, ignore_errors=True)
    bank.shape_lines(rate=THIN // 20)
    before, installed = bank.fetched(), bank.installed()
    bank.node.start()
    bank.fetching(0.05)
    bank.node.kill()
    bank.shape_lines(rate=None)
    bank.node.start()
    wait_for("b2 has copied its index", lambda: bank.installed() >= installed + GROUPS or all(running(bank.node)))
    assert bank.installed() > installed
    fetched, archived = bank.fetched() - before, size(units(bank.node))
    assert fetched < archived, f"{fetched} bytes, and its units have {archived}"
    return f"{fetched} bytes"


def running(node):
    status = node.status()
    return [group.role != "quarantined" for group in status.groups] if status else [False]


def reuse(bank):
    if bank.rounds < UNITS:
        bank.add_units()
    former, before = bank.dir / "former", bank.fetched()
    rotten = units(bank.node)[3].relative_to(bank.node.dir)
    bank.node.kill()
    flip_bit(bank.node.dir / rotten, 1_000)
    waiting = bank.replace("--reuse", str(former))
    said = waiting.communicate(timeout=120)[0]
    assert waiting.returncode == 0 and "of them reused" in bank.node.said(), said
    fetched, archived = bank.fetched() - before, size(units(bank.node))
    assert fetched < archived * 0.75, f"{fetched} bytes, and its units have {archived}"
    assert (bank.node.dir / rotten).read_bytes() != (former / rotten).read_bytes(), "a damaged unit is fetched"
    bank.promote()
    # The flag may outlive the directory.
    shutil.rmtree(former)
    bank.node.restart("--reuse", str(former))
    bank.assert_as_good_as_any()
    return f"{fetched} bytes for {archived} of units"


def newcomer(bank):
    if bank.rounds < UNITS:
        bank.add_units()
    node = bank.newcomer
    bank.shape_lines(rate=THIN)
    # With b2's file it dials b2's thin lines. It dials b2 itself directly, so that must not be its source.
    bank.node.kill()
    bank.extra.append(node.start("--join", topology=bank.node.topology).process)
    wait_for("c2 is added", lambda: bank.leader().command("member", "add", "c2")[0])

    def copying():
        status = node.status()
        return status and any(group.copy.copied_bytes and group.role == "learner" for group in status.groups) and status

    warnings = wait_for("c2 copies as a learner", copying, pause=0.02).warnings
    assert any("is catching up" in warning for warning in warnings), warnings
    voters = bank.running()
    bank.pause(*voters)
    alone = wait_for("c2 misses its leader", lambda: (status := node.status()) and status.groups[0].without_quorum_ms > 5_000 and status)
    assert all(group.role != "removed" for group in alone.groups), alone.groups
    bank.resume(*voters)
    wait_for("c2 has caught up", lambda: bank.leader().command("member", "add", "c2", "--wait")[0])
    assert "has copied its files" in node.said() and "no member of the group" not in node.said(), node.said()
    wait_for("c2 is removed", lambda: bank.leader().command("member", "remove", "c2")[0])
    wait_for("c2 knows that", lambda: (status := node.status()) and all(group.role == "removed" for group in status.groups))
    node.kill()
    bank.node.start()
    bank.assert_as_good_as_any()
    return "a learner while it copies"


def memory(bank):
    piece, pieces, giver = 2 << 20, 150, bank["a2"]
    # Each further worker may keep some pieces of its own, as many as chance has it.
    giver.restart(env={"TOKIO_WORKER_THREADS": "1"})
    bank.whole()
    for key in (f"large-{n}" for n in range(piece // 50_000 + 1)):
        bank.append(bank.journals[0], [key], random.Random(key).randbytes(50_000))
    wait_for("a cut", lambda: bank.leader().command("archive", "cut", "--group", "0")[0])
    unit = wait_for("its unit", lambda: next((unit for unit in units(giver) if size([unit]) >= piece), None))
    _, call = as_peer(bank, giver)
    resident = giver.rss_bytes()
    for _ in range(pieces):
        assert len(call("FetchFile", name=unit.name, bytes=piece).piece) == piece
    grown = giver.rss_bytes() - resident
    assert grown < 20 * piece, f"{grown} bytes more after {pieces} pieces"
    return f"{grown} bytes more after {pieces} pieces"


def as_peer(bank, giver):
    """The header of b1, and a function that calls a node's peer port with it."""
    asker = bank["b1"].status()
    peer = Client(giver.peer)
    level = giver.levels().level
    fields = {"protocol_version": level, "cluster_id": asker.cluster_id.encode(), "cluster_name": "outside", "epoch": asker.epoch}
    greeting = fields | {"from_node": giver.id, "to_node": asker.node_id, "incarnation": giver.status().incarnation}
    process = Client(bank["b1"].peer).call("Hello", peer.type("HelloRequest")(header=greeting), service="Peer").header
    header = fields | {"from_node": asker.node_id, "to_node": giver.id, "incarnation": asker.incarnation}
    header |= {"start": process.start, "nonce": process.nonce}

    def call(method, **what):
        return peer.call(method, peer.type(f"{method}Request")(**({"header": header} | what)), service="Peer")

    return header, call


def guards(bank):
    if not bank.rounds:
        bank.add_units(1)
    giver, asker = bank["a1"], bank["b1"].status()
    header, call = as_peer(bank, giver)

    offer = wait_for("an offer", lambda: (answer := call("OfferCopy", step=1)).HasField("offer") and answer.offer)
    rows, unit = f"{offer.id}.rows", units(giver)[0]
    assert len(call("FetchFile", offer=offer.id, name=rows, bytes=1 << 20).piece) == offer.rows_bytes
    assert call("FetchFile", name=unit.name, bytes=8).piece == unit.read_bytes()[:8]
    assert call("FetchFile", name=unit.name, offset=2**64 - 1, bytes=8).piece == b""
    for name in ("", "NODE", "../../NODE", str(giver.dir / "NODE"), "TERMS", f"../0/{unit.name}", "0-999999.unit"):
        answer = call("FetchFile", offer=offer.id, name=name, bytes=100)
        assert answer.declined and not answer.piece, name
    assert call("FetchFile", offer=offer.id + 1, name=rows, bytes=100).declined
    stranger = header | {"incarnation": asker.incarnation + 1, "start": 0, "nonce": 0}
    assert reason_of(lambda: call("FetchFile", header=stranger, name=unit.name, bytes=8)) == "WRONG_CLUSTER"
    assert reason_of(lambda: call("OfferCopy", header=header | {"group": GROUPS})) == "GROUP_NOT_FOUND"
    call("OfferCopy", step=2)
    assert call("FetchFile", offer=offer.id, name=rows, bytes=100).declined and not (giver.dir / "outgoing").exists()
    return "only units and what was offered"


STORIES = {"empty": empty, "behind": behind, "index": index, "reuse": reuse, "newcomer": newcomer, "memory": memory, "guards": guards}


@pytest.mark.long
def trial(dir):
    with Bank(dir) as bank:
        return "; ".join(f"{name}: {STORIES[name](bank)}" for name in sys.argv[1:] or STORIES)
