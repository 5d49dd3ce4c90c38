"""The rules of journals and wallets on five nodes with TLS and the shipped access table, without approvals. Raw gRPC goes through a follower."""

import io
import json
import os
import re
import shutil
import zipfile

import openpyxl
import pytest
from kit import (
    ALONE,
    DAY,
    EXIT_IN_PART,
    EXIT_INPUT,
    EXIT_REFUSED,
    EXIT_UNKNOWN,
    GEO,
    NEXT_DAY,
    ROOT,
    Client,
    Cluster,
    Pki,
    eventually,
    is_denied,
    reason_of,
    wait_for,
)
from kit.console import payment
from kit.production import OPERATOR, REASON, WRITER, A, B, Books, C, account, anyway, note, waiver
from kit.protocol import DECLARED, SESSIONS

ADMIN = "human/sec.wu"
ACCESS = (ROOT / "node/deploy/ansible/example/access.toml").read_text() + ALONE
COVER = f"settle cover 1 --currency CNY --defaulter {A} --paid 0 --share shares.csv --out rtgs"
PADDED = [f"settle-1-CNY-{end} " for end in ("prepared", "step-1", "step-1-part-1", "step-2", "final-1")] + ["deliver-plan-1 "]
PREPARED, FINAL = 1, 2


def cutoff(closing, following):
    return {"key": f"cut-{closing}", "kind": "CUTOFF", "business_date": closing, "cutoff": {"closing": closing, "next": following}}


def prepared(session):
    return {"key": f"prepared-{session}", "kind": "SETTLEMENT", "settlement": {"session": session, "currency": "CNY", "stage": "PREPARED"}}


def write_uncalculated_workbook(path):
    """Its amount is a formula for 2.00, which was saved with its former result, 900.00."""
    book, saved = openpyxl.Workbook(), io.BytesIO()
    book.active.append(["date", "from", "to", "amount", "currency", "id"])
    book.active.append([DAY, A, B, "=1+1", "CNY", "F1"])
    book.calculation.calcMode, book.calculation.calcOnSave = "manual", False
    book.save(saved)
    with zipfile.ZipFile(saved) as old, zipfile.ZipFile(path, "w") as new:
        for name in old.namelist():
            new.writestr(name, re.sub(rb"<v ?/>|<v></v>", b"<v>900</v>", old.read(name)))


def guarded(books, name, currency):
    condition = {"balance_at_least": {"account": name, "currency": currency, "amount": -1}}
    return books.request(note(f"if-{name}-{currency}"), conditions=[condition], on_refusal="REFUSE_ALL_CONDITIONAL")


def with_debt(books):
    """A owes B 100.00 in the closed session 1."""
    books.append(payment("owes", A, B, 100_00), who=WRITER)
    books.close(1)
    return books


def risks(plan, kind):
    return [risk for risk in plan.risks if risk.kind == risk.Kind.Value(kind)]


# --- What the node enforces


def waive(books, doubt, request):
    """The request is doubted, and only an operator who gives a reason can waive that."""
    facts = books.refusal("CONDITION_FAILED", request).metadata
    assert facts["doubt"] == doubt, facts
    books.refusal("PERMISSION_DENIED", waiver(facts["waiver_key"]), WRITER)
    books.refusal("KIND_INVALID", note(facts["waiver_key"]))
    books.append(waiver(facts["waiver_key"]))


def assert_booked_once(books, entry):
    assert [books.append(entry).receipts[0].replayed for _ in range(2)] == [False, True]


def payments_meet_the_rules(books):
    references = {"uetr": "7e2ce700-0000-4000-8000-000000000001"}
    books.append(payment("paid", A, B, 100_00, references=references), who=WRITER)
    for who in (WRITER, OPERATOR):
        books.refusal("KEY_CONFLICT", payment("again", A, B, 100_00, references=references), who)
        books.refusal("LIMIT_EXCEEDED", payment("no-floor", C, B, 1), who)
        books.refusal("ACCOUNT_UNKNOWN", payment("stranger", A, "XXXXCNBJ", 1), who)
        books.refusal("KEY_INVALID", note("padded "), who)
        assert A in books.refusal("ACCOUNT_UNKNOWN", guarded(books, A.lower(), "CNY"), who).message
        assert "CNY" in books.refusal("CURRENCY_UNKNOWN", guarded(books, A, "CYN"), who).message
    books.refusal("ACCOUNT_INVALID", account("padded ", "INTERNAL"))
    for name in ("fund", "HOUSE"):
        books.refusal("PERMISSION_DENIED", payment("take", name, B, 1), WRITER)
    books.append(account("deposits", "TRANSIT"), payment("deposit", "deposits", "fund", 1))
    books.close(1)
    books.refusal("LIMIT_EXCEEDED", payment("unsettled-credit", B, A, 1000_01), WRITER)


