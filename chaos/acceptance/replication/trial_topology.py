"""One topology: a file that says otherwise than the cluster is refused or ignored, and never believed.

`groups` changed from 2 to 1 in the files made a journal a definite NOT_FOUND; it could be made again, and its first key was taken a
second time. With the sites of two zones exchanged in one node's file, that node as the leader acknowledged class geo from one city.
"""

from kit import EXIT_INPUT, Cluster, stop, unless_refused, wait_for

EXCHANGED = {"a": "west", "b": "east", "c": "east"}


def restart(node, **said):
    """Starts a node again with a file of its own."""
    assert node.stop() == 0
    node.topology.write_text(node.cluster.toml(node.name, **said))
    node.start()


def must_refuse(node, field, **said):
    restart(node, **said)
    assert node.wait_exit() == EXIT_INPUT, f"{node.name} runs with another {field}"
    said_last = node.said()[-1200:]
    assert field in said_last and "the cluster" in said_last, said_last


def mend(node):
    node.topology.write_text(node.cluster.toml(node.name))
    node.start()


def trial(dir):
    with Cluster(dir, groups=2) as cluster:
        a1 = cluster["a1"]
        journals = [f"j{n}" for n in range(6)]
        for journal in journals:
            a1.client.create_journal(journal)
            a1.client.append(journal, ["first"])

        # One node's file, each way; the others go on.
        must_refuse(a1, "groups", groups=1)
        mend(a1)
        cluster.whole(["a1"])
        must_refuse(a1, "groups", groups=3)
        mend(a1)
        cluster.whole(["a1"])
        must_refuse(a1, "zones[a].site", sites=EXCHANGED)
        mend(a1)
        cluster.whole(["a1"])

        # All files at once, after the whole cluster has stopped.
        stop(*cluster)
        for node in cluster:
            node.topology.write_text(cluster.toml(node.name, groups=1))
            node.start()
        for node in cluster:
            assert node.wait_exit() == EXIT_INPUT, f"{node.name} runs with one group"
        for node in cluster:
            mend(node)
        cluster.whole()
        for journal in journals:
            entries = wait_for("a read", lambda: unless_refused(lambda: a1.client.read_appended(journal)))
            assert [record.entry.key for record in entries] == ["first"], (journal, entries)

        # What may differ is ignored, and said.
        b2 = cluster["b2"]
        restart(b2, rtt_ms={"a-b": 2.0, "a-c": 40.0, "b-c": 40.0})
        wait_for("b2 warns of its round trips", lambda: (s := b2.status()) and any("rtt" in w and "in force" in w for w in s.warnings))
        return "groups and sites refused, round trips ignored with a warning"
