"""A log that is purged into units survives what a whole log survives: rot, a lost city, a far-behind survivor, and full disks.

rot       Damaged units are repaired while the group runs. Units that every node lacks hold up no election and no append.
city      The remote site is away while the city purges, and catches up. The city is lost: takeover, salvage, rejoin. Then it is lost
          again, and the remote log is damaged, too.
hole      A follower needs a block that is lost on every node. It copies the rest, and the leader goes on behind that.
behind    Of two survivors, one has missed all that the other has purged.
full      The disks are smaller than what is appended, and then somebody fills them. It needs a namespace for small file systems.
"""

import ctypes
import json
import os
import random
import shutil
import sys
from functools import partial

import pytest
from kit import LOCAL, Refused, cases, eventually, flip_bit, run_tercet, sizes_and_times, stop, tercet_says, wait_for, wait_for_each
from kit.cluster import CITY, LONG_RTT_MS, Cluster
from kit.damage import flip_in_log
from kit.disks import fill, mount
from kit.refusals import reason_of, unless_refused
from kit.salvage import by_key, salvage
from kit.surroundings import INSIDE, enter_namespace, skip_part
from kit.takeover import accept, plan_of, take_over

# More than a node catches up with from the log.
MANY_UNITS = 10
DISK_MIB = 128