def irreversible_steps_need_waivers(books):
    books.append(payment("by-hand", "HOUSE", C, 1))
    waive(books, "settled-by-hand", prepared(1))
    assert_booked_once(books, prepared(1))

    waive(books, "skipped-days", cutoff(DAY, "2026-02-02"))
    books.refusal("CONDITION_FAILED", cutoff(DAY, "2026-02-03"))
    books.refusal("PERMISSION_DENIED", cutoff(DAY, "2026-02-02"), WRITER)
    assert_booked_once(books, cutoff(DAY, "2026-02-02"))
    books.date = "2026-02-02"
    assert_booked_once(books, cutoff(books.date, "2026-02-03"))
    books.date = "2026-02-03"

    day = eventually(lambda: books.client.ask("GetDay", journal=books.name, date=DAY)).day
    hashes = {"day_hash": day.day_hash, "previous_day_hash": day.previous_day_hash}
    seal = {"key": "seal", "kind": "DAY_SEAL", "business_date": DAY, "day_seal": {"date": DAY, **hashes}}
    waive(books, "unsettled", seal)
    assert_booked_once(books, seal)
    assert books.waivers() == [{"author": OPERATOR, "reason": REASON}] * 3


def a_date_that_has_not_begun_needs_a_waiver(books):
    books.date = "2099-01-05"
    waive(books.open(), "future-date", cutoff(books.date, "2099-01-06"))
    assert_booked_once(books, cutoff(books.date, "2099-01-06"))


def steps_in_one_request_are_judged_one_after_the_other(books):
    books.open().append(payment("owes", A, B, 100_00))
    books.append(cutoff(DAY, NEXT_DAY))
    books.date = NEXT_DAY
    later = books.append(payment("back", B, A, 50_00)).receipts[0].session
    books.close(later)
    both = books.request(prepared(1), prepared(later))
    waive(books, "payee-owes", both)
    books.send(both)

    first, second = (books.plan(session).finalise for session in (1, later))
    books.send(first)
    books.run("settle retract 1 --reference RTGS-1")
    second.entries.extend(first.entries)
    assert books.refusal("CONDITION_FAILED", second).metadata["retracted"] == first.entries[0].key


def the_leader_doubts_a_final(books):
    with_debt(books.open()).append(payment("more", A, B, 1_00))
    books.close(2)
    books.append(prepared(1), prepared(2))

    def final(session, reference):
        return books.client.ask("PlanSettlement", journal=books.name, session=session, reference=reference).finalise

    assert books.refusal("CONDITION_FAILED", final(2, "R")).metadata["doubt"] == "earlier-unsettled"
    both = books.request()
    both.entries.extend([*final(1, "R").entries, *final(2, "R").entries])
    assert books.refusal("CONDITION_FAILED", both).metadata["doubt"] == "reference-used"
    books.run(f"account freeze {A}")
    waive(books, "debtor-frozen", final(1, "R"))
    books.send(final(1, "R"))
    books.run(f"account open {A}")
    books.send(final(2, "S"))


def a_fee_hides_no_unfunded_payout(books):
    books.open().run("account declare fees --role internal --fees")
    books.run("account declare equity --role internal --unlimited")
    books.append(payment("fee", A, "fees", 7_00), payment("from-nowhere", "equity", B, 7_00))
    books.close(1)
    books.refuses("settle prepare 1 --out rtgs", '7.00 CNY from "equity"')
    assert books.refusal("CONDITION_FAILED", prepared(1)).metadata["doubt"] == "unfunded"


