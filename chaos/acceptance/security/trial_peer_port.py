"""The peer port towards callers that are no nodes of the cluster: what repair and replication give, take and hold.

FetchRecords answers 64 wanted entries at most, and only to a node of the cluster, from the directory that the cluster knows: it shows
entries that are not placed yet. AppendEntries gathers a request in pieces only where there is room for all of it.
"""

import pytest
from kit import SETUP_SEQS, Client, Cluster, expect_refusal


@pytest.mark.patient
def trial(dir):
    with Cluster(dir) as cluster:
        leader = cluster.leader()
        leader.client.create_journal("j")
        leader.client.append("j", ["one"])
        asker = cluster["a1"] if leader.name != "a1" else cluster["b1"]
        known, peer, level = asker.status(), Client(leader.peer), asker.levels().level

        def header(**other):
            right = dict(protocol_version=level, cluster_id=known.cluster_id.encode(), cluster_name="outside")
            right |= dict(from_node=known.node_id, to_node=leader.id, incarnation=known.incarnation, group=0, epoch=known.epoch)
            return peer.type("Header")(**(right | other))

        def fetch(count, **other):
            request = peer.type("FetchRecordsRequest")(header=header(**other))
            for index in range(1, count + 1):
                request.wanted.add(index=index)
            pieces = peer.call("FetchRecords", request, service="Peer")
            return peer.type("FetchRecordsResponse").FromString(b"".join(piece.bytes for piece in pieces))

        assert len(fetch(64).records) == 64
        expect_refusal(lambda: fetch(65), "REQUEST_MALFORMED")
        expect_refusal(lambda: fetch(100_000), "REQUEST_MALFORMED")
        expect_refusal(lambda: fetch(1, from_node=99), "WRONG_CLUSTER")
        expect_refusal(lambda: fetch(1, incarnation=known.incarnation + 1), "WRONG_CLUSTER")

        # A request in pieces: what it announces has to find room, and its pieces have to follow each other.
        greeting = peer.type("HelloRequest")(
            header=header(from_node=leader.id, to_node=known.node_id, incarnation=leader.status().incarnation)
        )
        process = Client(asker.peer).call("Hello", greeting, service="Peer").header
        own = header(start=process.start, nonce=process.nonce)
        piece = lambda **what: peer.type("PeerAppendRequest")(header=own, piece=b"x" * 1000, **what)
        append = lambda *pieces: peer.call("AppendEntries", iter(pieces), service="Peer")
        expect_refusal(lambda: append(piece(piece_of=2**32 - 1)), "OVERLOADED")
        expect_refusal(lambda: append(piece(piece_of=5000), piece(piece_from=3000, piece_of=5000)), "INTERNAL")
        assert [answer.received for answer in append(piece(piece_of=5000), piece(piece_from=1000, piece_of=5000))] == [True] * 2

        assert leader.is_running() and leader.client.append("j", ["two"])[0].seq == SETUP_SEQS + 2
        return "64 entries at most, and strangers get nothing"
