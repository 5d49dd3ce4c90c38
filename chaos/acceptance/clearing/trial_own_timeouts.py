"""Holds end by their own time-outs, across a failover. A journal is read by time, and backwards."""

import json
import time

import pytest
from kit import Cluster, Refused, eventually, postings, run_tercet, wait_for
from kit.protocol import EXIT_REFUSED
from kit.relay import FailingRelay


def hold(key, seconds, payer="A"):
    return {"key": key, "kind": "HOLD", "postings": postings(payer, "B", 100), "hold": {"timeout_seconds": seconds}}


def post(receipt):
    link = {"relation": "POSTS", "key": receipt.key, "content_hash": receipt.content_hash}
    return {"key": f"post-{receipt.key}", "kind": "POST", "link": link, "postings": postings("A", "B", 100)}


def an_old_cluster_is_refused(node):
    """Nodes below level 5 would book the hold without its time-out. The relay poses as one."""
    permit = {"key": "permit", "kind": "AMENDMENT", "amendment": {"own_hold_timeouts": True, "hold_timeout_seconds": 1}}
    with FailingRelay(node, "GetRange", level=4) as relay:
        for entry in (hold("dropped", 1), permit):
            line = json.dumps({"business_date": "2026-01-05", **entry})
            done = run_tercet("append", "--file", "-", "--journal", "j", "--endpoint", relay.endpoint, stdin=line, code=EXIT_REFUSED)
            assert "LEVEL_REFUSED" in done.stderr


def trial(dir):
    with Cluster(dir) as cluster:
        cluster.transfer("a1")
        client = cluster["b1"].client

        def call(method, **fields):
            return eventually(lambda: client.ask(method, journal="j", **fields))

        def append(*entries):
            return call("Append", entries=[{"business_date": "2026-01-05", **entry} for entry in entries]).receipts

        def refusal(entry):
            with pytest.raises(Refused) as caught:
                client.ask("Append", journal="j", entries=[{"business_date": "2026-01-05", **entry}])
            return caught.value

        def run(*line):
            return run_tercet(*line, "--journal", "j", "--endpoint", cluster["b1"].endpoint).stdout

        def read(*flags):
            return [int(json.loads(line)["seq"]) for line in run("read", *flags).splitlines()]

        eventually(lambda: client.create_journal("j", accounts="AB"))
        limits = [{"currency": "CNY", "floor": -500}]
        append({"key": "bank", "kind": "ACCOUNT", "account": {"account": "C", "role": "CUSTOMER", "limits": limits}})
        assert refusal(hold("long", 3600)).reason == "KIND_INVALID"
        run("journal", "amend", "--own-hold-timeouts", "--hold-timeout", "1s")
        assert "done before" in run("journal", "amend", "--own-hold-timeouts")
        if not cluster.pki:
            an_old_cluster_is_refused(cluster["b1"])

        began = time.monotonic()
        long, short, _ = append(hold("long", 3600), hold("short", 3), hold("unpaid", 1, payer="C"))
        assert refusal(hold("long", 3599)).reason == "KEY_CONFLICT"
        cluster.transfer("a2")
        wait_for("two holds time out", lambda: [one.key for one in call("ListHolds").holds] == ["long"])
        assert time.monotonic() - began >= 3
        assert refusal(post(short)).metadata["timed_out"] == "true"
        (paid,) = append(post(long))
        assert [row.available_to_hold for row in call("GetBalances").balances if row.account == "C"] == ["500"]

        head = append(*({"key": f"note-{number}", "kind": "NOTE"} for number in range(600)))[-1]
        times = {one.seq: one.recorded_at_us for answer in call("Read") for one in answer.entries}
        bounds = sorted({at + offset for at in times.values() for offset in (0, 1)})
        for since in bounds:
            for until in bounds[bounds.index(since) :]:
                found = call("GetRange", since_us=since, until_us=until)
                assert list(range(found.first_seq, found.first_seq + found.count)) == [seq for seq, at in times.items() if since <= at < until]
        assert read("--since", str(long.recorded_at_us), "--until", str(paid.recorded_at_us)) == list(range(long.seq, paid.seq))
        assert read("--until", "2001-01-01T00:00Z") == []
        assert read("--newest-first") == list(range(head.seq, 0, -1))
        assert read("--newest-first", "--limit", "2", "--until", str(head.recorded_at_us)) == [paid.seq, paid.seq - 1]
