"""Mistakes with whole data directories: the old one of a replaced node, volumes that are not mounted, a deleted LOCK, a changed owner.

Was: a node that had been replaced voted from its old directory, and entries that its successor had acknowledged were lost; three nodes on
empty mount points formed a second cluster beside the old one; with LOCK deleted a second process wrote into the live log; `chown root log/`
ended all five nodes at once.
"""

import os
from pathlib import Path

import pytest
from kit import EXIT_STOPPED, TERCET, Cluster, first_answer, refusal_of, skip_part, wait_for, wait_for_each

NOBODY = 65534


def keys(node):
    return [entry.entry.key for entry in node.client.read_appended("j")]


def acknowledged(cluster, names, prefix, count=5):
    """Appends through whoever answers; gives the keys."""
    sent = [f"{prefix}-{n}" for n in range(count)]

    def append(key):
        return first_answer((cluster[name] for name in names), lambda client: client.append("j", [key], timeout=8.0))

    for key in sent:
        wait_for(f"{key} is acknowledged", lambda key=key: append(key))
    return sent


def replaced(cluster):
    """b1 is replaced, then started from its old directory beside two nodes that missed the newest entries."""
    b1, others = cluster["b1"], [cluster[name] for name in ("a1", "a2")]
    b1.kill()
    old, new = b1.dir.with_name("b1-old"), b1.dir
    b1.dir.rename(old)
    wait_for("b1 is replaced", lambda: cluster.leader().command("member", "replace", "b1")[0] or None)
    b1.start()
    wait_for("b1 votes again", lambda: cluster.leader().command("member", "promote", "b1")[0] or None)
    cluster.whole()
    cluster.kill("b2", "c1")
    sent = acknowledged(cluster, ["a1", "a2", "b1"], "successor")
    cluster.kill(b1, *others)
    b1.dir = old
    cluster.revive("b2", "c1", "b1")
    assert b1.wait_exit() == EXIT_STOPPED, b1.said()[-600:]
    assert "data directory was replaced" in b1.said(), b1.said()[-600:]
    b1.dir = new
    cluster.revive(b1, *others)
    cluster.whole()
    assert set(sent) <= set(keys(cluster.leader())), "what the successor had acknowledged is there"


def unmounted(cluster):
    """Three nodes start on empty directories, the two others later: nothing new is formed, and the volumes are good when they are back."""
    before = keys(cluster.leader())
    cluster.kill(*cluster)
    away = [cluster[name] for name in ("a1", "a2", "b1")]
    for node in away:
        node.dir.rename(node.dir.with_name(f"{node.name}-volume"))
        node.start()
    wait_for_each(away, "waits", lambda node: (s := node.status()) and any("log is empty" in w for w in s.warnings))
    cluster.revive("b2", "c1")
    for node in away:
        assert node.wait_exit() == EXIT_STOPPED, node.said()[-600:]
        assert "is empty, but the cluster knows node" in node.said(), node.said()[-600:]
        node.dir.rename(node.dir.with_name(f"{node.name}-under-the-mount"))
        node.dir.with_name(f"{node.name}-volume").rename(node.dir)
        node.start()
    cluster.whole()
    assert keys(cluster.leader()) == before


def lock_deleted(cluster):
    b1 = cluster["b1"]
    (b1.dir / "LOCK").unlink()
    twin = cluster.twin(b1, b1.dir)
    twin.start()
    assert twin.wait_exit() == 1, twin.said()
    assert "another process is using it" in twin.said(), twin.said()


def owner_changed(dir):
    """`log/` belongs to somebody else for a while: appends are refused when the segment ends, and taken again afterwards."""
    as_nobody = Path(dir) / "as-nobody"
    as_nobody.write_text(f'#!/bin/sh\nexec setpriv --reuid={NOBODY} --clear-groups "{TERCET}" "$@"\n')
    as_nobody.chmod(0o755)
    Path(dir).chmod(0o755)
    with Cluster(Path(dir) / "owned", start=False) as cluster:
        for node in cluster:
            node.dir.mkdir(mode=0o700)
            os.chown(node.dir, NOBODY, NOBODY)
        cluster.start(program=as_nobody)
        leader = cluster.leader()
        leader.client.create_journal("j")
        count = 0

        def refused():
            nonlocal count
            count += 1
            refusal = refusal_of(lambda: cluster.leader().client.append("j", [f"{count}-{n}" for n in range(60)], payload=b"x" * 60_000, timeout=60))
            return refusal if refusal and refusal.reason == "DISK_FULL" else None

        for node in cluster:
            os.chown(node.dir / "log", 0, 0)
        refusal = wait_for("appends are refused", refused)
        assert "Permission denied" in refusal.details, refusal
        assert all(node.is_running() for node in cluster)
        for node in cluster:
            os.chown(node.dir / "log", NOBODY, NOBODY)
        wait_for("appends are taken again", lambda: refused() is None)
        cluster.whole()


@pytest.mark.long
def trial(dir):
    with Cluster(dir) as cluster:
        cluster.leader().client.create_journal("j")
        acknowledged(cluster, ["a1"], "first")
        lock_deleted(cluster)
        replaced(cluster)
        unmounted(cluster)
    if os.getuid() == 0:
        owner_changed(dir)
    else:
        skip_part("the changed owner: that needs root")
