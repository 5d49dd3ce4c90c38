"""A clearing day by raw gRPC: declared accounts with debit caps, holds, reversals, sessions and cut-offs, through followers and failovers.

Four writers pay while business dates are cut and leaders are killed: every entry lies in exactly one session and date, on every replica the
same, and in every session the positions sum to zero.
"""

import collections
import hashlib
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import date, timedelta
from functools import partial

import pytest
from kit import Cluster, Refused, Workers, eventually, expect_refusal, in_threads, wait_for
from kit.protocol import ACCOUNT, CUTOFF, HOLD, PAYMENT, POST, REVERSAL, VOID
from kit.protocol import CITY_CLASS, CREDIT, DEBIT, POSITION, POSTS, RECORD, RETURNS, REVERSES, ROLL, VOIDS

FIRST = date(2026, 1, 5)
BANKS = ["ICBKCNBJ", "BKCHCNBJ", "PCBCCNBJ", "ABOCCNBJ"]


class Journal:
    """One journal, through any node."""

    def __init__(self, name, client):
        self.name, self.client = name, client

    def at(self, node):
        return Journal(self.name, node.client)

    def create(self, **how):
        request = self.client.type("CreateJournalRequest")(name=self.name, business_date=str(FIRST), **how)
        request.currencies.add(code="CNY")
        return self.client.call("CreateJournal", request)

    def request(self, key, kind, day=FIRST, amount=0, payer="ICBKCNBJ", payee="BKCHCNBJ", link=None, **more):
        request = self.client.type("AppendRequest")(journal=self.name)
        entry = request.entries.add(key=key, kind=kind, business_date=str(day), **more)
        if amount:
            entry.postings.add(account=payer, side=DEBIT, amount=amount, currency="CNY")
            entry.postings.add(account=payee, side=CREDIT, amount=amount, currency="CNY")
        if link:
            relation, receipt = link
            entry.link.relation, entry.link.key, entry.link.content_hash = relation, receipt.key, receipt.content_hash
        return request

    def append(self, *args, record=False, timeout=30, **how):
        request = self.request(*args, **how)
        request.on_refusal = RECORD if record else 0
        return self.client.call("Append", request, timeout).receipts[0]

    def ask(self, method, message, **how):
        return self.client.call(method, self.client.type(message)(journal=self.name, **how))

    def rule(self, account, key, **rule):
        return self.append(key, ACCOUNT, account=dict(account=account, **rule))


def limits(journal):
    cap = dict(currency="CNY", floor=-1000)
    # A mistyped name must not declare an account: the real one would not be frozen.
    assert expect_refusal(lambda: journal.rule("ICBKCNBX", "typo", status=4)).reason == "ACCOUNT_UNKNOWN"
    for bank in BANKS:
        journal.rule(bank, f"declare-{bank}", participant=bank, role=POSITION, limits=[cap])
    again = expect_refusal(lambda: journal.rule("ICBKCNBJ", "declare again", participant="ICBKCNBJ", role=POSITION))
    assert (again.reason, again.metadata["field"]) == ("ACCOUNT_CONFLICT", "entries[0].account.role"), again
    assert expect_refusal(lambda: journal.append("nobody", PAYMENT, amount=1, payee="nobody")).reason == "ACCOUNT_UNKNOWN"
    journal.append("p1", PAYMENT, amount=900)
    told = expect_refusal(lambda: journal.append("p2", PAYMENT, amount=101))
    assert (told.reason, told.metadata["short_by"], told.metadata["account"]) == ("LIMIT_EXCEEDED", "1", "ICBKCNBJ"), told
    # A lowered cap holds nothing up that comes in.
    journal.rule("ICBKCNBJ", "lower", limits=[dict(currency="CNY", floor=-10)])
    journal.append("in", PAYMENT, amount=100, payer="BKCHCNBJ", payee="ICBKCNBJ")
    assert expect_refusal(lambda: journal.append("p3", PAYMENT, amount=1)).reason == "LIMIT_EXCEEDED"
    journal.rule("ICBKCNBJ", "raise", limits=[dict(currency="CNY", floor=-1000)])
    journal.rule("BKCHCNBJ", "freeze", status=4)
    assert expect_refusal(lambda: journal.append("p4", PAYMENT, amount=1)).reason == "ACCOUNT_FROZEN"
    journal.rule("BKCHCNBJ", "thaw", status=1)
    assert expect_refusal(lambda: journal.rule("BKCHCNBJ", "close", status=5)).reason == "ACCOUNT_NOT_EMPTY"


