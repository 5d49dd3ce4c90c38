"""Recorded refusals: one bad payment does not hold up the others, and its refusal is an entry like any other.

By raw gRPC and through followers. A repeated request gets the same words from every node, also after a failover.
"""

import pytest
from kit import SETUP_SEQS, Cluster, expect_refusal, unless_refused, wait_for
from kit.protocol import RECORD


def entries(client, keys, dates):
    request = client.entries("j", keys)
    for entry, date in zip(request.entries, dates):
        entry.business_date = date
    request.on_refusal = RECORD
    return request


def told(receipts):
    """What does not depend on the moment of the answer."""
    return [(r.seq, r.key, r.entry_hash, r.refused.reason, r.refused.message) for r in receipts]


@pytest.mark.patient
def trial(dir):
    with Cluster(dir) as cluster:
        client = cluster["a1"].client
        client.create_journal("j")
        client.append("j", ["known"])
        known = SETUP_SEQS + 1
        request = entries(client, ["good", "late", "known", "good-2"], ["2026-01-05", "2025-12-31", "2026-01-05", "2026-01-06"])
        request.entries[2].payload = b"something else"
        first = client.call("Append", request).receipts
        assert [(r.seq, r.refused.reason) for r in first] == [(known + 1, ""), (known + 2, "BUSINESS_DATE_CLOSED"), (0, "KEY_CONFLICT"), (known + 3, "")], first
        assert first[2].refused.metadata["seq"] == str(known), first[2]

        # The same words from everybody, before and after the leader has died.
        again = lambda node: told(node.client.call("Append", request, timeout=20).receipts)
        for node in cluster:
            assert again(node) == told(first), node.name
        leader = cluster.leader()
        leader.kill()
        for node in cluster:
            if node is not leader:
                wait_for("another leader", lambda: answers(node))
                assert again(node) == told(first), node.name
        leader.start()
        cluster.whole([leader.name])

        # It is final for its key: whoever does not ask for recorded refusals must not take it for booked.
        alone = entries(client, ["late"], ["2025-12-31"])
        alone.on_refusal = 0
        refusal = expect_refusal(lambda: cluster["b1"].client.call("Append", alone))
        assert (refusal.reason, refusal.metadata["seq"]) == ("ENTRY_REFUSED", str(known + 2)), refusal

        stored = cluster["c1"].client.read_appended("j")
        assert [(s.seq - SETUP_SEQS, s.refused.reason) for s in stored] == [(1, ""), (2, ""), (3, "BUSINESS_DATE_CLOSED"), (4, "")], stored
        balances = client.ask("GetBalances", journal="j").balances
        assert sum(int(b.debits) for b in balances) == 3 * 100, balances
        cluster["b2"].says("verify", "--journal", "j")
        return "a refused payment among good ones is told in the same words by five nodes, before and after a failover"


def answers(node):
    return bool(unless_refused(lambda: node.client.append("j", ["known"], timeout=5)))
