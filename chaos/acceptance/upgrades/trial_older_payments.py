"""What programs have paid at level 5 is not paid again after the raise, and the raise asks before it refuses what they are used to.

habits    Only the journal whose program books separate fees is asked about the rules.
recent    A switch runs through the raise. Its payments, the payments and returns of 31 dates, and older holds are known afterwards.
large     The leader dies while it reads a large journal, of which a block is lost on every node.
"""

import itertools
import json
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import date, timedelta
from functools import partial

from kit import EXIT_REFUSED, LONG_RTT_MS, Cluster, cases, eventually, flip_bit, json_lines, only_story, run_tercet, wait_for, wait_for_each
from kit.importing import A, B, back, message
from kit.refusals import reason_of
from kit.settlement import Journal, named, pay


def by_id(tx_id, **more):
    return pay(A, B, 1, references={"transaction_id": tx_id}, **more)


def linked(relation, key, receipt):
    return {"relation": relation, "key": key, "content_hash": receipt.content_hash}


class Books(Journal):
    def __init__(self, cluster, name):
        super().__init__(cluster["a1"], cluster.dir, name, named(A, B), cap=10**9, flags=("--class", "geo"))
        self.cluster, self.keys = cluster, itertools.count()

    def request(self, *entries, **how):
        numbers = lambda entry: [posting | {"amount": int(posting["amount"])} for posting in entry.get("postings", ())]
        entries = [{"key": f"sent-{next(self.keys)}", "business_date": self.date, **one, "postings": numbers(one)} for one in entries]
        return lambda: self.cluster.leader().client.ask("Append", journal=self.name, entries=entries, **how).receipts

    def send(self, *entries):
        return eventually(self.request(*entries))

    def again(self, *entries):
        """Why each is refused under a new key, or None."""
        receipts = eventually(self.request(*entries, on_refusal="RECORD"))
        return [receipt.refused.reason or None for receipt in receipts]

    def next_date(self):
        closing, self.date = self.date, str(date.fromisoformat(self.date) + timedelta(days=1))
        self.tercet("day", "cut", "--closing", closing, "--next", self.date)


def level_raise(cluster, *flags, code=0):
    return run_tercet("level", "raise", *flags, "--endpoint", cluster.endpoints, code=code)


def habits(cluster):
    clean, fees = Books(cluster, "clean"), Books(cluster, "fees")
    ids = {"uetr": str(uuid.uuid4())}
    for books, key in ((clean, "tercet-fee:1"), (fees, "fee-1")):
        books.declare("fees", "internal", "--fees", "--currency", "CNY", "--floor", "0")
        payment, fee = books.send(pay(A, B, 100, references=ids), pay(A, "fees", 1, references=ids, key=key))
    assert "nothing has to be decided" in clean.tercet("journal", "check", code=EXIT_REFUSED)[0]
    words = f"seq {payment.seq} and seq {fee.seq} are a payment and its fee"
    assert words in fees.tercet("journal", "check", code=EXIT_REFUSED)[0]
    refused = wait_for("the nodes are registered", lambda: (done := level_raise(cluster, code=EXIT_REFUSED)).stdout and done)
    assert words in refused.stdout and "tercet-fee:" in refused.stdout, refused
    assert reason_of(partial(cluster.leader().client.admin, "RaiseLevel", level=6)) == "LEVEL_REFUSED"

    # Until it is converted, a journal takes the lines of a batch for parts of one payment.
    twice = [pay(A, B, amount, references={"uetr": str(uuid.UUID(int=1, version=4))}) for amount in (1, 2)]
    assert "tercet-part:" in clean.append(*twice, code=EXIT_REFUSED)

    fees.tercet("journal", "decide", "--accept-rules", "--reason", "the program is changed")
    level_raise(cluster)
    ids = {"uetr": str(uuid.uuid4())}
    fees.send(pay(A, B, 100, references=ids), pay(A, "fees", 1, references=ids, key="tercet-fee:2"))


