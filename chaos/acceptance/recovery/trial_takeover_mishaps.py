"""What else may go wrong around a takeover: a copy of the remote node takes over in a laboratory, the remote disk is full, and a part of the
city comes back while the remote node is down.

The remote node's directory is a small file system of its own; where none can be made, its disk does not get full.
"""

import os
import re
import shutil

import pytest
from kit import CITY, INSIDE, NEAR_RTT_MS, SETUP_SEQS, Cluster, enter_namespace, free_port, reason_of, skip_part, wait_for
from kit.disks import fill, mount, wait_until_noticed
from kit.takeover import take_over


def laboratory(cluster, dir):
    """A copy of c1 takes over where it reaches nobody, and then meets the cluster."""
    remote = cluster["c1"]
    remote.stop()
    shutil.copytree(remote.dir, dir / "copy")
    remote.start()
    cluster.whole()
    copy = cluster.twin(remote, dir / "copy")
    connected = copy.topology.read_text()
    own = f'peer = "127.0.0.1:{copy.peer}"'
    cut_off = re.sub(r'peer = "127.0.0.1:\d+"', lambda found: found[0] if found[0] == own else f'peer = "127.0.0.1:{free_port()}"', connected)
    copy.topology.write_text(cut_off)
    copy.start()
    cluster.extra.append(copy.process)
    wait_for("the copy answers", copy.status)
    take_over(copy)
    copy.client.append("j", ["laboratory"], timeout=20)
    copy.stop()

    copy.topology.write_text(connected)
    copy.start()
    cluster.extra.append(copy.process)
    noticed = "a copy of a node has taken over elsewhere"
    wait_for("a node has heard of the copy's takeover", lambda: any(noticed in node.said() for node in cluster) or None)
    for node in cluster:
        assert (node.status().epoch, node.status().standing) == (1, "member"), node.status()
    cluster.leader().client.append("j", ["not fenced"])
    copy.kill()


def full_disk(cluster, disk):
    remote = cluster["c1"]
    if disk:
        fill(disk)
    cluster.kill(*CITY)
    take_over(remote)
    if disk:
        wait_until_noticed([remote])
        wait_for("appends are refused", lambda: reason_of(lambda: remote.client.append("j", ["full"])) == "DISK_FULL")
        (disk / "filling").unlink()
    wait_for("appends are taken", lambda: reason_of(lambda: remote.client.append("j", ["alone"])) is None)


def majority_without_the_remote(cluster):
    """Nobody can tell three old nodes of the takeover: they go on. The remote node does, as soon as it is back."""
    remote, back = cluster["c1"], CITY[:3]
    remote.stop()
    cluster.revive(*back)
    wait_for("the old majority goes on", lambda: reason_of(lambda: cluster["a1"].client.append("j", ["old majority"])) is None)
    remote.start()
    cluster["b2"].start()
    for name in CITY:
        fenced = lambda node=cluster[name]: (status := node.status()) and status.standing == "fenced"
        wait_for(f"{name} is fenced", fenced, patience=30)
    wait_for("the remote node leads", lambda: reason_of(lambda: remote.client.append("j", ["alone again"])) is None)
    keys = [entry.entry.key for entry in remote.client.read_appended("j")]
    assert keys == ["both", "not fenced", "alone", "alone again"], keys


@pytest.mark.long
def trial(dir):
    disk = dir / "disk-c1" if INSIDE in os.environ else None
    with Cluster(dir / "cluster", rtt_ms=NEAR_RTT_MS, start=False) as cluster:
        if disk:
            mount(disk)
            cluster["c1"].dir = disk / "data"
        cluster.start()
        cluster.leader().client.create_journal("j")
        cluster.leader().client.append("j", ["both"])
        wait_for("c1 has it", lambda: (g := cluster["c1"].group()) and g.entries == SETUP_SEQS + 1)
        laboratory(cluster, dir)
        full_disk(cluster, disk)
        majority_without_the_remote(cluster)
        if not disk:
            skip_part("its full disk: no namespace for small file systems here")
        return "a copy fenced nobody; taken over" + (" on a full disk" if disk else "")


def setup_module():
    enter_namespace()
