"""The harness' own trial: a journal is made, written through a follower, survives the leader's kill -9, and is read everywhere."""

from kit import SETUP_SEQS, Cluster, unless_refused, wait_for


def trial(dir):
    with Cluster(dir) as cluster:
        follower = cluster.followers()[0]
        follower.client.create_journal("j")
        assert [r.seq - SETUP_SEQS for r in follower.client.append("j", ["k1", "k2"])] == [1, 2]
        leader = cluster.leader()
        leader.kill()

        again = lambda: unless_refused(lambda: follower.client.append("j", ["k2", "k3"]), never=[""])

        assert [(r.seq - SETUP_SEQS, r.replayed) for r in wait_for("a new leader", again)] == [(2, True), (3, False)]
        leader.start()
        cluster.whole()
        for node in cluster:
            assert [e.entry.key for e in node.client.read_appended("j")] == ["k1", "k2", "k3"], node.name
