"""Production journals on five nodes with TLS and the shipped access table, without approvals. Raw gRPC goes through a follower."""

import io
import os
import re
import shutil
import zipfile

import openpyxl
import pytest
from kit import ALONE, DAY, EXIT_IN_PART, EXIT_INPUT, EXIT_UNKNOWN, NEXT_DAY, ROOT, Client, Cluster, Pki, eventually, is_denied, reason_of, wait_for
from kit.console import payment
from kit.production import OPERATOR, REASON, WRITER, A, B, Books, C, account, anyway, note, waiver

ADMIN = "human/sec.wu"
ACCESS = (ROOT / "node/deploy/ansible/example/access.toml").read_text() + ALONE
COVER = f"settle cover 1 --currency CNY --defaulter {A} --share shares.csv --out rtgs"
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


def another_journal_only_warns_until_it_is_amended(books):
    assert reason_of(lambda: books.create(production=True, accounts="DECLARED")) == "REQUEST_MALFORMED"
    books.open(production=False).append(payment("no-floor", C, B, 50_00), who=WRITER)
    assert reason_of(lambda: books.create(production=True, accounts="DECLARED_FOR_PRODUCTION")) == "JOURNAL_EXISTS"
    for name, currency, likely in ((C.lower(), "CNY", C), (C, "CYN", "CNY")):
        (warning,) = books.send(guarded(books, name, currency), WRITER).warnings
        assert likely in warning
    for key in PADDED:
        books.refusal("PERMISSION_DENIED", note(key), WRITER)
    books.append(cutoff(DAY, "2026-02-02"))
    books.date = "2026-02-02"

    amendment = {"key": "production", "kind": "AMENDMENT", "amendment": {"production": True}}
    assert C in books.refusal("ACCOUNT_CONFLICT", amendment).message
    books.append({"key": "floor", "kind": "ACCOUNT", "account": {"account": C, "limits": [{"currency": "CNY", "floor": -50_00}]}})
    books.refusal("PERMISSION_DENIED", amendment, WRITER)
    assert books.append(amendment).receipts[0].seq == books.journal().production_from
    assert books.append(cutoff(DAY, "2026-02-02")).receipts[0].replayed, "a replay is never doubted"
    books.refusal("CONDITION_FAILED", cutoff(books.date, "2026-03-02"))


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


def old_padded_keys_block_nothing(books):
    for line in ("settle prepare 1 --out rtgs", COVER, "settle final 1 --reference RTGS-1", "deliver --out outbox"):
        books.run(line)
    books.run(f"settle repay 1 --currency CNY --defaulter {A} --amount 100.00 --reference LATE --out rtgs")
    assert books.plan().stage == FINAL and books.balance(f"claim:{A}") == 0 and list((books.dir / "outbox" / B).iterdir())