def a_debt_with_two_figures_is_a_doubt(books):
    with_debt(books.open()).run("settle prepare 1 --out rtgs")
    books.run(COVER)
    books.append({**payment("slip", f"claim:{A}", "fund", 5_00), "kind": "ADJUSTMENT"})
    repay = f"settle repay 1 --currency CNY --defaulter {A} --amount 100.00 --reference R --out rtgs"
    books.refuses(repay, "--anyway=suspect-record")
    books.run("reverse --key slip")
    books.run(repay)


def zero_values_give_every_rule(books):
    assert reason_of(lambda: books.create(accounts="FREE")) == "REQUEST_MALFORMED"
    made = books.create()
    assert (made.all_rules_from, made.accounts, made.days, made.default_class) == (1, DECLARED, SESSIONS, GEO), made
    assert books.create(production=True, accounts="DECLARED_FOR_PRODUCTION").creation_record == made.creation_record
    create = f"journal create {books.name} --currency CNY --business-date {DAY}"
    books.refuses(create, "every rule, sessions", 0)
    for choice in ("--no-sessions", "--class city", "--roll-late"):
        books.refuses(f"{create} {choice}", "JOURNAL_EXISTS")
    books.open()
    for key in PADDED:
        assert books.answer(books.request(note(key)), WRITER).HasField("refused")

    books.refuses("account declare D --participant D --currency CNY --cap 8,000.00", "--role", EXIT_INPUT)
    books.refuses(f"account declare {A.lower()} --role position --participant D", "--anyway=similar-account")
    books.refuses(f"balance {A.lower()} --json", A)
    books.refuses(f"pay fund {A} 0.01 CNY --key empty-fund", "LIMIT_EXCEEDED")
    assert "without a floor" in books.run("account limit fund --unlimited")
    books.run(f"pay fund {A} 0.01 CNY --key empty-fund")

    books.run(f"account limit {B} --currency CNY --ceiling 100.00")
    books.append({"key": "cap", "kind": "ACCOUNT", "account": {"account": B, "limits": [{"currency": "CNY", "floor": -5_00}]}})
    books.refusal("LIMIT_EXCEEDED", payment("over", A, B, 100_01))
    assert "CNY from -5.00;" in books.run(f"account limit {B} --currency CNY --no-ceiling")
    books.append(payment("over", A, B, 100_01))


def a_journal_without_sessions_schedules_nothing_and_its_class_can_be_raised(books):
    create = f"journal create {books.name} --currency CNY --business-date {DAY}"
    books.run(f"{create} --no-sessions --class city")
    books.refuses(create, "no sessions", 0)
    books.run("account declare cash --role internal --unlimited")
    books.run("account declare w1 --role customer", who=WRITER)
    books.refuses("pay cash w1 1.00 CNY --key early --business-date 2099-01-05", "has not begun")
    books.run("journal amend --class geo")
    books.refuses("journal amend --class geo", "done before", 0)
    books.refuses("journal amend --class city", "cannot be lowered")
    assert books.append(payment("in", "cash", "w1", 1)).receipts[0].attestation.durability_class == GEO


def entry(key, kind="PAYMENT", **amounts):
    """Debits are negative."""
    sides = [{"account": name, "side": "CREDIT" if amount > 0 else "DEBIT", "amount": abs(amount), "currency": "CNY"} for name, amount in amounts.items()]
    return {"key": key, "kind": kind, "postings": sides}


