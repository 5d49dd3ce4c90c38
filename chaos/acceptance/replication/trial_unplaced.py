"""While the remote site is silent, readers of a `geo` journal are shown what is placed there, and nothing else.

Payments and holds are proposed that the remote site cannot acknowledge. Every node of the city goes on showing the balances of the entries that
it shows. Once the site is back, all of them are there.
"""

import collections
from functools import partial

from kit import SETUP_SEQS, expect_refusal, DAY, GEO, LOCAL, NEXT_DAY, Cluster, Refused, eventually, start_threads, wait_for_each
from kit.protocol import CREDIT, CUTOFF, DEBIT, HOLD, PAYMENT

# The accounts A and B, a payment and two holds.
PLACED = SETUP_SEQS + 5


def request(client, key, kind, amount=0, **more):
    request = client.type("AppendRequest")(journal="far")
    entry = request.entries.add(key=key, kind=kind, business_date=DAY, **more)
    if amount:
        entry.postings.add(account="A", side=DEBIT, amount=amount, currency="CNY")
        entry.postings.add(account="B", side=CREDIT, amount=amount, currency="CNY")
    return request


def replay(stored):
    """Balance and held debits or credits by account."""
    sums, date = collections.defaultdict(lambda: [0, 0, 0]), DAY
    for one in stored:
        date = one.entry.cutoff.next if one.entry.kind == CUTOFF else date
    for one in stored:
        for posting in one.entry.postings:
            side = posting.side == CREDIT
            if one.entry.kind == PAYMENT:
                sums[posting.account][0] += posting.amount if side else -posting.amount
            elif one.entry.kind == HOLD and one.entry.expires_on >= date:
                sums[posting.account][1 + side] += posting.amount
    return dict(sums)


def shown(node):
    """What a node tells by itself: the newest entry's number and the balances, which must be those of the entries before it."""
    client = node.client
    answer = client.ask("GetBalances", journal="far", consistency=LOCAL)
    told = {row.account: [int(row.balance), int(row.held_debits), int(row.held_credits)] for row in answer.balances}
    stored = [one for one in client.read("far", consistency=LOCAL) if one.seq <= answer.as_of_seq]
    assert len(stored) == answer.as_of_seq and told == replay(stored), (node.name, answer, replay(stored))
    return answer.as_of_seq


def trial(dir):
    with Cluster(dir) as cluster:
        client = cluster.leader().client
        client.create_journal("far", durability_class=GEO, accounts=["A", "B"])
        client.call("Append", request(client, "p0", PAYMENT, 100))
        client.call("Append", request(client, "h0", HOLD, 30, expires_on=DAY))
        client.call("Append", request(client, "h1", HOLD, 7, expires_on=NEXT_DAY))
        city = [node for node in cluster if node.zone != "c"]
        wait_for_each(city, "shows the three entries", lambda node: shown(node) == PLACED)
        cluster["c1"].pause()
        told = []

        def append(number):
            kinds = [
                lambda: request(client, f"p{number}", PAYMENT, number),
                lambda: request(client, f"h{number}", HOLD, number, expires_on=NEXT_DAY),
            ]
            try:
                client.call("Append", kinds[number % 2](), 3)
                told.append("booked")
            except Refused as refusal:
                told.append(refusal.reason or refusal.code.name)

        cutoff = request(client, "cut", CUTOFF, cutoff=dict(closing=DAY, next=NEXT_DAY))
        cut = lambda: eventually(lambda: client.call("Append", cutoff, 5))
        waiting = start_threads([*(partial(append, number) for number in range(1, 11)), cut])
        while any(thread.is_alive() for thread in waiting[:10]):
            for node in city:
                assert shown(node) == PLACED, node.name
        assert "booked" not in told, told
        refusal = expect_refusal(lambda: client.call("Append", request(client, "late", PAYMENT, 1)), "PLACEMENT_UNREACHABLE")
        assert (refusal.metadata["cause"], refusal.metadata["site"]) == ("site-away", "west"), refusal.metadata
        assert "`tercet policy set --geo adaptive --site-lost west`" in refusal.details, refusal
        cluster["c1"].resume()
        waiting[-1].join()
        wait_for_each(cluster, "shows the cut-off", lambda node: shown(node) > PLACED)
        assert {shown(node) for node in cluster} == {shown(cluster["a1"])}
        return f"{collections.Counter(told)} while the remote site was silent; then {shown(cluster['a1'])} entries"
