"""Holds do not spread an outage: a lost offload store or remote site stops only the work that needs it."""

import errno
import os
from datetime import date, timedelta
from itertools import pairwise

from kit import DAY, NEXT_DAY, Cluster, cases, eventually, only_story, wait_for
from kit.delivery import A, B
from kit.iso_messages import agent, wrap
from kit.offload import Bank
from kit.protocol import AMENDMENT, HOLD, PAYMENT, POST
from kit.recovery import append, entry


def cutoff(closing, next):
    return {"key": f"cut-{closing}", "kind": "CUTOFF", "business_date": closing, "cutoff": {"closing": closing, "next": next}}


def call(node, method, journal, **fields):
    return eventually(lambda: node.client.ask(method, journal=journal, **fields))


def hold(key, **more):
    return entry(key, HOLD, "X", "Y", 100, references={"end_to_end_id": f"e-{key}"}, **more)


def journal_with_timeout(node, name, seconds, *durability):
    eventually(lambda: node.client.create_journal(name, *durability, accounts="XY"))
    append(node, name, entry("rule", AMENDMENT, amendment={"hold_timeout_seconds": seconds}))


def open_holds(node, journal):
    return call(node, "ListHolds", journal).holds


def a_hold_times_out(node, journal):
    append(node, journal, hold("probe"))
    wait_for(f"the hold of {journal} times out", lambda: not open_holds(node, journal))


def writing_end(pipe):
    """None until somebody has begun to read the pipe."""
    try:
        return os.open(pipe, os.O_WRONLY | os.O_NONBLOCK)
    except OSError as error:
        if error.errno != errno.ENXIO:
            raise
        return None


def offload_and_lose_stores(bank, nodes):
    for one in bank.stores:
        bank.back_up(one)
    for node in nodes:
        bank.restart(node, *bank.flags)
    bank.until_offloaded(nodes)
    bank.unmount()
    for node in nodes:
        bank.restart(node, *bank.flags)
    bank.transfer("a1")


def store(dir):
    with Bank(dir) as bank:
        node = bank["a1"]
        journal_with_timeout(node, "old", 25)
        journal_with_timeout(node, "other", 1)
        eventually(lambda: node.client.declare("j", "XY"))
        (old,) = append(node, "j", hold("old"))
        # Each lies in a proposal of its own, so each waits for the store anew.
        for number in range(40):
            append(node, "old", hold(f"h{number}"))
        bank.add_units(1)
        append(node, "j", cutoff(DAY, NEXT_DAY))
        (new,) = append(node, "j", hold("new", business_date=NEXT_DAY))
        append(node, "j", *(entry(f"post-{one.key}", POST, "X", "Y", 100, one, business_date=NEXT_DAY) for one in (old, new)))

        def statement():
            parts = call(node, "GetStatement", "j", account="Y")
            return [(line.references.end_to_end_id, line.hold_unread, line.balance) for part in parts for line in part.lines]

        whole = [("e-old", False, "100"), ("e-new", False, "200")]
        assert statement() == whole
        offload_and_lose_stores(bank, [node])
        assert statement() == [("", True, "100"), whole[1]]
        assert "may lack the references" in node.refuses("statement", "Y", "--journal", "j")

        # A pipe without a writer hangs like a mount whose server is gone.
        pipes = [bank.object(one.with_suffix(".away"), 0) for one in bank.stores]
        contents = [path.read_bytes() for path in pipes]
        for path in pipes:
            path.unlink()
            os.mkfifo(path)
        bank.mount()
        writer = wait_for("the leader reads the holds that are due", lambda: writing_end(bank.object(bank.stores[0], 0)), 60)
        a_hold_times_out(node, "other")
        assert len(open_holds(node, "old")) == 40

        for one, content in zip(bank.stores, contents, strict=True):
            (one / "whole").write_bytes(content)
            (one / "whole").rename(bank.object(one, 0))
        os.close(writer)
        wait_for("the old holds time out", lambda: not open_holds(node, "old"))
        assert statement() == whole


def group(dir):
    """A group return gives back all or nothing, and waits only for holds that can belong to it."""
    # The holds are older than the 30 dates whose statements a group return reads.
    dates = [str(date.fromisoformat(DAY) + timedelta(days)) for days in range(35)]
    header = "<MsgId>G</MsgId><NbOfTxs>0</NbOfTxs><GrpRtr>true</GrpRtr>" + wrap("IntrBkSttlmDt", dates[-1]) + agent("InstgAgt", B)
    original = wrap("OrgnlMsgId", "M") + wrap("OrgnlMsgNmId", "pacs.008.001.08")
    file = dir / "group.xml"
    file.write_text(wrap("Document/PmtRtr", wrap("GrpHdr", header) + wrap("OrgnlGrpInf", original)))
    with Bank(dir) as bank:
        node = bank["a1"]

        def received(journal):
            return [line.balance for part in call(node, "GetStatement", journal, account=B) for line in part.lines][-1]

        accounts = [{"account": name, "participant": name, "role": "POSITION", "limits": [{"currency": "CNY", "floor": -1000}]} for name in (A, B)]
        post_ids, holds = {"inherits": "", "unrelated": "N"}, {}
        for journal, id in post_ids.items():
            eventually(lambda journal=journal: node.client.create_journal(journal))
            append(node, journal, *(entry(rule["account"], "ACCOUNT", account=rule) for rule in accounts))
            (holds[journal],) = append(node, journal, entry("hold", HOLD, A, B, 100, references={"message_id": id or "M"}))
        bank.add_units(1)
        for journal, id in post_ids.items():
            for pair in pairwise(dates):
                append(node, journal, cutoff(*pair))
            append(node, journal, entry("paid", PAYMENT, A, B, 7, references={"message_id": "M" if id else "N"}, business_date=dates[-1]))
            append(node, journal, entry("post", POST, A, B, 100, holds[journal], references={"message_id": id}, business_date=dates[-1]))
            assert received(journal) == "107"
        # An import would ask any node that still has the hold.
        offload_and_lose_stores(bank, list(bank))

        done, said = node.command("import", file, "--any-sender", "--journal", "unrelated")
        assert done and received("unrelated") == "100", said
        done, said = node.command("import", file, "--any-sender", "--journal", "inherits")
        assert not done and "offloaded" in said and received("inherits") == "107", said
        bank.mount()
        done, said = node.command("import", file, "--any-sender", "--journal", "inherits")
        assert done and received("inherits") == "7", said


def site(dir):
    """More holds of class geo are due than the budget of the degraded regime allows."""
    regime = '[durability]\ngeo_regime = "adaptive"\ndegrade_after_ms = 6000\nbudget = { entries = 10, seconds = 3600 }'
    with Cluster(dir, tail=regime) as cluster:
        node = cluster["a1"]
        journal_with_timeout(node, "geo", 3, "GEO")
        journal_with_timeout(node, "city", 4)
        append(node, "geo", *(hold(f"h{number}") for number in range(30)))
        cluster["c1"].kill()
        a_hold_times_out(node, "city")
        wait_for("the degraded regime begins, and voids what its budget allows", lambda: len(open_holds(node, "geo")) == 20)
        cluster["c1"].start()
        wait_for("the other holds time out", lambda: not open_holds(node, "geo"))


CASES = {case.__name__: case for case in (store, group, site)}


@cases(*CASES, long=CASES, flag="--only")
def trial(dir):
    only_story(CASES)(dir)
