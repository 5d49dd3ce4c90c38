"""A clearing day in the journal clearing-python: clearing.py ENDPOINT,ENDPOINT... [CERTS]. Running it again books nothing twice."""

import sys

import tercet.v1 as v1

import tercet

JOURNAL, DATE, NEXT_DATE = "clearing-python", "2026-01-05", "2026-01-06"


def pay(client: tercet.Client, digits: int) -> None:
    def stored(key: str) -> v1.StoredEntry:
        return client.get_entry(v1.GetEntryRequest(journal=JOURNAL, key=key))

    for bank in ("ICBK", "BKCH"):
        client.append(JOURNAL, tercet.declare_position(f"declare-{bank}", DATE, bank, bank, "CNY", tercet.minor_units("-2000.00", digits)))
    order = tercet.payment("order-1", DATE, "ICBK", "BKCH", tercet.minor_units("1250.00", digits), "CNY")
    order.references.end_to_end_id = "E2E-1"
    print("booked as", client.append(JOURNAL, order)[0].seq)
    # The refusal is recorded, so it is final for this key.
    refusal = client.append(JOURNAL, tercet.payment("order-2", DATE, "ICBK", "BKCH", 80_000, "CNY"), record_refusals=True)[0].refused
    print("refused:", refusal.reason)

    client.append(JOURNAL, tercet.hold("hold-1", DATE, "BKCH", "ICBK", 5_000, "CNY"), tercet.hold("hold-2", DATE, "BKCH", "ICBK", 1, "CNY"))
    client.append(JOURNAL, tercet.post_hold("post-1", DATE, stored("hold-1")), tercet.void_hold("void-2", DATE, stored("hold-2")))
    print("open holds:", len(client.list_holds(v1.ListHoldsRequest(journal=JOURNAL)).holds))
    client.append(JOURNAL, tercet.payment("order-3", DATE, "ICBK", "BKCH", 700, "CNY"))
    [receipt] = client.append(JOURNAL, tercet.reversal("undo-3", DATE, stored("order-3")))

    with client.tail(JOURNAL, tercet.Cursor(receipt.seq, receipt.chain_hash)) as tail:
        client.append(JOURNAL, tercet.cutoff("cutoff", DATE, NEXT_DATE))
        entry, _ = next(tail)
        print("tail:", entry.entry.key)
    # The cut-off has opened session 2 for the next date, and session 3 for late entries. Closing that freezes the date.
    client.append(JOURNAL, tercet.close_session("freeze", DATE, 3))


def report(client: tercet.Client, digits: int) -> None:
    print("session 1 has entries:", client.get_session(v1.GetSessionRequest(journal=JOURNAL, number=1)).entries)
    for position in client.get_positions(v1.GetPositionsRequest(journal=JOURNAL, session=1)).positions:
        print("position:", position.participant, tercet.decimal_amount(position.position, digits))
    for page in tercet.pages(client.list_accounts, v1.ListAccountsRequest(journal=JOURNAL, page_size=1)):
        for account in page.accounts:
            print("account:", account.rule.account)
    print("available:", client.get_account(v1.GetAccountRequest(journal=JOURNAL, account="ICBK")).balances[0].available)
    print("sum:", sum(int(row.balance) for row in client.stream_balances(v1.StreamBalancesRequest(journal=JOURNAL)).balances))
    for line in client.get_statement(v1.GetStatementRequest(journal=JOURNAL, account="BKCH", from_date=DATE)).lines:
        print("statement:", line.key, line.balance)
    for found in client.find_entries(v1.FindEntriesRequest(journal=JOURNAL, references=["E2E-1"])).entries:
        print("found:", found.entry.key)
    print("frozen:", client.get_day(v1.GetDayRequest(journal=JOURNAL)).day.date)
    print("listed:", sum(journal.name == JOURNAL for journal in client.list_journals(v1.ListJournalsRequest()).journals))
    print("read:", *(entry.entry.key for entry, _ in client.read(JOURNAL)))


def main(endpoints: str, certs: str = "") -> None:
    with tercet.Client(endpoints, certs or None) as client:
        request = v1.CreateJournalRequest(name=JOURNAL, business_date=DATE, currencies=[v1.Currency(code="CNY")])
        digits = tercet.digits_of(client.create_journal(request), "CNY")
        pay(client, digits)
        report(client, digits)


if __name__ == "__main__":
    main(*sys.argv[1:])
