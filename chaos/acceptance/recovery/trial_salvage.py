"""What only the lost city's disks hold is found, and booked once: `tercet salvage` over four old directories after a takeover.

The remote node is cut off, the city goes on, and is killed under load. Every receipt that a client holds is in the new history or in the
list, and nothing that the list calls `not_acknowledged` was ever acknowledged.
"""

import json
import shutil
from collections import Counter

import pytest
from kit import CITY, GEO, NEAR_RTT_MS, REMOTE_LINES, Cluster, eventually, expect_refusal, sizes_and_times, wait_for
from kit.salvage import by_key, salvage
from kit.takeover import ADAPTIVE, Writers, take_over

JOURNALS = ["j", "in-another-group"]


def lose_the_city(cluster):
    """What the clients were promised, by journal, and the leader of `j`. At the end one entry is on the leader's disk only."""
    for journal in JOURNALS:
        cluster["a1"].client.create_journal(journal)
    writers = {journal: Writers(cluster, journal, clients=4) for journal in JOURNALS}
    held = lambda: min(len(of.city) for of in writers.values())
    wait_for("some receipts", lambda: held() > 50 and all(len(of.geo) > 10 for of in writers.values()))
    cluster.cut_lines(True)
    before = held()
    wait_for("receipts without the remote site", lambda: held() > before + 150)
    # A leader has a few proposals in flight. If its clients had filled them, it would keep the last entry in memory.
    writers["j"].stop()
    client = cluster["a1"].client
    group = client.ask("GetJournal", name="j").group
    leader = cluster.leader(group)
    degraded = leader.client.append("j", ["degraded"], durability_class=GEO)[0]
    assert degraded.attestation.degraded, degraded
    while not is_left_on_one_disk(cluster, leader, group):
        eventually(lambda: leader.client.append("j", ["meanwhile"], timeout=5))
        # The pause may have caused an election, and a follower writes nothing by itself.
        leader = cluster.leader(group)
    cluster.kill(*CITY)
    for of in writers.values():
        of.stop()
    promised = {journal: {**of.city, **of.geo} for journal, of in writers.items()}
    promised["j"]["degraded"] = (degraded.seq, degraded.chain_hash)
    return promised, leader


def is_left_on_one_disk(cluster, leader, group):
    """Appends an entry that nobody but the leader gets. False: it had noticed already that it is alone, and did not write it."""
    others = [cluster[name] for name in CITY if name != leader.name]
    cluster.pause(*others)
    before = leader.group(group).flushed_index
    expect_refusal(lambda: leader.client.append("j", ["on one disk"], timeout=2))
    if leader.group(group).flushed_index > before:
        return True
    cluster.resume(*others)
    return False


def count_missing(listed, promised, there):
    """Each receipt is in the new history as it was, or in the list with its number."""
    missing = 0
    for journal, receipts in promised.items():
        for key, (seq, chain_hash) in receipts.items():
            if there[journal].get(key) == (seq, chain_hash):
                continue
            missing += 1
            found = listed.get((journal, key))
            assert found and found["seq"] == seq and found["evidence"] in ("acknowledged", "possible"), (key, seq, found)
    return missing


def refused_directories(dir, remote, position):
    """Each is named, with what is wrong; one that cannot be read is only left out."""
    ended, _, said = salvage(remote, [remote.dir], position)
    assert not ended and str(remote.dir) in said and "another process is using it" in said, said
    later = dir / "later"
    shutil.copytree(remote.dir, later)
    ended, _, said = salvage(remote, [later], position)
    assert not ended and str(later) in said and "epoch 2" in said, said


@pytest.mark.covers("salvage")
def trial(dir):
    with Cluster(dir / "city", groups=2, tail=ADAPTIVE, lines=REMOTE_LINES, rtt_ms=NEAR_RTT_MS) as cluster:
        (promised, leader), remote = lose_the_city(cluster), cluster["c1"]
        take_over(remote)
        old, position = [cluster[name].dir for name in CITY], dir / "position.json"
        position.write_text(remote.says("certificate", "show", "--json"))
        history = lambda: {
            journal: {one.entry.key: (one.seq, one.chain_hash) for one in remote.client.read(journal)} for journal in JOURNALS
        }
        there = history()
        lost = [key for key in promised["j"] if key not in there["j"]]
        assert len(lost) > 100, "the city has acknowledged nothing by itself"
        # Clients go on: one sends an entry again, one takes an old key for something else.
        again, other = lost[:2]
        remote.client.append("j", [again], timeout=20)
        remote.client.append("j", [other], amount=101, timeout=20)

        before = [sizes_and_times(each) for each in old]
        ended, written, said = salvage(remote, old, position)
        assert ended, said
        assert before == [sizes_and_times(each) for each in old], "the old directories have changed"
        listed = by_key(written)
        missing = count_missing(listed, promised, there)
        assert listed["j", "on one disk"]["evidence"] == "not_acknowledged", listed["j", "on one disk"]
        assert (listed["j", again]["now"], listed["j", other]["now"]) == ("present", "conflict"), said
        assert listed["j", "degraded"]["class"] == "geo"
        evidence = Counter(one["evidence"] for one in listed.values())
        assert evidence["acknowledged"] > 0, evidence

        # With fewer disks, less is certain; nothing that was promised becomes impossible.
        damaged = dir / "damaged"
        shutil.copytree(cluster["b2"].dir, damaged)
        (damaged / "NODE").unlink()
        ended, written_of_fewer, said = salvage(remote, [leader.dir, cluster["b1"].dir, damaged], position)
        assert ended and str(damaged) in said and "NOT READ" in said, said
        fewer = by_key(written_of_fewer)
        assert fewer["j", "on one disk"]["evidence"] == "possible", "two disks were not read"
        for (journal, key), known in [*listed.items(), *fewer.items()]:
            denied = known["evidence"] == "not_acknowledged" and key in promised[journal]
            assert not denied, f"{key} was acknowledged: {known}"
        refused_directories(dir, remote, position)

        file, receipts = dir / "salvaged.ndjson", dir / "receipts.ndjson"
        file.write_text(written)
        assert "`tercet salvage DIR --book`" in remote.refuses("append", "--file", str(file), "--journal", "j")
        heads = []
        for _ in range(2):
            said = remote.refuses("salvage", *map(str, old), "--book")
            heads.append(history())
        assert heads[0] == heads[1] and " 0 booked now" in said and " 1 to decide" in said, said
        remote.says("salvage", *map(str, old), "--receipts", str(receipts))
        for journal, of_journal in promised.items():
            assert of_journal.keys() <= heads[0][journal].keys(), "a receipt's entry is still missing"
        replaced = {(one["journal"], one["key"]): one for one in map(json.loads, receipts.read_text().splitlines())}
        for (journal, key), known in listed.items():
            if known["now"] in ("new", "present") and known["seq"] and known["evidence"] != "not_acknowledged":
                one = replaced[journal, key]
                assert (one["old"]["seq"], one["new"]["seq"]) == (known["seq"], heads[0][journal][key][0]), one
        return f"{missing} receipts of the city were found on its disks ({dict(evidence)}), and booked once"
