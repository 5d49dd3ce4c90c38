"""Import, delivery and salvage look entries up together, and reach the same result if a call for many fails."""

import hashlib
import itertools
import uuid
from datetime import date, timedelta
from functools import partial

from kit import CITY, DAY, NEAR_RTT_MS, Cluster, eventually, expect_refusal, json_lines, wait_for
from kit.delivery import A, B, C, Inbox
from kit.folders import files_of
from kit.held_payments import UETRS, Switch
from kit.iso_messages import agent, wrap
from kit.protocol import HOLD, PAYMENT, REVERSAL, VOID
from kit.recovery import append, entry
from kit.relay import CountingRelay
from kit.salvage import by_key
from kit.takeover import lose_the_city

COUNT = 60
FEW = COUNT // 4


def returns(node, dir):
    j = Inbox(node, dir, "returns")
    uetrs = [str(uuid.UUID(int=number, version=4)) for number in range(COUNT)]
    first = j.head() + 1
    j.tercet("import", *(j.payment(f"P{at:02}", wrap("UETR", uetr)) for at, uetr in enumerate(uetrs)))
    for at, uetr in enumerate(uetrs):
        names = wrap("OrgnlUETR", uetr) * (at % 3 > 0) + wrap("OrgnlClrSysRef", first + at) * (at % 3 < 2)
        terms = wrap("RtrdIntrBkSttlmAmt Ccy='CNY'", 100) + agent("InstgAgt", B) + agent("InstdAgt", A)
        j.message(f"R{at:02}", "PmtRtr", wrap("TxInf", names + terms))
    with CountingRelay(node) as j.node:
        j.tercet("import", *sorted(j.dir.glob("inbox/R*")))
        j.tercet("deliver", "--local", "--out", "together")
        assert j.paid() == 0 and j.node.calls["GetEntry"] + j.node.calls["FindEntries"] < FEW, j.node.calls
    with CountingRelay(node, "FindEntries") as j.node:
        j.tercet("deliver", "--local", "--out", "singly")
    together, singly = (files_of(j.dir / out / A) for out in ("together", "singly"))
    assert together == singly and sum(text.count(b"<TxInf>") for text in singly.values()) == COUNT


def look_ups_by_name(node, dir):
    """Two banks pass one UETR on."""
    j, uetr = Inbox(node, dir, "names"), UETRS["whole"]
    first, second = (append(node, j.name, entry(payer, PAYMENT, payer, payee, 100, references={"uetr": uetr}))[0].seq for payer, payee in [(A, B), (B, C)])

    def find(**asked):
        request = node.client.type("FindEntriesRequest")(**{"journal": j.name, "by_name": True, **asked})
        return [stored.seq for part in node.client.stub("Ledger", "FindEntries")(request, timeout=20) for stored in part.entries]

    for asked, found in [
        ({"references": [uetr.upper()]}, [first, second]),
        ({"references": [uetr], "payers": [""]}, [first, second]),
        ({"references": ["none", uetr], "payers": [A, B + "XXX"]}, [second]),
        ({"references": [uetr, uetr], "payers": [B, A]}, [first, second]),
        ({"references": [uetr, A], "payers": [C, C]}, [first]),
        ({"seqs": [second, 0, 1, second + 1, 2**64 - 1, second]}, [1, second]),
    ]:
        assert find(**asked) == found, asked
    for asked in [
        {},
        {"references": [uetr], "payers": [A, B]},
        {"references": [uetr, A], "payers": [A]},
        {"references": [uetr], "seqs": range(1, 1001)},
        {"references": [uetr], "seqs": [1], "by_name": False},
        {"references": [uetr], "payers": [A], "by_name": False},
    ]:
        expect_refusal(partial(find, **asked), "REQUEST_MALFORMED")


