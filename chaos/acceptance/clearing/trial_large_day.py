"""A large clearing day, judged by a replay in plain Python: participants with debit caps, planned breaches, holds and a cut-off.

No prefix of the journal breaches a cap, every answer is the one that the replay expects, and the positions of each session sum to zero. It also
measures how long appends stand still at the cut-off, when the holds expire; that figure is only printed.
"""

import collections
import random
import time

import pytest
from kit import DAY, NEXT_DAY, Cluster, Workers, eventually
from kit.protocol import ACCOUNT, CITY_CLASS, CREDIT, CUSTOMER, CUTOFF, DEBIT, HOLD, NO_FLOOR, PAYMENT, POSITION, RECORD, ROLL

CAP = 100_000
BATCH = 4096


def post(entry, payer, payee, amount):
    entry.postings.add(account=payer, side=DEBIT, amount=amount, currency="CNY")
    entry.postings.add(account=payee, side=CREDIT, amount=amount, currency="CNY")


def batches(client, journal, entries):
    """Appends entries that `entries` adds to requests, and yields each entry with its receipt."""
    done = False
    while not done:
        request = client.type("AppendRequest")(journal=journal, on_refusal=RECORD)
        while len(request.entries) < BATCH and not done:
            done = next(entries(request), None) is None
        if request.entries:
            yield from zip(request.entries, eventually(lambda: client.call("Append", request, 120)).receipts)


def numbered(count, add):
    """Calls `add(request, number)` for each number from 0."""
    numbers = iter(range(count))

    def entries(request):
        for number in numbers:
            add(request, number)
            yield number

    return entries


def declare(client, participants):
    def add(request, number):
        entry = request.entries.add(key=f"declare-{number}", kind=ACCOUNT, business_date=DAY)
        entry.account.account = entry.account.participant = f"BANK{number:04}"
        entry.account.role = POSITION
        entry.account.limits.add(currency="CNY", floor=-CAP)

    for _, receipt in batches(client, "caps", numbered(participants, add)):
        assert not receipt.refused.reason, receipt


def pay(client, participants, count, seed):
    """Random payments, of which one in fifty is more than its payer may owe. The balances are known, so each answer is, too."""
    draw, balances = random.Random(seed), collections.Counter()
    expected = {}

    def add(request, number):
        payer, payee = (f"BANK{one:04}" for one in draw.sample(range(participants), 2))
        room = CAP + balances[payer]
        breaches = draw.random() < 0.02 or room == 0
        amount = room + draw.randint(1, 50) if breaches else draw.randint(1, min(room, 2000))
        post(request.entries.add(key=f"pay-{number}", kind=PAYMENT, business_date=DAY), payer, payee, amount)
        if breaches:
            expected[f"pay-{number}"] = str(amount - room)
        else:
            balances[payer] -= amount
            balances[payee] += amount

    refused = 0
    for entry, receipt in batches(client, "caps", numbered(count, add)):
        short_by = expected.pop(entry.key, None)
        assert receipt.refused.metadata.get("short_by") == short_by, (entry, receipt, short_by)
        refused += short_by is not None
    return refused


def replay(client):
    """Reads the whole journal: no prefix may breach a cap."""
    balances, positions, seen = collections.Counter(), collections.defaultdict(collections.Counter), 0
    for answer in client.stub("Ledger", "Read")(client.type("ReadRequest")(journal="caps"), timeout=600):
        for stored in answer.entries:
            seen += 1
            assert stored.seq == seen, stored
            if stored.refused.reason or stored.entry.kind != PAYMENT:
                continue
            for posting in stored.entry.postings:
                change = posting.amount if posting.side == CREDIT else -posting.amount
                balances[posting.account] += change
                positions[stored.session][posting.account] += change
            assert all(balances[posting.account] >= -CAP for posting in stored.entry.postings), stored
    for session, nets in positions.items():
        rows = pages(client, "GetPositions", "positions", journal="caps", session=session)
        assert sum(int(row.position) for row in rows) == 0
        assert {row.participant: int(row.position) for row in rows} == nets, session
    return seen


def pages(client, method, field, **how):
    rows, token = [], ""
    while True:
        request = client.type(f"{method}Request")(page_token=token, **how)
        answer = eventually(lambda: client.call(method, request))
        rows += getattr(answer, field)
        token = answer.next_page_token
        if not token:
            return rows


def cut(client, accounts, holds):
    """The longest time between two answers to one writer, around a cut-off at which many holds expire."""
    wide = lambda request, number: post(
        request.entries.add(key=f"open-{number}", kind=PAYMENT, business_date=DAY), f"from-{number}", f"to-{number}", 1
    )
    reserve = lambda request, number: post(
        request.entries.add(key=f"hold-{number}", kind=HOLD, business_date=DAY, expires_on=DAY), f"from-{number}", f"to-{number}", 1
    )

    def wallet(request, number):
        entry = request.entries.add(key=f"declare-{number}", kind=ACCOUNT, business_date=DAY)
        entry.account.account, entry.account.role = f"{('from', 'to')[number % 2]}-{number // 2}", CUSTOMER
        entry.account.limits.add(currency="CNY", floor=NO_FLOOR)

    for count, add in ((accounts, wallet), (accounts // 2, wide), (holds, reserve)):
        for _, receipt in batches(client, "wide", numbered(count, add)):
            assert not receipt.refused.reason, receipt
    times = []

    def write(_, stop):
        while not stop.is_set():
            request = client.type("AppendRequest")(journal="wide")
            post(request.entries.add(key=f"beside-{len(times)}", kind=PAYMENT, business_date=DAY), "from-0", "to-0", 1)
            eventually(lambda: client.call("Append", request))
            times.append(time.monotonic())

    with Workers(write):
        time.sleep(2)
        began = time.monotonic()
        request = client.type("AppendRequest")(journal="wide")
        entry = request.entries.add(key="cut", kind=CUTOFF, business_date=DAY)
        entry.cutoff.closing, entry.cutoff.next = DAY, NEXT_DAY
        eventually(lambda: client.call("Append", request))
        time.sleep(2)
    gaps = sorted((after - before, before) for before, after in zip(times, times[1:]))
    usual = gaps[len(gaps) // 2][0]
    there = max(gap for gap, at in gaps if began - 0.5 < at + gap and at < began + 0.5)
    left = pages(client, "ListHolds", "holds", journal="wide")
    assert not left, left[0]
    return usual * 1000, there * 1000


@pytest.mark.long
def trial(dir, entries=30_000, participants=500, accounts=20_000, holds=5_000):
    with Cluster(dir) as cluster:
        leader = cluster.leader()
        client, term = leader.client, leader.group().term
        for name in ("caps", "wide"):
            request = client.type("CreateJournalRequest")(name=name, business_date=DAY, late=ROLL, default_class=CITY_CLASS)
            request.currencies.add(code="CNY")
            client.call("CreateJournal", request)
        declare(client, participants)
        began = time.monotonic()
        refused = pay(client, participants, entries, seed=entries)
        took = time.monotonic() - began
        seen = replay(client)
        usual, there = cut(client, accounts, holds)
        terms = cluster.leader().group().term - term
        return (
            f"{seen} entries in {took:.0f} s, {refused} refused as planned; {accounts} accounts and {holds} holds at the cut-off: "
            f"longest gap {there:.0f} ms, usually {usual:.1f} ms; {terms} elections"
        )
