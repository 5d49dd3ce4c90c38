"""Open holds time out, never early, and a late POST or VOID is told what became of its hold. The second leader's clock is 40 s ahead."""

import time

import pytest
from kit import Cluster, Refused, eventually, postings, wait_for

DATE, NEXT_DATE, SECONDS = "2026-01-05", "2026-01-06", 5


def hold(key, **more):
    return {"key": key, "kind": "HOLD", "postings": postings("A", "B", 100), "references": {"end_to_end_id": f"e-{key}"}, **more}


def end(receipt, amount=0, key="end", date=DATE):
    kind = "POST" if amount else "VOID"
    link = {"relation": f"{kind}S", "key": receipt.key, "content_hash": receipt.content_hash}
    return {"key": f"{key}-{receipt.key}", "kind": kind, "business_date": date, "link": link, "postings": postings("A", "B", amount) if amount else []}


def trial(dir):
    with Cluster(dir, start=False) as cluster:
        for node in cluster:
            node.start(env={"TERCET_TEST_CLOCK_SKEW_MS": "0" if node.name == "a1" else "40000"})
        cluster.registered()
        cluster.transfer("a1")
        client = cluster["b1"].client

        def call(method, **fields):
            return client.ask(method, journal="j", **fields)

        def append(*entries, **how):
            return eventually(lambda: call("Append", entries=[{"business_date": DATE, **entry} for entry in entries], **how)).receipts

        def open_holds():
            return {one.key: one for one in eventually(lambda: call("ListHolds")).holds}

        eventually(lambda: client.create_journal("j", accounts="AB"))
        _, dated = append(hold("earlier"), hold("dated", expires_on=DATE))
        append(end(dated, 100))
        append({"key": "rule", "kind": "AMENDMENT", "amendment": {"hold_timeout_seconds": SECONDS}})
        began = time.monotonic()
        paid, voided, part, left, _ = append(*map(hold, ["paid", "voided", "part", "left"]), hold("long", expires_on=NEXT_DATE))
        # The key of its VOID is taken.
        append(end(paid, 100), end(voided), end(part, 30), {"key": f"tercet-timeout-{left.content_hash[:16].hex()}", "kind": "NOTE"})
        times = {key: one.times_out_at_us and one.times_out_at_us - one.recorded_at_us for key, one in open_holds().items()}
        assert times == {"earlier": 0, "long": 0, "part": SECONDS * 10**6, "left": SECONDS * 10**6}
        append({"key": "cut", "kind": "CUTOFF", "cutoff": {"closing": DATE, "next": NEXT_DATE}})
        cluster["a1"].kill()
        wait_for("the holds time out", lambda: set(open_holds()) == {"earlier", "long"})
        assert time.monotonic() - began >= SECONDS

        for receipt, reason, told in [
            (dated, "HOLD_EXPIRED", ["POSTED", "false", None]),
            (paid, "HOLD_RESOLVED", ["POSTED", "false", None]),
            (voided, "HOLD_RESOLVED", ["VOIDED", "false", "false"]),
            (part, "HOLD_RESOLVED", ["VOIDED", "true", "true"]),
            (left, "HOLD_RESOLVED", ["VOIDED", "true", "false"]),
        ]:
            with pytest.raises(Refused) as caught:
                call("Append", entries=[end(receipt, key="late", date=NEXT_DATE)])
            (recorded,) = append(end(receipt, 1, "late", NEXT_DATE), on_refusal="RECORD")
            for refusal in (caught.value, recorded.refused):
                assert (refusal.reason, [refusal.metadata.get(name) for name in ("fate", "timed_out", "partly_posted")]) == (reason, told), receipt.key

        def found(**how):
            return [one for answer in eventually(lambda: call("FindEntries", references=["e-part"], **how)) for one in answer.entries]

        assert [one.entry.key for one in found()] == ["part"]
        held, post, void, _ = found(follow_holds=True)
        assert (post.entry.key, held.fate.by_seq, held.fate.timed_out) == ("end-part", void.seq, True)
        lines = [line for answer in call("GetStatement", account="B", from_date=DATE) for line in answer.lines]
        assert [(line.references.end_to_end_id, line.amount) for line in lines] == [("e-dated", 100), ("e-paid", 100), ("e-part", 30)]
        assert [(one.balance, one.held_debits) for one in call("GetBalances", account="A").balances] == [("-230", "200")]