def a_writer_keeps_wallets(books):
    """A is the operator's own bank."""
    books.open().run(f"account declare pool --role transit --participant {A}")
    books.run("account declare fees --role internal --fees")
    assert "except as a pool" in books.run("account show pool")
    books.append(account("w1", "CUSTOMER"), entry("top-up", **{B: -300_00, A: 300_00}, pool=-300_00, w1=300_00), who=WRITER)
    for _ in range(2):
        assert "CNY from 0.00 (by default)" in books.run("account declare w2 --role customer", who=WRITER)
    books.run("pay w1 w2 10.00 CNY --key gift", who=WRITER)
    books.run("journal amend --add-currency USD")
    for line, why in (
        ("pay w2 w1 10.01 CNY --key k", "LIMIT_EXCEEDED"),
        ("pay w2 w1 1,000,000.00 USD --key k", "LIMIT_EXCEEDED"),
        (f"pay w1 {B} 1.00 CNY --key k", "four postings"),
        ("pay pool w1 1.00 CNY --key k", "PERMISSION_DENIED"),
        ("account limit w1 --currency CNY --cap 1.00", "PERMISSION_DENIED"),
        ("account declare w3 --role customer --unlimited", "PERMISSION_DENIED"),
        ("account declare w3 --role transit", "PERMISSION_DENIED"),
    ):
        books.refuses(line, why, who=WRITER)
    books.refusal("PERMISSION_DENIED", entry("minted", **{B: -1_00, A: 1_00}, pool=-2_00, w1=2_00), WRITER)

    books.run("account freeze w2", who=WRITER)
    books.refuses("pay w2 w1 1.00 CNY --key k", "ACCOUNT_FROZEN", who=WRITER)
    books.run("account open w2", who=WRITER)
    # This is how salvage books a writer's lost freeze.
    books.append({"key": "lost", "kind": "ACCOUNT", "account": {"account": "w2", "status": "FROZEN"}}, {"key": "tercet-as-writer-1", "kind": "NOTE"})
    books.run("account open w2", who=WRITER)
    books.run("account freeze w2")
    books.refuses("account open w2", "PERMISSION_DENIED", who=WRITER)

    books.run("account declare court --role transit")
    (block,) = books.append(entry("block", "HOLD", w1=-200_00, court=200_00)).receipts
    for verb in ("post", "void"):
        books.refuses(f"hold {verb} block", "PERMISSION_DENIED", who=WRITER)
    void = {"key": "unblock", "kind": "VOID", "link": {"relation": "VOIDS", "key": "block", "content_hash": block.content_hash}}
    books.refusal("PERMISSION_DENIED", books.request(payment("harmless", A, B, 1_00), void), WRITER)
    books.append(entry("out", w1=-50_50, pool=50_00, fees=50, **{A: -50_00, B: 50_00}), who=WRITER)

    refund = "reverse --key out --amount 20.00"
    books.run(refund, who=WRITER)
    books.append(cutoff(DAY, NEXT_DAY))
    books.refuses(refund, "done before", 0, who=WRITER)
    books.run(f"{refund} --refund-key second", who=WRITER)
    books.refuses("reverse --key out --amount 1.00 --refund-key second", "KEY_CONFLICT", who=WRITER)
    books.refuses(f"{refund} --refund-key third", "REVERSAL_EXCEEDS", who=WRITER)
    assert [books.balance(name) for name in ("w1", "pool", "fees", A, B)] == [279_50, -290_00, 50, 290_00, -290_00]

    books.run("account open w2")
    books.run("reverse --key gift --amount 1.00", who=WRITER)
    books.refuses("pay w1 w2 10.00 CNY --key gift", "is not paid again", EXIT_IN_PART, who=WRITER)


def two_lines_with_one_uetr_need_labels(books):
    books.open().run("account declare fees --role internal --fees")

    def write(number, **labels):
        more = {"business_date": DAY, "references": {"uetr": f"7e2ce700-0000-4000-8000-00000000000{number}"}}
        (books.dir / "in.ndjson").write_text("".join(json.dumps(payment(f"{label}{number}-{to}", A, to, 1_00, **more)) + "\n" for to, label in labels.items()))

    write(1, **{B: ""}, fees="tercet-fee:")
    books.run("append --file in.ndjson", who=WRITER)
    write(2, **{B: "", C: ""})
    books.refuses("append --file in.ndjson", "tercet-part:", EXIT_REFUSED, who=WRITER)
    write(2, **{B: "tercet-part:", C: "tercet-part:"})
    books.run("append --file in.ndjson", who=WRITER)
    books.refuses("append --file in.ndjson", "2 known", 0, who=WRITER)


def a_mistyped_access_table_is_refused(books):
    books.open()
    for mistake, likely in (
        ('[[denied]]\nwho = "svc/Gateway-1"', "svc/gateway-"),
        ('[[denied]]\nwho = "svc/gatewya-1"', "svc/gateway-"),
        ('[[denied]]\nwho = "svc/gw-1"', "# intended:"),
        ('[[denied]]\nwho = "node/7"', "# intended:"),
        (f'[[grants]]\nwho = "svc/new"\nroles = ["writer"]\njournals = ["{books.name.capitalize()}"]', books.name),
    ):
        (books.dir / "access.toml").write_text(f"{ACCESS}\n{mistake}\n")
        said = books.run("access apply access.toml", 3, ADMIN)
        assert "ACCESS_REFUSED" in said and likely in said, said