def old_payment_returned_by_its_payer(node, dir):
    """The payment is older than any search goes, and the bank that the return credits has not made it."""
    j, uetr = Inbox(node, dir, "old"), UETRS["whole"]
    j.tercet("import", j.payment("P", wrap("UETR", uetr)))
    days = [str(date.fromisoformat(DAY) + timedelta(days=after)) for after in range(32)]
    for closing, following in itertools.pairwise(days):
        j.tercet("day", "cut", "--closing", closing, "--next", following)
    for name, sender, receiver, expected in [("wrong", A, B, "RJCT"), ("right", B, A, "ACSP")]:
        terms = wrap("OrgnlUETR", uetr) + wrap("RtrdIntrBkSttlmAmt Ccy='CNY'", 100) + agent("InstgAgt", sender) + agent("InstdAgt", receiver)
        file = j.message(name, "PmtRtr", wrap("TxInf", terms), date=wrap("IntrBkSttlmDt", days[-1]))
        said = j.tercet("import", file, "--json", code=6 * (expected == "RJCT"))[0]
        assert [row["status"] for row in json_lines(said)] == [expected], said


def older_returns(node, dir):
    """Each return of a file is found under the key that release 0.5.0 has given it."""
    j, keys, seqs = Switch(node, dir, "older"), ("whole", "parts"), []
    for key in keys:
        (paid,) = append(node, j.name, entry(key, PAYMENT, A, B, 100_00, references={"uetr": UETRS[key]}))
        hashed = "".join(len(text).to_bytes(8, "little").decode() + text for text in ("pacs.004", key, "return", f"R-{key}"))
        old_key = "iso:" + hashlib.sha256(hashed.encode()).hexdigest()[:32]
        seqs += [append(node, j.name, entry(old_key, REVERSAL, B, A, 30_00, target=paid, references={"message_id": "back"}))[0].seq]
    said = j.tercet("import", j.returns("back", *((f"R-{key}", key, 30) for key in keys)), "--json")[0]
    assert [row["seq"] for row in json_lines(said)] == seqs and j.paid() == 140, said


def salvage(cluster, dir):
    """Each lost payment is a request of its own. The funds for one have been spent since."""
    node, remote, j = cluster["a1"], cluster["c1"], Inbox(cluster["a1"], dir, "lost")
    j.append({"kind": "ACCOUNT", "account": {"account": C, "limits": [{"currency": "CNY", "floor": "-100"}]}})
    applied = cluster.leader().group(0).applied_index
    wait_for("c1 has everything", lambda: remote.group(0).applied_index >= applied)
    remote.kill()
    keys = [f"lost-{number}" for number in range(COUNT)]
    for key in keys:
        append(node, j.name, entry(key, PAYMENT, C if key == "lost-9" else A, B, 100))
    hold = entry("held", HOLD, A, B, 100)
    append(node, j.name, hold)
    lose_the_city(cluster)
    append(remote, j.name, entry("void", VOID, target=append(remote, j.name, hold)[0]))
    spent = append(remote, j.name, entry("spent", PAYMENT, C, A, 100))[0].seq
    booked = lambda: [stored.entry.key for stored in eventually(partial(remote.client.read, j.name)) if stored.seq > spent]
    survey = partial(j.tercet, "salvage", *(cluster[name].dir for name in CITY), own=False)
    book = partial(survey, "--book", code=6)
    with CountingRelay(remote) as j.node:
        said = book()[1]
        assert j.node.calls["GetEntry"] < FEW, j.node.calls
    assert "1 to decide" in said and "the journal refuses it" in said and booked() == keys[:9] + keys[10:], said
    with CountingRelay(remote, "FindEntries") as j.node:
        assert f"0 booked now, {COUNT} there already, 0 left out, 1 to decide" in book()[1]
        assert [key for (_, key), line in by_key(survey()[0]).items() if line["now"] == "new"] == ["lost-9"]
    # A look-up of many keys does not tell that the hold is voided, and so needs no question.
    j.node = remote
    said = book("--leave=lost:held", "--reason", "wrong")[1]
    assert "1 to decide" in said and "booked again" not in said, said


def trial(dir):
    with Cluster(dir / "cluster", rtt_ms=NEAR_RTT_MS) as cluster:
        returns(cluster.leader(), dir)
        look_ups_by_name(cluster.leader(), dir)
        old_payment_returned_by_its_payer(cluster.leader(), dir)
        older_returns(cluster.leader(), dir)
        salvage(cluster, dir)