def only_a_mistyped_cut_off_needs_an_override(books):
    with_debt(books.open()).run("session close 2 --strict")
    books.run(f"day cut --closing {DAY} --next {NEXT_DAY}")
    books.refuses(f"day seal {DAY} --close-late", "--anyway=unsettled")
    for line in ("settle prepare 1 --out rtgs", "settle final 1 --reference RTGS-1", f"day seal {DAY} --close-late"):
        books.run(line)
    books.run(f"day cut --closing {NEXT_DAY} --next 2026-01-09")
    books.run("day cut --closing 2026-01-09 --next 2026-01-12")
    assert books.waivers() == []

    cut = "day cut --closing 2026-01-12 --next 2026-02-01"
    books.refuses(cut, "--anyway=skipped-days")
    books.refuses(cut + " --anyway", "--anyway=DOUBT")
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
    books.client.ask("CreateJournal", name=books.name, business_date=DAY, currencies=currencies, accounts="DECLARED", days="SESSIONS")
    # The defaulter is the last one by name.
    payees = [f"{number:04}" for number in range(10_000 // len(codes))] + [A]
    books.append(*(account(bank, "POSITION", participant=bank) for bank in (*payees, B, C)), account("HOUSE", "SETTLEMENT", participant="HOUSCNBJ"))
    with_debt(books).append(*(payment(f"to-{bank}", B, bank, 1_00) for bank in payees))
    books.close(2)
    books.run("settle prepare 1 --out rtgs")
    plan = books.client.ask("PlanSettlement", journal=books.name, session=2, currency="CNY")
    books.run(COVER)
    books.refusal("CONDITION_FAILED", plan.prepare)
    books.send(books.client.ask("PlanSettlement", journal=books.name, session=2, currency="CNY").prepare)


def the_commands_of_journal_check_mend_a_journal(books):
    books.open(production=False).refuses(f"journal amend {books.name} --production", C)
    for line in re.findall(r"(?m)^\s*tercet (.*)$", books.run(f"journal check {books.name}", 3)):
        books.run(line)
    books.run(f"journal check {books.name}")
    assert books.journal().production
    books.refusal("LIMIT_EXCEEDED", payment("no-floor", C, B, 1), WRITER)


# --- A program gets every protection that the command has


class Command:
    def __init__(self, books):
        self.books = books

    def prepare(self, session, override=None):
        """Whether money moves."""
        flags = "" if not override else anyway(override) if self.books.is_production else " --anyway"
        self.said = self.books.run(f"settle prepare {session} --out rtgs-{session}{flags}", (0, 3))
        return any(self.books.dir.glob(f"rtgs-{session}/*.xml"))

    def prepare_without_an_answer(self):
        self.books.run("settle prepare 1 --out rtgs-1 --timeout 3", (3, EXIT_UNKNOWN))
        assert not any(self.books.dir.glob("rtgs-1/*.xml"))

    def finalise(self):
        """Ends when it is told that session 1 is settled. Returns whether it was told of a cover."""
        line = "settle final 1 --reference RTGS-1 --expect rtgs-1"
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
        for risk in blocking if books.is_production else ():
            assert risk.doubt == override, risk
            books.append(waiver(risk.waiver_key))
            self.plan = books.plan(session)
        if self.plan.HasField("prepare"):
            books.send(self.plan.prepare)
        self.plan = books.plan(session)
        return self.plan.stage == PREPARED and not (books.is_production and any(risk.blocks for risk in self.plan.risks))

    def prepare_without_an_answer(self):
        request = self.books.plan().prepare
        assert self.books.answer(request, timeout=2).HasField("refused")
        # A leader that has missed the remote site refuses it at once. One that has not leaves it in the city, as this does.
        if self.books.plan().stage != PREPARED:
            request.durability_class = "CITY"
            self.books.send(request)
        plan = self.books.plan()
        assert [risk.blocks for risk in risks(plan, "NOT_AT_REMOTE_SITE")] == [True] and plan.HasField("prepare"), plan

    def finalise(self):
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
    settler.finalise()
    assert books.plan().stage == FINAL and books.balance(A) == 0


def a_payee_is_in_default(books, settler):
    books.append(payment("back", B, A, 10_00), who=WRITER)
    books.close(2)
    assert settler.prepare(1)
    earlier = books.plan(2)
    books.run(COVER)
    books.refusal("CONDITION_FAILED", earlier.prepare)
    assert not settler.prepare(2) and "still owes" in settler.said
    if books.is_production:
        assert books.refusal("CONDITION_FAILED", books.plan(2).prepare).metadata["doubt"] == "payee-in-default"
    assert settler.prepare(2, "payee-in-default") and len(books.waivers()) == books.is_production


def prepared_is_only_in_the_city(cluster, settlers):
    cluster.kill("c1")
    for settler in settlers:
        settler.prepare_without_an_answer()
    for settler in settlers:
        assert settler.prepare(1, "no-remote-site"), settler.said
        assert len(settler.books.waivers()) == settler.books.is_production


STORIES = [
    steps_in_one_request_are_judged_one_after_the_other,
    another_journal_only_warns_until_it_is_amended,
    a_mistyped_access_table_is_refused,
    only_a_mistyped_cut_off_needs_an_override,
    a_cut_file_and_a_preview_take_nothing,
    a_mistyped_sender_and_old_results_of_formulas_move_nothing,
    the_money_of_a_settlement_repays_no_debt,
    a_plan_with_more_payees_than_conditions_notices_a_default,
    the_commands_of_journal_check_mend_a_journal,
]
SITUATIONS = [a_cover_comes_before_final, a_retracted_final_is_sent_again, a_payee_is_in_default]
SETTLERS = [(Command, True), (Program, True), (Command, False), (Program, False)]


@pytest.mark.patient
@pytest.mark.covers("journal check")
def trial(dir):
    with Cluster(dir, tls=True) as cluster:
        credentials = {who: Pki.credentials(cluster.pki.client(who)) for who in (OPERATOR, WRITER, ADMIN, "svc/nobody")}
        clients = {who: Client(cluster["b1"].client_port, credentials=credentials[who]) for who in (OPERATOR, WRITER)}
        padded = Books(cluster, clients, "padded").open(production=False)
        padded.append(*map(note, PADDED), who=WRITER)
        (padded.dir / "access.toml").write_text(ACCESS)
        padded.run("access apply access.toml", who=ADMIN)
        wait_for("the table is in force everywhere", lambda: all(is_denied(node, credentials["svc/nobody"]) for node in cluster))
        old_padded_keys_block_nothing(with_debt(padded))

        for method in ("Append", "AppendMany", "AppendStream"):
            books = Books(cluster, clients, method.lower(), method).open()
            payments_meet_the_rules(books)
            irreversible_steps_need_waivers(books)
            a_date_that_has_not_begun_needs_a_waiver(Books(cluster, clients, f"early-{books.name}", method))
        for number, story in enumerate(STORIES):
            story(Books(cluster, clients, f"story{number}"))

        def settlers(name, kinds):
            return [kind(with_debt(Books(cluster, clients, f"{name}-{at}").open(production))) for at, (kind, production) in enumerate(kinds)]

        for number, situation in enumerate(SITUATIONS):
            for settler in settlers(f"situation{number}", SETTLERS):
                situation(settler.books, settler)
        # Only a production journal has a waiver by which a program goes on without the remote site.
        prepared_is_only_in_the_city(cluster, settlers("city", SETTLERS[:3]))