# --- What the commands add


def only_a_mistyped_cut_off_needs_an_override(books):
    with_debt(books.open()).run("session close 2")
    books.run(f"day cut --closing {DAY} --next {NEXT_DAY}")
    books.refuses(f"day seal {DAY} --close-late", "--anyway=unsettled")
    for line in ("settle prepare 1 --out rtgs", "settle final 1 --reference RTGS-1", f"day seal {DAY} --close-late"):
        books.run(line)
    books.run(f"day cut --closing {NEXT_DAY} --next 2026-01-09")
    books.run("day cut --closing 2026-01-09 --next 2026-01-12")
    assert books.waivers() == []

    cut = "day cut --closing 2026-01-12 --next 2026-02-01"
    books.refuses(cut, "--anyway=skipped-days")
    books.refuses(cut + " --anyway", "--anyway", EXIT_INPUT)
    books.refuses(cut + anyway("future-date"), "--anyway=skipped-days")
    books.refuses(cut + " --anyway=skipped-days", "--reason", EXIT_INPUT)
    books.refuses(cut + anyway("skipped-days"), "PERMISSION_DENIED", who=WRITER)
    books.refuses(cut + anyway("skipped-days") + " --dry-run", "would end", 0)
    for _ in range(2):
        books.run(cut + anyway("skipped-days"))
    assert [(one["doubt"], one["author"], one["reason"]) for one in books.waivers()] == [("skipped-days", OPERATOR, REASON)]
    assert books.journal().business_date == "2026-02-01"


def a_cut_file_and_a_preview_take_nothing(books):
    books.run(f"journal create {books.name} --production --currency CNY --business-date {DAY}")
    assert books.journal().production_from == 1
    books.open()
    table, whole = books.dir / "day.csv", f"date,from,to,amount,currency,id\n{DAY},{A},{B},100.00,CNY,T1234\n"
    table.write_text(whole[:-3])
    books.refuses("import day.csv", "--any-sender", EXIT_INPUT, who=WRITER)
    books.refuses(f"import day.csv --sender {A}", "day.csv.done", EXIT_IN_PART, who=WRITER)
    # Yesterday's marker says nothing about today's file, even after both have got new rights.
    (books.dir / "day.csv.done").touch()
    os.utime(books.dir / "day.csv.done", (0, 0))
    books.refuses(f"import day.csv --sender {A}", "day.csv.done", EXIT_IN_PART, who=WRITER)
    table.write_text(whole)
    (books.dir / "day.csv.done").touch()
    books.run(f"import day.csv --sender {A}", who=WRITER)
    assert books.balance(B) == 100_00

    books.close(1)
    books.refuses("deliver --out preview", "--local")
    books.run("deliver --out preview --local")
    books.refuses("deliver --out preview --begin", "--adopt")
    books.run("deliver --out real --begin")
    books.run("deliver --out real")
    assert list((books.dir / "real" / B).iterdir()) and books.waivers() == []


def a_mistyped_sender_and_old_results_of_formulas_move_nothing(books):
    write_uncalculated_workbook(books.open().dir / "day.xlsx")
    books.refuses("import day.xlsx --sender AAAACNBX --answers answers", "no bank, alias or delegate", EXIT_INPUT, who=WRITER)
    assert not any(books.dir.glob("answers/*.csv"))
    books.run(f"account delegate AGENCNBJ --participant {A}")
    line = "import day.xlsx --sender AGENCNBJ"
    books.refuses(line, "--anyway=stale-formulas", EXIT_IN_PART, who=WRITER)
    books.run(line + anyway("stale-formulas"))
    assert books.balance(B) == 900_00 and [one["doubt"] for one in books.waivers()] == ["stale-formulas"]


def the_money_of_a_settlement_repays_no_debt(books):
    with_debt(books.open())
    for line in ("settle prepare 1 --out rtgs", COVER, "settle final 1 --reference RTGS-1"):
        books.run(line)
    books.refuses(f"settle repay 1 --defaulter {A} --amount 100.00 --reference RTGS-1 --out rtgs", "--anyway=unusual-step")


