"""Settles from a program, in the journal settle-python: settle.py ENDPOINT,ENDPOINT... [CERTS]. Each run fills and settles one session."""

import sys

import tercet.v1 as v1

import tercet

JOURNAL, DATE = "settle-python", "2026-01-05"
#: The bank ICBK has two POSITION accounts.
OWNERS = {"ICBK-1": "ICBK", "ICBK-2": "ICBK", "BKCH": "BKCH"}


def set_up(client: tercet.Client) -> None:
    currencies = [v1.Currency(code="CNY")]
    client.create_journal(v1.CreateJournalRequest(name=JOURNAL, business_date=DATE, currencies=currencies))
    house = v1.AccountRule(account="house", role=v1.AccountRule.SETTLEMENT)
    client.append(JOURNAL, v1.Entry(key="declare-house", kind=v1.Entry.ACCOUNT, business_date=DATE, account=house))
    for account, bank in OWNERS.items():
        client.append(JOURNAL, tercet.declare_position(f"declare-{account}", DATE, account, bank, "CNY", -200_000))


def balance(client: tercet.Client, account: str) -> v1.Balance:
    read: v1.Balance = client.get_balances(v1.GetBalancesRequest(journal=JOURNAL, account=account)).balances[0]
    return read


def pay(client: tercet.Client) -> None:
    session = client.get_session(v1.GetSessionRequest(journal=JOURNAL)).number
    client.append(JOURNAL, tercet.payment(f"out-{session}", DATE, "ICBK-1", "BKCH", 8_000, "CNY"))
    back = tercet.payment(f"back-{session}", DATE, "BKCH", "ICBK-2", 5_000, "CNY")
    try:
        client.append(JOURNAL, back, conditions=[tercet.balance_at_least("BKCH", 10_000, "CNY")])
    except tercet.Refused as refusal:
        print("refused:", refusal.reason, refusal.field)
    # The failed condition has not used up the key.
    client.append(JOURNAL, back, conditions=[tercet.account_unchanged(balance(client, "BKCH"))])
    client.append(JOURNAL, tercet.close_session(f"close-{session}", DATE, session))


def is_covered(plan: v1.SettlementPlan) -> bool:
    """Whether a bank has defaulted, so that money moves by the cover's instructions instead of the nets."""
    return any(risk.kind == v1.SettlementRisk.COVERED for risk in plan.risks)


def is_clear(plan: v1.SettlementPlan) -> bool:
    return not is_covered(plan) and not any(risk.blocks for risk in plan.risks)


def settle(client: tercet.Client, session: int, currency: str) -> None:
    request = v1.PlanSettlementRequest(journal=JOURNAL, session=session, currency=currency)
    plan = client.plan_settlement(request)
    if is_clear(plan) and plan.HasField("prepare"):
        client.append_request(plan.prepare)
        # Only a new plan shows whether PREPARED is at the remote site, and what has happened meanwhile.
        plan = client.plan_settlement(request)
    for risk in plan.risks:
        print("risk:", risk.message, file=sys.stderr)
    if plan.stage != v1.Settlement.PREPARED or not is_clear(plan):
        sys.exit(f"session {session} needs an operator's decision")
    for net in plan.nets:
        print("net:", net.account, net.participant, net.net)
    print("pay in:", plan.pay_in, "pay out:", plan.pay_out)
    # Here the central bank moves the money, and gives the reference.
    request.reference = f"RTGS-{session}-{currency}"
    plan = client.plan_settlement(request)
    if is_covered(plan):
        sys.exit(f"session {session} was covered meanwhile, so an operator must finish it")
    if plan.HasField("finalise"):
        client.append_request(plan.finalise)


def main(endpoints: str, certs: str = "") -> None:
    with tercet.Client(endpoints, certs or None) as client:
        set_up(client)
        pay(client)
        for unsettled in client.unsettled_sessions(JOURNAL):
            for currency in unsettled.currencies:
                settle(client, unsettled.session.number, currency)
        for account in OWNERS:
            print("balance:", account, balance(client, account).balance)
        print("unsettled:", len(client.unsettled_sessions(JOURNAL)))


if __name__ == "__main__":
    main(*sys.argv[1:])