class Bank(Cluster):
    """A cluster with a journal `j` whose receipts are remembered."""

    def __init__(self, dir, **how):
        self.receipts = {}
        # Long round trips make long time-outs, so that a busy machine keeps its leader.
        super().__init__(dir, rtt_ms=LONG_RTT_MS, **how)

    def send(self, keys, payload_bytes=8_000):
        """Appends with a payload that depends on the first key, and is about twice as long as it is compressed."""
        payload = random.Random(keys[0]).randbytes(payload_bytes // 2).hex().encode()
        return self.leader().client.append("j", keys, payload=payload)

    def append(self, keys, **how):
        for receipt in eventually(lambda: self.send(keys, **how)):
            self.receipts[receipt.key] = (receipt.seq, receipt.chain_hash)

    def add_units(self, name, count, requests=4, entries=10):
        for unit in range(count):
            for request in range(requests):
                self.append([f"{name}-{unit}-{request}-{n}" for n in range(entries)])
            # Asked first, because the nodes may append records of their own behind the cut.
            cut = self.leader().group().last_index + 1
            wait_for("a cut", lambda: self.leader().command("archive", "cut")[0])
        wait_for_each(self.running(), "archives", lambda node: bool(units(node)) and span(units(node)[-1])[1] >= cut)

    def agree(self):
        """Every running node holds exactly the entries whose receipts are remembered."""
        wait_for_each(self.running(), "holds every entry", lambda node: history(node) == self.receipts, pause=0.5)


def span(unit):
    return tuple(map(int, unit.stem.split("-")))


def units(node):
    return sorted((node.dir / "archive" / "0").glob("*.unit"), key=span)


def history(node):
    """What this node itself holds, or None while it cannot say."""
    read = lambda: {one.entry.key: (one.seq, one.chain_hash) for one in node.client.read_appended("j", consistency=LOCAL)}
    return unless_refused(read, never=("INTERNAL", "ENTRY_NOT_FOUND"))


def start(*nodes, arguments=()):
    for node in nodes:
        node.start(*arguments)
    for node in nodes:
        node.assert_starts()


def compressed(cluster):
    """Compression replaces a file, and would take damage with it."""
    largest = lambda: max(unit.stat().st_size for node in cluster.running() for unit in units(node))
    wait_for("the units are compressed", lambda: largest() < 250_000)


def repaired(node, unit):
    wait_for(f"{node.name} repairs {unit.name}", lambda: f"{unit.name} is repaired" in node.said())


def verified(*nodes):
    """Their directories pass the offline check."""
    for node in nodes:
        run_tercet("archive", "verify", node.dir)


def rot(dir):
    with Bank(dir) as cluster:
        eventually(lambda: cluster["a1"].client.create_journal("j"))
        cluster.add_units("old", 6)
        cluster.append(["recent"], payload_bytes=2)
        cluster.agree()
        compressed(cluster)

        a1, a2, b1, b2, c1 = cluster
        harmed = {a1: units(a1)[1], a2: units(a2)[1], b1: units(b1)[-1], c1: units(c1)[0]}
        flip_bit(harmed[a1])
        os.truncate(harmed[a2], 1_000)
        harmed[b1].unlink()
        shutil.copyfile(units(c1)[2], harmed[c1])
        for node, unit in harmed.items():
            repaired(node, unit)
            assert "quarantined" not in node.said(), node.said()
        cluster.agree()

        # After a kill the start replays a unit that is gone, and a segment has rotted.
        b2.kill()
        unit = units(b2)[2]
        unit.unlink()
        flip_in_log(b2.dir, "recent")
        start(b2)
        repaired(b2, unit)
        cluster.agree()

        stop(*cluster)
        verified(*cluster)
        kept = dir / "kept"
        shutil.copytree(c1.dir / "archive" / "0", kept)
        lost = [unit.name for unit in units(c1)]
        for node in cluster:
            for unit in units(node):
                unit.unlink()
        assert f"DAMAGED: archive/0/{lost[0]} is missing" in tercet_says("inspect", a1.dir, "--summary")
        # Each leader searches the followers' logs where the units are missing. The last of them has not voted for it.
        start(a1, a2, b1, b2)
        cluster.append(["without units"])
        start(c1)
        for name in ("b1", "a1"):
            cluster.transfer(name)
            cluster.append([f"led by {name}"])
        for node in cluster:
            wait_for(f"{node.name} follows", lambda node=node: node.group().applied_index >= a1.group().last_index)
            assert any("archive/0/" in warning for warning in node.status().warnings), node.status().warnings
        first = [f"old-0-0-{n}" for n in range(10)]
        wait_for("a read is refused", lambda: reason_of(lambda: a1.client.read("j")) == "RECOVERING")
        wait_for("a retry has no outcome", lambda: reason_of(lambda: cluster.send(first)) == "OUTCOME_UNKNOWN")
        wait_for("the loss is reported", lambda: "is not repaired yet" in a1.said())
        wait_for("what is lost everywhere becomes a hole", lambda: all([unit.name for unit in units(node)] == lost for node in cluster))

        for name in lost:
            shutil.copy(kept / name, dir / name)
            (dir / name).rename(c1.dir / "archive" / "0" / name)
        cluster.agree()
        assert {one.key: (one.seq, one.chain_hash) for one in eventually(lambda: cluster.send(first))}.items() <= cluster.receipts.items()
        cluster.whole()
        stop(*cluster)
        verified(*cluster)


def hole(dir):
    with Bank(dir) as cluster:
        late = cluster["b2"]
        eventually(lambda: cluster["a1"].client.create_journal("j"))
        cluster.add_units("first", 1)
        stop(late)
        cluster.add_units("missed", 3)
        compressed(cluster)
        for node in cluster.running():
            flip_bit(units(node)[2])
        wait_for_each(cluster.running(), "finds it", lambda node: "is not repaired yet" in node.said())
        leader = cluster.leader()
        term = leader.group().term
        start(late)
        cluster.append(["behind the hole"])
        wait_for("b2 follows", lambda: late.group().applied_index >= leader.group().last_index)
        assert late.group().entries == leader.group().entries and leader.group().term == term
        assert "copy_installed" in late.said() and history(late) is None, late.said()


def salvaged(cluster, dir, lost):
    """Lists what only the city holds, from disks that lack units, and books it."""
    remote, position = cluster["c1"], dir / "position.json"
    position.write_text(remote.says("certificate", "show", "--json"))
    remote.says("certificate", "verify", str(position))
    old = [cluster[name].dir for name in CITY]
    for name, at in zip(CITY, (0, 3, -1, -2), strict=True):
        units(cluster[name])[at].unlink()
    before = [sizes_and_times(each) for each in old]
    done, written, said = salvage(remote, old, position)
    assert done and "is missing" in said and "LOST" not in said, said
    assert before == [sizes_and_times(each) for each in old], "the old directories have changed"
    listed = {key: one for (_, key), one in by_key(written).items()}
    assert {key: one["seq"] for key, one in listed.items()} == {key: seq for key, (seq, _) in lost.items()}, said
    assert all(one["now"] == "new" and one["evidence"] in ("acknowledged", "possible") for one in listed.values()), said
    done, _, said = salvage(remote, old[:1], position)
    assert done and "LOST: entries 0 to" in said, said
    said = remote.refuses("salvage", *map(str, old), "--book")
    assert " 0 to decide" in said, said
    now = history(remote)
    assert now.keys() == cluster.receipts.keys() | lost.keys() and cluster.receipts.items() <= now.items()
    cluster.receipts = now


def city(dir):
    with Bank(dir) as cluster:
        remote, others = cluster["c1"], [cluster[name] for name in CITY]
        eventually(lambda: cluster["a1"].client.create_journal("j"))
        cluster.add_units("first", 1)
        stop(remote)
        first_segment = min((others[0].dir / "log").glob("*.seg"))
        cluster.add_units("away", MANY_UNITS, entries=60)
        wait_for("the city has dropped what the remote site lacks", lambda: not first_segment.exists())
        start(remote)
        cluster.append(["caught up"])
        cluster.agree()

        # Class city goes on without the remote site, in units and after them.
        remote.kill()
        carried = dict(cluster.receipts)
        cluster.add_units("lost", 2)
        cluster.append(["lost-last"])
        cluster.kill(*others)
        lost = {key: receipt for key, receipt in cluster.receipts.items() if key not in carried}
        cluster.receipts = dict(carried)
        start(remote)
        take_over(remote)
        cluster.agree()
        cluster.append([f"first-0-0-{n}" for n in range(10)])
        assert cluster.receipts == carried, "a key of the first day gets its first receipt"
        salvaged(cluster, dir, lost)

        cluster.add_units("alone", 1)
        for node in others:
            assert "--reuse" in tercet_says("rejoin", "--data-dir", node.dir, "--endpoint", remote.endpoint)
            reuse = ["--reuse", f"{node.dir}.epoch-1"] if node.zone == "a" else []
            start(node, arguments=["--join", *reuse])
        cluster.agree()
        wait_for("the city votes again", lambda: remote.command("failback")[0])
        cluster.add_units("back", 1)
        cluster.agree()
        assert len({tuple(unit.name for unit in units(node)) for node in cluster}) == 1, "all nodes cut alike"
        cluster.whole()

        cluster.append(["kept"], payload_bytes=2)
        carried = dict(cluster.receipts)
        for key in ("rotten", "behind it"):
            cluster.append([key], payload_bytes=2)
        cluster.agree()
        cluster.kill(*cluster)
        flip_in_log(remote.dir, "rotten")
        start(remote)
        accept(remote, plan_of(remote)["groups"][0]["intact_index"])
        stop(remote)
        start(remote)
        wait_for("the takeover is resumed", lambda: remote.command("takeover", "--resume")[0])
        cluster.receipts = carried
        cluster.add_units("shortened", 1)
        cluster.agree()
        stop(remote)
        verified(remote)
        said = tercet_says("inspect", next(remote.dir.glob("given-up-*")), "--summary", "--json")
        archives = [one for one in map(json.loads, said.splitlines()) if one["type"] == "archive"]
        assert [one["faults"] for one in archives] == [[]], said


def behind(dir):
    with Bank(dir) as cluster:
        late, remote = cluster["b2"], cluster["c1"]
        eventually(lambda: cluster["a1"].client.create_journal("j"))
        cluster.append(["first"])
        cluster.agree()
        stop(late)
        cluster.add_units("missed", MANY_UNITS, requests=1)
        cluster.agree()
        cluster.kill("a1", "a2", "b1")
        start(late)
        wait_for("both would survive", lambda: "c1 holds more than b2" in late.command("takeover", "--plan")[1])
        take_over(late)
        cluster.add_units("after", 1, requests=1)
        cluster.agree()
        assert [unit.name for unit in units(late)] == [unit.name for unit in units(remote)]


def full(dir):
    cluster = Bank(dir, start=False, tail="[limits]\ndisk_reserve_bytes = 16777216")
    disks = [dir / f"disk-{node.name}" for node in cluster]
    for node, disk in zip(cluster, disks, strict=True):
        mount(disk, DISK_MIB)
        node.dir = disk / "data"

    def append(name):
        """A MiB that compresses well. False: it is refused for want of room."""
        try:
            keys = [f"{name}-{n}" for n in range(32)]
            receipts = cluster.leader().client.append("j", keys, payload=bytes(32 << 10))
        except Refused as refused:
            assert refused.reason != "INTERNAL" and len(cluster.running()) == len(disks), refused
            return False
        cluster.receipts |= {one.key: (one.seq, one.chain_hash) for one in receipts}
        return True

    def is_refusing(node, disk):
        """A unit that was under way frees its part of the log, so the disk is filled again."""
        fill(disk)
        return any("DISK_FULL" in warning for warning in node.status().warnings)

    with cluster:
        cluster.start()
        eventually(lambda: cluster["a1"].client.create_journal("j"))
        for mib in range(DISK_MIB):
            wait_for(f"there is room for MiB {mib}", lambda mib=mib: append(mib))

        # The cut makes a unit due on disks that have no byte for it.
        cluster.append(["before"])
        for disk in disks:
            fill(disk)
        cluster.leader().command("archive", "cut")
        for node, disk in zip(cluster, disks, strict=True):
            wait_for(f"{node.name} refuses appends", partial(is_refusing, node, disk))
        cluster["a2"].kill()
        start(cluster["a2"])
        assert len(cluster.running()) == len(disks)

        for disk in disks:
            (disk / "filling").unlink()
        wait_for("appends are taken again", lambda: append("room"))
        cluster.add_units("after", 1, requests=1)
        cluster.agree()
        stop(*cluster)
        verified(*cluster)
        assert not [path for disk in disks for path in disk.rglob("*.tmp")]
    for disk in disks:
        ctypes.CDLL(None).umount(bytes(disk))


@pytest.mark.long
@cases("rot", "hole", "city", "behind", "full")
def trial(dir):
    stories = {story.__name__: story for story in (rot, hole, city, behind, full)}
    chosen = sys.argv[1:] or list(stories)
    if "full" in chosen and INSIDE not in os.environ:
        skip_part("full: no namespace for small file systems here")
        chosen.remove("full")
    for name in chosen:
        stories[name](dir / name)
        shutil.rmtree(dir / name)
    return ", ".join(chosen)


def setup_module():
    enter_namespace()
