"""The lost city comes back: its nodes join again with empty directories, vote again, and lead again, while clients go on.

Was: three of the four nodes, still copying the log and out of contact with the remote node, elected a leader among themselves by the membership of
old, which is the first that the log holds.
"""

import shutil
import subprocess
import time

import pytest
from kit import CITY, NEAR_RTT_MS, REMOTE_LINES, SETUP_SEQS, TERCET, Cluster, Load, wait_for, wait_for_each
from kit.takeover import rejoin, take_over

ENTRIES, PER_REQUEST = 2_000, 50


def copying_nodes_elect_nobody(cluster):
    """They are cut off in the middle of the log; one of them is restarted, too."""
    copying = [cluster[name] for name in CITY[:3]]
    wait_for_each(copying, "has a part of the log", lambda node: (g := node.group()) and g.entries > 200)
    cluster.cut_lines(True)
    copying[0].restart()
    # Ten election time-outs.
    until = time.monotonic() + 4
    while time.monotonic() < until:
        for node in copying:
            group = node.group()
            assert not group or (group.role != "leader" and group.leader_id in (0, cluster["c1"].id)), group
            assert not group or group.entries < ENTRIES, "the copying was to be interrupted"
    cluster.cut_lines(False)
    cluster.shape_lines(rate=None)


def killed_at_each_step(endpoint):
    """`tercet failback` dies at every step that it announces; the next run goes on. Returns the steps."""
    steps = []
    while True:
        failback = subprocess.Popen([str(TERCET), "failback", "--endpoint", endpoint], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        for said in failback.stderr:
            if said not in steps:
                steps.append(said)
                failback.kill()
                break
        said, _ = failback.communicate(timeout=60)
        if failback.returncode >= 0:
            assert failback.returncode == 0 and ("votes again" in said or "nothing is left" in said), said
            return steps


@pytest.mark.covers("rejoin", "failback")
def trial(dir):
    with Cluster(dir / "back", lines=REMOTE_LINES, groups=2, rtt_ms=NEAR_RTT_MS) as cluster:
        remote = cluster["c1"]
        endpoint = remote.endpoint
        cluster.leader().client.create_journal("j")
        cluster.leader().client.create_journal("in-another-group")
        for n in range(0, ENTRIES, PER_REQUEST):
            cluster.leader().client.append("j", [f"before-{n + i}" for i in range(PER_REQUEST)], payload=b"x" * 4_000)
        wait_for("c1 has it", lambda: (g := remote.group()) and g.entries == SETUP_SEQS + ENTRIES)
        refused = rejoin(cluster["a1"], endpoint)
        assert refused.returncode == 1 and "another process is using it" in refused.stderr, refused
        cluster.kill(*CITY)
        take_over(remote)
        load = Load(cluster, "j", clients=2, through="c1")
        for name in CITY[:3]:
            cluster.line["c1", name].rate = 2_000_000
            done = rejoin(cluster[name], endpoint)
            assert done.returncode == 0 and f"{name}.epoch-1" in done.stderr, done
            cluster[name].start("--join")
        copying_nodes_elect_nobody(cluster)

        # Was: it was let vote, and then a restart of either stopped the cluster.
        refused = lambda: "tercet failback" in remote.command("member", "promote", "a1")[1]
        wait_for("a1 has caught up, and cannot vote as the only one beside c1", refused)
        assert "not back yet: b2" in remote.refuses("failback")
        assert rejoin(cluster["b2"], endpoint).returncode == 0
        cluster["b2"].start()
        steps = killed_at_each_step(endpoint)
        assert any("let them" in step for step in steps), steps
        wait_for("the city leads again", lambda: (g := remote.group()) and g.leader in ("a1", "a2"))
        load.stop()
        cluster.whole()
        kept = cluster["a1"].dir.with_name("a1.epoch-1")
        for old, why in [(kept, "has been set aside"), (shutil.copytree(kept, dir / "copy"), "from another directory")]:
            assert why in remote.refuses("rejoin", "--data-dir", str(old))
        receipt = cluster["b1"].client.append("j", ["after"], durability_class=2)[0]
        # Two zones can be a majority and both sites; the third may answer later.
        zones = set(receipt.attestation.zones)
        assert zones & {"a", "b"} and "c" in zones and not receipt.attestation.alone, receipt
        for node in cluster:
            # With TLS, the journal of the audit has entries, too.
            wait_for(f"{node.name} has all", lambda node=node: (g := node.group()) and g.entries >= receipt.seq)
        remote.says("verify", "--journal", "j")
        assert receipt.seq == SETUP_SEQS + ENTRIES + load.acknowledged + 1, (receipt.seq, load.acknowledged)
        assert (cluster["a1"].dir.parent / "a1.epoch-1" / "NODE").exists()
        return f"{load.acknowledged} appends meanwhile, longest pause {load.longest_gap():.2f} s, errors {load.errors}; failback died {len(steps)} times"