def holds(journal):
    hold = journal.append("hold", HOLD, amount=150, expires_on=str(FIRST))
    account = journal.ask("GetAccount", "GetAccountRequest", account="ICBKCNBJ")
    balance = account.balances[0]
    assert (balance.balance, balance.held_debits, balance.available) == ("-800", "150", "50"), balance
    assert expect_refusal(lambda: journal.append("too much", PAYMENT, amount=51)).reason == "LIMIT_EXCEEDED"
    journal.append("part", POST, amount=100, link=(POSTS, hold))
    told = expect_refusal(lambda: journal.append("rest", POST, amount=51, link=(POSTS, hold)))
    assert (told.reason, told.metadata["left"]) == ("HOLD_EXCEEDED", "50"), told
    held = journal.ask("ListHolds", "ListHoldsRequest", account="ICBKCNBJ").holds
    assert [(one.key, one.postings[0].amount) for one in held] == [("hold", 50)], held
    journal.append("void", VOID, link=(VOIDS, hold))
    assert expect_refusal(lambda: journal.append("again", POST, amount=1, link=(POSTS, hold))).reason == "HOLD_RESOLVED"


def reversals(cluster, journal):
    """Sixteen at once: one wins, and the others learn which."""
    paid = journal.append("wrong", PAYMENT, amount=50)
    nodes, told = [cluster[name] for name in ("a1", "a2", "b1", "b2", "c1")], {}

    def reverse(number):
        through = journal.at(nodes[number % len(nodes)])
        try:
            how = dict(payer="BKCHCNBJ", payee="ICBKCNBJ", amount=50, link=(REVERSES, paid))
            told[number] = through.append(f"reverse-{number}", REVERSAL, **how)
        except Refused as refusal:
            told[number] = refusal

    in_threads(partial(reverse, number) for number in range(16))
    won = [answer for answer in told.values() if not isinstance(answer, Refused)]
    lost = [answer for answer in told.values() if isinstance(answer, Refused)]
    assert len(won) == 1 and {one.reason for one in lost} == {"REVERSED_ALREADY"}, told
    assert {one.metadata["by_seq"] for one in lost} == {str(won[0].seq)}, (won, lost)
    how = dict(payer="BKCHCNBJ", payee="ICBKCNBJ", amount=50)
    assert expect_refusal(lambda: journal.append("undo it", REVERSAL, link=(REVERSES, won[0]), **how)).reason == "TARGET_KIND"


def returns(journal):
    """A part comes back, and GetEntry tells what is left. A link whose hash is only half right is refused at once."""
    paid = journal.append("parts", PAYMENT, amount=70)
    back = dict(payer="BKCHCNBJ", payee="ICBKCNBJ")
    part = journal.append("part back", REVERSAL, amount=20, link=(RETURNS, paid), **back)
    undone = journal.ask("GetEntry", "GetEntryRequest", key="parts").undone
    assert (undone.by_seq, [one.amount for one in undone.left]) == (part.seq, [50, 50]), undone
    for relation, amount in ((RETURNS, 51), (REVERSES, 49)):
        told = expect_refusal(lambda: journal.append("wrong part", REVERSAL, amount=amount, link=(relation, paid), **back))
        field = "entries[0].postings[0].amount"
        assert (told.reason, told.metadata["left"], told.metadata["field"]) == ("REVERSAL_EXCEEDS", "50", field), told
    half = journal.client.type("Receipt")(key="parts", content_hash=paid.content_hash[:16] + bytes(16))
    told = expect_refusal(lambda: journal.append("forged", REVERSAL, amount=50, link=(REVERSES, half), timeout=5, **back))
    assert told.reason == "TARGET_MISMATCH", told
    journal.append("rest back", REVERSAL, amount=50, link=(REVERSES, paid), **back)
    assert not journal.ask("GetEntry", "GetEntryRequest", key="parts").undone.left


def after_a_failover(cluster, journal):
    """A new leader finds what the old one has acknowledged a moment ago, and tells refusals in the same words."""
    over = lambda through: through.append("over", PAYMENT, amount=100_000, record=True)
    words = lambda receipt: (receipt.seq, receipt.entry_hash, receipt.refused.message, dict(receipt.refused.metadata))
    first = words(over(journal))
    assert first[3]["short_by"], first
    for number in range(3):
        leader = cluster.leader()
        others = [node for node in cluster if node is not leader and node.zone != "c"]
        paid = journal.at(others[0]).append(f"late-{number}", PAYMENT, amount=5)
        leader.kill()
        how = dict(payer="BKCHCNBJ", payee="ICBKCNBJ", amount=5, link=(REVERSES, paid))
        back = eventually(lambda: journal.at(others[0]).append(f"back-{number}", REVERSAL, timeout=5, **how))
        assert not back.refused.reason, back
        for node in others:
            assert words(eventually(lambda: over(journal.at(node)))) == first, node.name
        leader.start()
        cluster.whole([leader.name])