def recent(cluster):
    books = Books(cluster, "recent")
    _, _, late, voided = books.send(by_id("forgotten"), *(by_id(key, kind="HOLD", key=key) for key in ("open", "late", "voided")))
    for _ in range(3):
        books.next_date()
    books.send(by_id("oldest"))
    for _ in range(30):
        books.next_date()
    books.send(
        pay(A, B, 1, kind="POST", key="post", link=linked("POSTS", "late", late)), {"kind": "VOID", "link": linked("VOIDS", "voided", voided)}
    )
    (returned,) = books.send(pay(A, B, 100_00, key="returned", references={"transaction_id": "returned"}))
    books.send(pay(B, A, 30_00, kind="REVERSAL", link=linked("RETURNS", "returned", returned)))
    is_raised, paid = threading.Event(), []

    def switch(name):
        while not is_raised.is_set():
            paid.append(by_id(f"{name}-{len(paid)}"))
            books.send(paid[-1])

    with ThreadPoolExecutor() as pool:
        switches = [pool.submit(switch, name) for name in "xyz"]
        try:
            wait_for("the switch runs", lambda: len(paid) > 10)
            wait_for("the raise", lambda: level_raise(cluster, code=(0, EXIT_REFUSED)).returncode == 0)
        finally:
            is_raised.set()
        for one in switches:
            one.result()
    assert set(books.again(*paid)) == {"KEY_CONFLICT"}
    assert books.again(*map(by_id, ("oldest", "open", "late", "voided", "forgotten"))) == ["CONDITION_FAILED"] * 3 + [None] * 2
    line = {"key": "monthly", **by_id("oldest")}
    assert "--not-repeated" in books.append(line, code=EXIT_REFUSED)
    books.tercet("append", "--file", "-", "--not-repeated", stdin=json.dumps({"businessDate": books.date, **line}))
    # The bank's file may mean the return that its program has booked.
    (books.dir / "return.xml").write_text(message("M", back("R", "returned", B, A, 30, books.date)))
    (answer,) = json_lines(books.tercet("import", "return.xml", "--sender", B, "--json", code=6)[0])
    assert answer["status"] == "PDNG" and "--not-repeated" in str(answer["warnings"]), answer


def large(cluster):
    books, count = Books(cluster, "large"), 200_000
    units = lambda node: sorted((node.dir / "archive" / "0").glob("*.unit"), key=lambda unit: int(unit.stem.split("-")[0]))
    for first in range(0, count, 5_000):
        books.send(*(by_id(f"T{number}") for number in range(first, first + 5_000)))
        if first in (0, 5_000):
            wait_for("a cut", lambda: cluster.leader().command("archive", "cut")[0])
    wait_for_each(list(cluster), "archives", lambda node: len(units(node)) >= 2)
    wait_for("the units are compressed", lambda: all(units(node)[1].stat().st_size < 100_000 for node in cluster))
    for node in cluster:
        flip_bit(units(node)[1])
    wait_for_each(list(cluster), "has a hole", lambda node: "is not repaired yet" in node.said())

    leader = cluster.leader()
    eventually(partial(leader.client.admin, "RaiseLevel", level=6))
    raised_at = leader.group().applied_index
    wait_for("some batches", lambda: leader.group().applied_index > raised_at + 8, pause=0.005)
    assert leader.group().unconverted_journals == 1
    leader.kill()
    books.node = cluster.leader()
    level_raise(cluster)
    assert set(books.again(*(by_id(f"T{number}") for number in [*range(0, 5_000, 97), *range(10_000, count, 97), count - 1]))) == {"KEY_CONFLICT"}
    assert None in books.again(*(by_id(f"T{number}") for number in range(5_000, 10_000, 97))), "there was no hole"


STORIES = {story.__name__: story for story in (habits, recent, large)}


@cases(*STORIES, long=["large"], flag="--only")
def trial(dir):
    with Cluster(dir, rtt_ms=LONG_RTT_MS, start=False) as cluster:
        cluster.start_all("--form-level", "5").whole()
        only_story(STORIES)(cluster)
