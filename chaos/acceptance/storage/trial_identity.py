"""A data directory that lost a part, was put back to an earlier state, or was copied: the node says so and stays silent.

Was: with `log/` gone and NODE kept a node took part again and voted without what it had acknowledged; one whose directory was put back
stayed behind for ever while its leader believed it had everything; a copy that ran twice voted twice in a term.
"""

import shutil
import time

import pytest
from kit import EXIT_DIRECTORY, EXIT_STOPPED, NODES, Cluster, unless_refused, wait_for


def fresh_words(node, before):
    return node.said()[before:]


def restart_refused(node, code):
    """Starts a node that must end by itself; gives what it says."""
    before = len(node.said())
    node.start()
    ended = node.wait_exit()
    assert ended == code, f"exit code {ended}: {fresh_words(node, before)}"
    return fresh_words(node, before)


def lost_parts(cluster):
    """`log/` is missing, then another node's."""
    b1, c1 = cluster["b1"], cluster["c1"]
    b1.kill()
    kept = b1.dir.with_name("b1-log")
    (b1.dir / "log").rename(kept)
    words = restart_refused(b1, EXIT_DIRECTORY)
    assert "log is missing" in words and "member replace b1" in words, words
    c1.kill()
    shutil.copytree(c1.dir / "log", b1.dir / "log")
    words = restart_refused(b1, EXIT_DIRECTORY)
    assert "another one" in words, words
    shutil.rmtree(b1.dir / "log")
    kept.rename(b1.dir / "log")
    cluster.revive(b1, c1)
    cluster.whole()


def copied(cluster):
    """A copy of b1's directory runs under other addresses while b1 works."""
    b1 = cluster["b1"]
    b1.kill()
    copy = b1.dir.with_name("b1-copy")
    shutil.copytree(b1.dir, copy)
    b1.start()
    cluster.whole()
    twin = cluster.twin(b1, copy)
    try:
        # NODE of the copy counts the same start as b1 does now; a later copy counts a later one.
        for rounds in range(2):
            twin.start()
            assert twin.wait_exit() == EXIT_STOPPED, twin.said()
            assert "copy" in twin.said() and "member replace b1" in twin.said(), twin.said()
        assert b1.is_running(), b1.said()[-400:]
        cluster.leader().client.append("j", [f"copied-{n}" for n in range(5)])
    finally:
        if twin.is_running():
            twin.kill()


def put_back(cluster):
    """b1's directory is put back to what it was before its last start."""
    b1 = cluster["b1"]
    b1.kill()
    older = b1.dir.with_name("b1-older")
    shutil.copytree(b1.dir, older)
    b1.start()
    cluster.whole()
    leader = cluster.leader()
    keys = [f"later-{n}" for n in range(20)]
    for key in keys:
        leader.client.append("j", [key])
    end = leader.group().last_index
    wait_for("b1 has all of it", lambda: (g := b1.group()) and g.flushed_index >= end)
    b1.kill()
    shutil.rmtree(b1.dir)
    older.rename(b1.dir)
    words = restart_refused(b1, EXIT_STOPPED)
    assert "earlier state" in words and "member replace b1" in words, words
    # As the message says.
    shutil.rmtree(b1.dir)
    leader = cluster.leader()
    wait_for("b1 is taken for lost", lambda: cluster.leader().command("member", "replace", "b1")[0])
    b1.start()
    wait_for("b1 votes again", lambda: cluster.leader().command("member", "promote", "b1")[0])
    # Now it counts: with two others away the three that are left acknowledge.
    away = [n for n in cluster if n.name in ("b2", "c1")]
    cluster.kill(*away)
    wait_for("three of five acknowledge", lambda: unless_refused(lambda: cluster.leader().client.append("j", ["three"])))
    cluster.revive(*away)
    cluster.whole()


def late_words_of_the_dead(dir):
    """The leader is cut off, loses its power and starts again. When the lines heal, they deliver the last messages of the dead process.

    Was: the others had just heard that process, so the new one took itself for a copy, and told the operator to replace the node.
    """
    with Cluster(dir, lines=[("a1", name) for name, *_ in NODES[1:]]) as cluster:
        cluster.transfer("a1")
        a1, lines = cluster["a1"], cluster.line.values()
        for line in lines:
            line.cut["to"] = line.hides_ends = True
        wait_for("the lines hold a heartbeat", lambda: all(line.came["to"] > line.sent["to"] + 50 for line in lines), pause=0.005)
        a1.restart().wait_status()
        # The length of the fault: many leases.
        time.sleep(2)
        for line in lines:
            line.cut["to"] = False
        wait_for("a1 has decided", lambda: not a1.is_running() or a1.said().count("takes part, incarnation") == 2)
        assert a1.is_running(), a1.said()[-600:]


@pytest.mark.covers("member replace")
def trial(dir):
    with Cluster(dir) as cluster:
        client = cluster.leader().client
        client.create_journal("j")
        for n in range(5):
            client.append("j", [f"first-{n}"])
        lost_parts(cluster)
        copied(cluster)
        put_back(cluster)
        entries = cluster.leader().client.read_appended("j")
        assert len(entries) == 5 + 5 + 20 + 1, len(entries)
    late_words_of_the_dead(dir / "late")