def the_day(cluster, journal, cuts, kills):
    """Writers, cut-offs and failovers at once."""
    done, faults = collections.Counter(), []
    day = [FIRST]

    def write(number, stop):
        nodes, count = list(cluster), 0
        while not stop.is_set():
            count += 1
            node = nodes[(number + count) % len(nodes)]
            payer, payee = BANKS[count % 4], BANKS[(count + 1 + number % 3) % 4]
            try:
                receipt = journal.at(node).append(f"w{number}-{count}", PAYMENT, day=day[0], amount=1 + count % 7, payer=payer, payee=payee, record=True, timeout=10)
                done["refused" if receipt.refused.reason else "booked"] += 1
            except Refused as refusal:
                if refusal.code.name in ("FAILED_PRECONDITION", "INVALID_ARGUMENT", "INTERNAL"):
                    faults.append(refusal)
                    return

    with Workers(write, 4):
        for cut in range(cuts):
            closing, following = day[0], day[0] + timedelta(days=1)
            through = list(cluster)[cut % 5]
            if kills and cut % max(1, cuts // kills) == 0:
                leader = cluster.leader()
                leader.kill()
                through = next(node for node in cluster if node is not leader)
                body = dict(closing=str(closing), next=str(following))
                eventually(lambda: journal.at(through).append(f"cut-{closing}", CUTOFF, day=closing, cutoff=body, timeout=10))
                leader.start()
                cluster.whole([leader.name])
            else:
                body = dict(closing=str(closing), next=str(following))
                eventually(lambda: journal.at(through).append(f"cut-{closing}", CUTOFF, day=closing, cutoff=body, timeout=10))
            day[0] = following
            time.sleep(0.02)
    assert not faults, faults[0]
    return done


def check_sessions(cluster, journal):
    """Every replica tells the same of every entry, and the sessions' own figures are those of their entries."""
    stored = journal.client.read(journal.name)
    told = [(one.seq, one.session, one.accounting_date, one.entry_hash) for one in stored]
    for node in cluster:
        # A follower learns of the last entry's commit after its writer.
        wait_for(f"{node.name} has applied every entry", lambda at=node: len(at.client.read(journal.name, consistency=1)) >= len(told))
        own = node.client.read(journal.name, consistency=1)
        assert [(one.seq, one.session, one.accounting_date, one.entry_hash) for one in own] == told, node.name
    dates, counts = {}, collections.Counter()
    positions = collections.defaultdict(collections.Counter)
    for one in stored:
        assert dates.setdefault(one.session, one.accounting_date) == one.accounting_date, one
        counts[one.session] += 1
        if not one.refused.reason and one.entry.kind != HOLD:
            for posting in one.entry.postings:
                positions[one.session][posting.account] += posting.amount if posting.side == CREDIT else -posting.amount
    assert sorted(dates) == sorted(counts)
    for number in range(1, max(dates) + 1):
        session = journal.ask("GetSession", "GetSessionRequest", number=number)
        assert (session.entries, session.business_date) == (counts[number], dates.get(number, session.business_date)), session
        rows = journal.ask("GetPositions", "GetPositionsRequest", session=number).positions
        assert sum(int(row.position) for row in rows) == 0, rows
        assert {row.participant: int(row.position) for row in rows if int(row.position)} == {
            bank: net for bank, net in positions[number].items() if net
        }, (number, rows, positions[number])
    return len(dates), len(stored)


def two_operators(node):
    """Regression: one operator set an account's floor while another set its ceiling. Each wrote back the other limit as it had been."""
    journal = Journal("limits", node.client)
    journal.create()
    declared = journal.rule("A", "declared", role=POSITION, participant=BANKS[0])
    # Whoever uses the command's key for something else does not block it.
    key = f"limit-{hashlib.sha256(b'A').hexdigest()[:16]}-after-{declared.seq}"
    journal.rule("B", key, role=POSITION, participant=BANKS[1])

    def change(limit):
        node.says("account", "limit", "A", "--journal", "limits", "--currency", "CNY", limit)

    change("--floor=0")
    with ThreadPoolExecutor() as operators:
        for amount in range(1, 21):
            list(operators.map(change, [f"--floor=-{amount}", f"--ceiling={amount}"]))
            (limit,) = journal.ask("GetAccount", "GetAccountRequest", account="A").rule.limits
            assert (limit.floor, limit.ceiling) == (-100 * amount, 100 * amount), (amount, limit)


@pytest.mark.patient
def trial(dir, cuts=12, kills=2):
    with Cluster(dir) as cluster:
        follower = next(node for node in cluster if node is not cluster.leader())
        journal = Journal("interbank", follower.client)
        made = journal.create(late=ROLL, default_class=CITY_CLASS)
        assert made.currencies[0].digits == 2, made
        limits(journal)
        two_operators(follower)
        holds(journal)
        reversals(cluster, journal)
        returns(journal)
        after_a_failover(cluster, journal)
        done = the_day(cluster, journal, cuts, kills)
        sessions, entries = check_sessions(cluster, journal)
        cluster["b2"].says("verify", "--journal", "interbank")
        return f"{entries} entries in {sessions} sessions over {cuts} cut-offs and {kills} killed leaders, {dict(done)} while they ran"