def a_plan_with_more_payees_than_conditions_notices_a_default(books):
    codes = ["CNY", "AUD", "BRL", "CAD", "CHF", "CZK", "DKK", "EUR", "GBP", "HKD", "INR", "NOK", "PLN", "SEK", "SGD", "USD"]
    currencies = [{"code": code} for code in codes]
    books.client.ask("CreateJournal", name=books.name, business_date=DAY, currencies=currencies)
    # The defaulter is the last one by name.
    payees = [f"{number:04}" for number in range(10_000 // len(codes))] + [A]
    cap = [{"currency": "CNY", "floor": -1000_00}]
    books.append(*(account(bank, "POSITION", participant=bank, limits=cap) for bank in (*payees, B, C)), account("HOUSE", "SETTLEMENT", participant="HOUSCNBJ"))
    with_debt(books).append(*(payment(f"to-{bank}", B, bank, 1_00) for bank in payees))
    books.close(2)
    books.run("settle prepare 1 --out rtgs")
    plan = books.client.ask("PlanSettlement", journal=books.name, session=2, currency="CNY")
    books.run(COVER)
    books.refusal("CONDITION_FAILED", plan.prepare)
    again = books.client.ask("PlanSettlement", journal=books.name, session=2, currency="CNY").prepare
    waive(books, "payee-in-default", again)
    books.send(again)


# --- A program gets every protection that the command has


class Command:
    def __init__(self, books):
        self.books = books

    def prepare(self, session, override=None):
        """Whether money moves."""
        flags = anyway(override) if override else ""
        self.said = self.books.run(f"settle prepare {session} --out rtgs-{session}{flags}", (0, 3))
        return any(self.books.dir.glob(f"rtgs-{session}/*.xml"))

    def prepare_without_an_answer(self):
        self.books.run("settle prepare 1 --out rtgs-1 --timeout 3", (3, EXIT_UNKNOWN))
        assert not any(self.books.dir.glob("rtgs-1/*.xml"))

    def finalise(self, override=None):
        """Ends when it is told that session 1 is settled. Returns whether it was told of a cover."""
        line = "settle final 1 --reference RTGS-1 --expect rtgs-1"
        if override:
            self.books.refuses(line, f"--anyway={override}")
            line += anyway(override)
        if is_told := "SETTLEMENT_MISMATCH" in self.books.run(line, (0, 3)):
            shutil.copytree(self.books.dir / "rtgs", self.books.dir / "rtgs-1", dirs_exist_ok=True)
            self.books.run(line)
        return is_told


class Program:
    """Follows the recipe: it appends what a plan gives it, and plans again after PREPARED and after CONDITION_FAILED."""

    def __init__(self, books):
        self.books, self.plan = books, None

    def prepare(self, session, override=None):
        books, self.plan = self.books, self.books.plan(session)
        blocking = [risk for risk in self.plan.risks if risk.blocks]
        self.said = " ".join(risk.message for risk in blocking)
        if blocking and not override:
            return False
        for risk in blocking:
            assert risk.doubt == override, risk
            books.append(waiver(risk.waiver_key))
            self.plan = books.plan(session)
        if self.plan.HasField("prepare"):
            books.send(self.plan.prepare)
        self.plan = books.plan(session)
        # With a reference, the risks of FINAL would block, too.
        plan = books.client.ask("PlanSettlement", journal=books.name, session=session)
        return plan.stage == PREPARED and not any(risk.blocks for risk in plan.risks)

    def prepare_without_an_answer(self):
        request = self.books.plan().prepare
        assert self.books.answer(request, timeout=2).HasField("refused")
        # A leader that has missed the remote site refuses it at once. One that has not leaves it in the city, as this does.
        if self.books.plan().stage != PREPARED:
            request.durability_class = "CITY"
            self.books.send(request)
        plan = self.books.plan()
        assert [risk.blocks for risk in risks(plan, "NOT_AT_REMOTE_SITE")] == [True] and plan.HasField("prepare"), plan

    def finalise(self, override=None):
        if override:
            (risk,) = (risk for risk in self.books.plan().risks if risk.blocks)
            assert risk.doubt == override
            self.books.append(waiver(risk.waiver_key))
        if (answer := self.books.answer(self.plan.finalise)).HasField("refused"):
            assert answer.refused.reason == "CONDITION_FAILED", answer
            self.plan = self.books.plan()
            self.books.send(self.plan.finalise)
        return [(risk.participant, risk.amount) for risk in risks(self.plan, "COVERED")] == [(A, "10000")]


def a_cover_comes_before_final(books, settler):
    assert settler.prepare(1)
    books.run(COVER)
    assert settler.finalise() and books.plan().stage == FINAL


def a_retracted_final_is_sent_again(books, settler):
    assert settler.prepare(1) and not settler.finalise()
    books.run("settle retract 1 --reference RTGS-1")
    assert books.plan().stage == PREPARED
    settler.finalise("reference-used")
    assert books.plan().stage == FINAL and books.balance(A) == 0


def a_payee_is_in_default(books, settler):
    books.append(payment("back", B, A, 10_00), who=WRITER)
    books.close(2)
    assert settler.prepare(1)
    earlier = books.plan(2)
    books.run(COVER)
    books.refusal("CONDITION_FAILED", earlier.prepare)
    assert not settler.prepare(2) and "still owes" in settler.said
    assert books.refusal("CONDITION_FAILED", books.plan(2).prepare).metadata["doubt"] == "payee-in-default"
    assert settler.prepare(2, "payee-in-default") and len(books.waivers()) == 1


def prepared_is_only_in_the_city(cluster, settlers):
    cluster.kill("c1")
    for settler in settlers:
        settler.prepare_without_an_answer()
    for settler in settlers:
        assert settler.prepare(1, "no-remote-site"), settler.said
        assert len(settler.books.waivers()) == 1
    books = settlers[0].books
    raising = {"key": "raise", "kind": "AMENDMENT", "amendment": {"default_class": "GEO"}}
    assert books.refusal("PLACEMENT_UNREACHABLE", raising).metadata["cause"] == "site-away"


STORIES = [
    steps_in_one_request_are_judged_one_after_the_other,
    the_leader_doubts_a_final,
    a_fee_hides_no_unfunded_payout,
    a_debt_with_two_figures_is_a_doubt,
    zero_values_give_every_rule,
    a_journal_without_sessions_schedules_nothing_and_its_class_can_be_raised,
    a_writer_keeps_wallets,
    two_lines_with_one_uetr_need_labels,
    a_mistyped_access_table_is_refused,
    only_a_mistyped_cut_off_needs_an_override,
    a_cut_file_and_a_preview_take_nothing,
    a_mistyped_sender_and_old_results_of_formulas_move_nothing,
    the_money_of_a_settlement_repays_no_debt,
    a_plan_with_more_payees_than_conditions_notices_a_default,
]
SITUATIONS = [a_cover_comes_before_final, a_retracted_final_is_sent_again, a_payee_is_in_default]
SETTLERS = [Command, Program]


@pytest.mark.patient
def trial(dir):
    with Cluster(dir, tls=True) as cluster:
        credentials = {who: Pki.credentials(cluster.pki.client(who)) for who in (OPERATOR, WRITER, ADMIN, "svc/nobody")}
        clients = {who: Client(cluster["b1"].client_port, credentials=credentials[who]) for who in (OPERATOR, WRITER)}
        (dir / "access.toml").write_text(ACCESS)
        # Its creation also asks for the messages by reflection, as a caller whom the table will deny.
        Books(cluster, clients, "first").open().run(f"access apply {dir / 'access.toml'}", who=ADMIN)
        wait_for("the table is in force everywhere", lambda: all(is_denied(node, credentials["svc/nobody"]) for node in cluster))

        for method in ("Append", "AppendMany", "AppendStream"):
            books = Books(cluster, clients, method.lower(), method).open()
            payments_meet_the_rules(books)
            irreversible_steps_need_waivers(books)
            a_date_that_has_not_begun_needs_a_waiver(Books(cluster, clients, f"early-{books.name}", method))
        for number, story in enumerate(STORIES):
            story(Books(cluster, clients, f"story{number}"))

        def settlers(name, **choices):
            return [kind(with_debt(Books(cluster, clients, f"{name}-{at}").open(**choices))) for at, kind in enumerate(SETTLERS)]

        for number, situation in enumerate(SITUATIONS):
            for settler in settlers(f"situation{number}"):
                situation(settler.books, settler)
        prepared_is_only_in_the_city(cluster, settlers("city", default_class="CITY"))
