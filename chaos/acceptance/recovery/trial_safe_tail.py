"""A reader of class geo is shown nothing that a takeover gives up, and follows one history through the takeover and the failback.

The remote site is cut off, and the city acknowledges entries of class city and degraded ones. The leader changes, and then the city is lost.
"""

import json
import subprocess
from functools import partial

import pytest
from kit import CITY, GEO, REMOTE_LINES, SETUP_SEQS, Cluster, eventually, expect_refusal, is_setup, wait_for
from kit.takeover import ADAPTIVE, rejoin, take_over
from kit.verbs import command, tercet
from kit.verbs import keys as all_keys

JOURNALS = {"city": 0, "geo": GEO}
# The last seq that every site holds when the lines are cut.
SAFE = SETUP_SEQS + 2


def keys(text):
    return [key for key in all_keys(text) if not is_setup(key)]


class Tail:
    """`tercet tail`, with its output in files."""

    def __init__(self, cluster, name, *arguments):
        self.name, self.out, self.err = name, cluster.dir / f"{name}.out", cluster.dir / f"{name}.err"
        with self.out.open("w") as out, self.err.open("w") as err:
            self.process = subprocess.Popen(command(cluster, "tail", "--timeout", "10m", *arguments), stdout=out, stderr=err)
        cluster.extra.append(self.process)

    def keys(self):
        return keys(self.out.read_text())

    def shows(self, wanted):
        wait_for(f"{self.name} shows {wanted}", lambda: len(self.keys()) >= len(wanted) or self.process.poll() is not None)
        assert self.keys() == wanted, (self.name, self.keys(), self.err.read_text())

    def says(self, text):
        wait_for(f"{self.name} says {text!r}", lambda: text in self.err.read_text())


def append(node, *added):
    return [eventually(lambda journal=journal: node.client.append(journal, added))[0] for journal in JOURNALS]


def begin(cluster):
    for journal, durability_class in JOURNALS.items():
        eventually(lambda journal=journal, durability_class=durability_class: cluster["a1"].client.create_journal(journal, durability_class))
    append(cluster["a1"], "s1", "s2")
    assert keys(tercet(cluster, "read", "--journal", "city", "--class", "city").stdout) == ["s1", "s2"]


def on_the_wire(node):
    """The first message comes although there is no entry for it."""
    client = node.client
    call = client.stub("Ledger", "Tail")(client.type("TailRequest")(journal="city", durability_class=GEO), timeout=30)
    first = next(call)
    call.cancel()
    assert (len(first.entries), first.head_seq, first.durability_class) == (0, SAFE, GEO), first
    messages = client.ask("Read", journal="city", durability_class=GEO)
    assert [(len(one.entries), one.head_seq, one.durability_class) for one in messages] == [(0, SAFE, GEO), (SAFE, SAFE, GEO)], messages
    for how, reason in [({"durability_class": GEO, "to_seq": SAFE + 1}, "PLACEMENT_UNREACHABLE"), ({"durability_class": 7}, "CLASS_INVALID")]:
        expect_refusal(partial(client.read, "city", **how), reason)


def export(cluster):
    done = tercet(cluster, "export", "--journal", "city", "--class", "geo", "--out", cluster.dir / "lake", "--json")
    return json.loads(done.stdout)["last_seq"], done.stderr


@pytest.mark.long
def trial(dir):
    with Cluster(dir, groups=2, tail=ADAPTIVE, lines=REMOTE_LINES) as cluster:
        remote, held = cluster["c1"], ["s1", "s2"]
        begin(cluster)
        safe = [Tail(cluster, journal, "--journal", journal, "--from", 1, "--class", "geo") for journal in JOURNALS]
        ordinary = Tail(cluster, "ordinary", "--journal", "city", "--from", 1)
        for tail in safe:
            tail.shows(held)

        cluster.cut_lines(True)
        _, degraded = append(cluster["a1"], "lost1", "lost2")
        assert degraded.attestation.degraded, degraded
        ordinary.shows([*held, "lost1", "lost2"])
        from_now = Tail(cluster, "from-now", "--journal", "city", "--class", "geo")
        for tail in [*safe, from_now]:
            tail.says(f"seqs {SAFE + 1} to {SAFE + 2} of")
        for journal in JOURNALS:
            done = tercet(cluster, "read", "--journal", journal, "--class", "geo")
            assert keys(done.stdout) == held and "wait for a site" in done.stderr, done
        done = tercet(cluster, "read", "--journal", "city", "--class", "geo", "--to", SAFE + 1, "--timeout", "8s", code=3)
        assert not done.stdout and f"seq {SAFE + 1} of city waits for a site" in done.stderr, done
        last, said = export(cluster)
        assert last == SAFE and "wait for a site" in said, said
        on_the_wire(cluster["b2"])

        # The tails go on at other nodes, with their class.
        group = cluster["b2"].client.ask("GetJournal", name="city").group
        leader = cluster.leader(group)
        leader.kill()
        eventually(lambda: cluster["b1" if leader.name == "b2" else "b2"].client.append("city", ["lost3"]))
        ordinary.shows([*held, "lost1", "lost2", "lost3"])
        cluster.kill(*CITY)
        take_over(remote)
        alone, _ = append(remote, "alone")
        assert (alone.seq, alone.attestation.alone) == (SAFE + 1, True), alone
        wait_for("the ordinary tail ends", lambda: ordinary.process.poll() is not None)
        ordinary.says("HISTORY_FORKED")
        for journal in JOURNALS:
            assert "alone" not in keys(tercet(cluster, "read", "--journal", journal, "--class", "geo").stdout)
        assert export(cluster)[0] == SAFE
        assert [tail.keys() for tail in [*safe, from_now]] == [held, held, []]

        cluster.cut_lines(False)
        for name in CITY:
            done = rejoin(cluster[name], remote.endpoint)
            assert done.returncode == 0, done
            cluster[name].start("--join")
        wait_for("the failback", lambda: remote.command("failback")[0], patience=180)
        append(remote, "back")
        for tail in safe:
            tail.shows([*held, "alone", "back"])
            tail.says("every site holds")
        from_now.shows(["alone", "back"])
        wait_for("the export goes on without --after-takeover", lambda: export(cluster)[0] == SAFE + 2)
        return "safe tails showed none of 5 lost entries, and went on after the failback"
