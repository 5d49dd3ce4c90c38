"""Look-ups and statements of a large journal equal what was paid: before, with and without its index, in pages, and on every node."""

import random
import shutil
import sys

import pytest
from kit import Cluster, Refused, cases, eventually, wait_for

DATES = ["2026-01-05", "2026-01-06", "2026-01-07", "2026-01-08"]
CHUNK = 16_384


class Journal:
    """Remembers each entry's date, seq, key, reference, and what it has credited to the account `rare`."""

    def __init__(self, cluster, has_sessions):
        self.cluster, self.has_sessions, self.day, self.paid, self.dice = cluster, has_sessions, 0, [], random.Random(1)
        self.name = "sessions" if has_sessions else "labels"
        settings = {"currencies": [{"code": "CNY"}], "business_date": DATES[0], "days": "SESSIONS" if has_sessions else "LABELS"}
        client = cluster.leader().client
        eventually(lambda: client.ask("CreateJournal", name=self.name, default_class="CITY", **settings))
        eventually(lambda: client.declare(self.name, ["payer", "busy", "rare"]))

    def call(self, node, method, **fields):
        return eventually(lambda: node.client.ask(method, journal=self.name, **fields))

    def pay(self, count, late=False):
        date, leader = DATES[self.day - late], self.cluster.leader()
        for first in range(0, count, 2_000):
            entries, facts = [], []
            for number in range(len(self.paid), len(self.paid) + min(2_000, count - first)):
                payee, reference = "rare" if late or self.dice.random() < 0.002 else "busy", f"e{self.dice.randrange(20_000)}"
                sides = [("payer", "DEBIT", number + 2), (payee, "CREDIT", number + 1), (payee, "CREDIT", 1)]
                postings = [{"account": account, "side": side, "amount": amount, "currency": "CNY"} for account, side, amount in sides]
                kind = "ADJUSTMENT" if late else "PAYMENT"
                entries.append({"key": f"k{number}", "kind": kind, "business_date": date, "postings": postings, "references": {"end_to_end_id": reference}})
                facts.append((f"k{number}", reference, [number + 1, 1] if payee == "rare" else []))
            receipts = self.call(leader, "Append", entries=entries, brief_receipts=True).receipts
            self.paid += [(date, receipt.seq, *fact) for receipt, fact in zip(receipts, facts, strict=True)]

    def cut(self):
        closing, self.day = DATES[self.day], self.day + 1
        cutoff = {"key": closing, "kind": "CUTOFF", "business_date": closing, "cutoff": {"closing": closing, "next": DATES[self.day]}}
        self.call(self.cluster.leader(), "Append", entries=[cutoff])
        self.pay(300)
        self.pay(3 * self.has_sessions, late=self.has_sessions)

    def expected_lines(self, since):
        balance, lines = 0, []
        for date, seq, _, _, amounts in sorted(self.paid):
            for amount in amounts:
                balance += amount
                lines += [(date, seq, str(balance))] * (date >= since)
        return lines, [str(balance)]

    def check(self, node):
        wanted = {f"e{self.dice.randrange(20_000)}" for _ in range(40)} | {self.paid[-1][3], self.dice.choice(self.paid)[2]}
        parts = self.call(node, "FindEntries", references=wanted)
        assert list(parts[0].period.dates) == DATES[: self.day + 1]
        seqs = [one[1] for one in sorted(self.paid) if wanted & {one[2], one[3]}]
        assert [one.seq for part in parts for one in part.entries] == seqs
        middle = seqs[len(seqs) // 2]
        for first in (middle, middle + 1, 2**64 - 1):
            parts = self.call(node, "FindEntries", references=wanted, from_seq=first)
            assert [one.seq for part in parts for one in part.entries] == [seq for seq in seqs if seq >= first]
        for since in {DATES[0], DATES[self.day]}:
            assert shown(self.call(node, "GetStatement", account="rare", from_date=since)) == self.expected_lines(since), since

    def folder(self, node):
        return node.dir / "days" / self.name

    def runs(self, node):
        return sorted(self.folder(node).glob("index/*.run"))

    def wait_until_indexed(self, node):
        wait_for(f"{node.name} has the index", lambda: len(self.runs(node)) == (self.paid[-1][1] + 1) // CHUNK)


def shown(parts):
    return [(line.date, line.seq, line.balance) for part in parts for line in part.lines], [row.closing for part in parts for row in part.closing]


def pages(journal, nodes):
    """Each page comes from another node, and the journal goes on between them. An odd size ends pages within an entry."""
    expected, asked = journal.expected_lines(DATES[0]), {"account": "rare", "from_date": DATES[0], "page_size": 31}
    parts = journal.call(nodes[0], "GetStatement", **asked)
    assert len(shown(parts)[0]) == 31
    client = nodes[0].client
    with pytest.raises(Refused, match="PAGE_TOKEN_INVALID"):
        client.ask("GetStatement", journal=journal.name, account="busy", page_token=parts[-1].next_page_token)
    journal.pay(2_000)
    journal.cut()
    while token := parts[-1].next_page_token:
        parts += journal.call(journal.dice.choice(nodes), "GetStatement", page_token=token, **asked)
    assert shown(parts) == expected


def damage(journal, node):
    first, *others = journal.runs(node)
    whole = first.read_bytes()
    first.write_bytes(bytes(len(whole) - 4_096) + whole[-4_096:])
    others[0].write_bytes(b"")
    journal.check(node)
    wait_for("the run is built again", lambda: first.exists() and first.read_bytes() == whole)
    node.restart()
    journal.check(node)
    node.kill()
    shutil.rmtree(journal.folder(node))
    node.start()
    journal.check(node)
    journal.wait_until_indexed(node)


@cases("sessions", "labels", long=("labels",))
def trial(dir):
    with Cluster(dir) as cluster:
        journal, asked = Journal(cluster, "labels" not in sys.argv), cluster["a1"]
        journal.pay(CHUNK + 900)
        assert not any(journal.runs(node) for node in cluster), "a journal that nobody searches has no index"
        journal.check(asked)
        for node in cluster:
            journal.wait_until_indexed(node)
        journal.cut()
        journal.pay(CHUNK)
        journal.cut()
        asked.kill()
        others = [node for node in cluster if node is not asked]
        for node in others[:2]:
            journal.wait_until_indexed(node)
            journal.call(node, "FindEntries", references=["e1"])
            assert not list(journal.folder(node).glob("*.day")), "a look-up after a cut-off waits for no day file"
            journal.check(node)
        pages(journal, others)
        asked.start()
        damage(journal, others[1])
