"""Leadership goes to another zone and back under load: no client gets an error, and appends go on at once. A dry run changes
nothing. A target that stops while it is to take over costs no more than any other loss.
"""

import contextlib
import json
import time

import pytest
from kit import Cluster, Load, Refused, run_tercet, wait_for

# Promised for a move; the machine may be busy.
GAP_MAX = 0.5
# A loss takes 0.5 s; the machine may be busy.
GAP_AT_LOSS_MAX = 2.0


def tercet(cluster, *arguments):
    """Runs a verb through the remote node, which never leads here. Its exit code and its JSON."""
    done = run_tercet(*arguments, "--json", "--endpoint", cluster["c1"].endpoint, code=None, timeout=60)
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


def all_led_from(cluster, zone):
    return all(cluster.leader(group).zone == zone for group in range(cluster.groups))


@pytest.mark.quiet
@pytest.mark.long
def trial(dir, clients=64, rounds=3):
    with Cluster(dir, groups=2) as cluster:
        remote = cluster["c1"].client
        for journal, durability_class in [("j", 1), ("k", 2)]:
            remote.create_journal(journal, durability_class=durability_class)
        loads = [Load(cluster, journal, clients=clients // 2) for journal in "jk"]
        wait_for("load", lambda: all(load.acknowledged > 300 for load in loads))
        terms = [cluster.leader(group).group(group).term for group in range(2)]
        code, said = tercet(cluster, "switchover", "--to", "b", "--dry-run")
        assert code == 0 and all(check["ok"] for check in said["checks"]), said
        assert terms == [cluster.leader(group).group(group).term for group in range(2)]
        assert not cluster["c1"].status().HasField("leader_preference")

        began = time.monotonic()
        for _ in range(rounds):
            code, said = tercet(cluster, "switchover", "--to", "b")
            assert code == 0 and [group["leader"][0] for group in said["groups"]] == ["b", "b"], said
            assert cluster.leader().status().leader_preference.first == "b"
            code, said = tercet(cluster, "switchover", "--to", "a")
            assert code == 0 and all_led_from(cluster, "a"), said
        assert not cluster.leader().status().HasField("leader_preference"), "the topology's own order holds again"
        code, said = tercet(cluster, "evacuate", "a")
        assert code == 0 and said["may_be_stopped"] and all_led_from(cluster, "b"), said
        for load in loads:
            at = load.acknowledged
            wait_for("appends go on", lambda: load.acknowledged > at + 100)
        gap = max(load.longest_gap(began) for load in loads)
        errors = [load.errors for load in loads]
        assert errors == [{}, {}] and gap < GAP_MAX, f"gap {gap * 1000:.0f} ms, errors {errors}"

        # b1 stops while it is to take over from a1, which then leads no more: the others elect somebody.
        code, said = tercet(cluster, "switchover", "--to", "a")
        assert code == 0, said
        leader, target = cluster.leader(), cluster["b1"]
        term = leader.group().term
        began = time.monotonic()
        target.pause()
        with contextlib.suppress(Refused):
            leader.client.admin("TransferLeader", to="b1")
        target.kill()
        assert cluster.leader().group().term > term, "leadership was given away"
        # Refused until the leader of the other group has noticed the loss.
        said = wait_for("zone b leads", lambda: (done := tercet(cluster, "switchover", "--to", "b"))[0] == 0 and done[1])
        assert [group["leader"] for group in said["groups"]] == ["b2", "b2"], said
        for load in loads:
            at = load.acknowledged
            wait_for("appends go on after the loss", lambda: load.acknowledged > at + 100)
        loss_gap = max(load.longest_gap(began) for load in loads)
        assert loss_gap < GAP_AT_LOSS_MAX, f"gap {loss_gap * 1000:.0f} ms"
        for load in loads:
            load.stop()
            entries = remote.read_appended(load.journal)
            assert len({entry.entry.key for entry in entries}) == len(entries) >= load.acknowledged
        return f"longest gap {gap * 1000:.0f} ms in {2 * rounds + 1} moves under {clients} clients, {loss_gap * 1000:.0f} ms with the target killed"
