"""A month of clearing through the command line, and its replay in plain Python."""

import csv
import json
import os
import random
import subprocess
import sys
import tempfile
import uuid
from collections import Counter
from dataclasses import dataclass, field, replace
from datetime import date, timedelta
from pathlib import Path
from string import ascii_uppercase
from typing import Any, NamedTuple
from xml.etree import ElementTree

from kit import CITY, EXIT_IN_PART, EXIT_REFUSED, EXIT_UNKNOWN, ROOT, TERCET, json_lines, postings, wait_for
from kit.iso_messages import agent, decimal, minor, tag
from kit.survivors import take_over


def setting(name: str, default: int) -> int:
    return int(os.environ.get(f"TERCET_MONTH_{name}", default))


DAYS, PAYMENTS, KILLS, SEED = setting("DAYS", 30), setting("PAYMENTS", 300), setting("KILLS", 10), setting("SEED", 1)
BANKS = [f"BK{first}{second}CNBJ" for first in ascii_uppercase for second in ascii_uppercase][: setting("BANKS", 50)]
# Weekdays. The last one only takes the remaining settlements.
DATES = [str(day) for day in (date(2026, 1, 5) + timedelta(n) for n in range(2 * DAYS + 7)) if day.weekday() < 5][: DAYS + 1]
ROUNDS, TAKEOVER_DAY = 3, DAYS // 2
JOURNAL, HOUSE = "month", "HOUSCNBJ"
# The commands during which the leader is killed, in turn. An empty one: between two commands.
KILLED_DURING = ["import", "", "settle final", "day seal", "", "import", "settle prepare", "", "day cut", ""]


@dataclass(frozen=True)
class Transfer:
    """A payment, a return or an adjustment. A return has the id of its payment as `returns`."""

    kind: str
    id: str
    date: str
    payer: str
    payee: str
    amount: int
    uetr: str = ""
    returns: str = ""
    # Its MsgId. A row of a table has none.
    message: str = ""


class Line(NamedTuple):
    """A posting, as a statement shows it. Debits are negative."""

    date: str
    session: int
    kind: str
    amount: int
    counterparty: str
    transaction_id: str


@dataclass
class Session:
    number: int
    date: str
    nets: Counter[str] = field(default_factory=Counter)

    def positions(self) -> dict[str, int]:
        return {bank: net for bank, net in self.nets.items() if net}


class Replay:
    """The rules of docs/clearing/journals.md, import.md and settlement.md."""

    def __init__(self, caps: dict[str, int]) -> None:
        self.caps = caps
        self.sessions: list[Session] = []
        self.unsettled: list[Session] = []
        self.open = self._begin(DATES[0])
        self.late: Session | None = None
        self.lines: dict[str, list[Line]] = {bank: [] for bank in BANKS}
        self.answers: dict[Transfer, str] = {}
        # Of each booked payment: the date in which it lies, and what is not returned.
        self.booked_on: dict[str, str] = {}
        self.left: dict[str, int] = {}

    def _begin(self, day: str) -> Session:
        self.sessions.append(Session(len(self.sessions) + 1, day))
        self.unsettled.append(self.sessions[-1])
        return self.sessions[-1]

    def close(self) -> None:
        self.open = self._begin(self.open.date)

    def cut(self, next_day: str) -> None:
        self.open, self.late = self._begin(next_day), self._begin(self.open.date)

    def closed(self) -> list[Session]:
        """Those that can be settled."""
        return [session for session in self.unsettled if session is not self.open and session is not self.late]

    def settle(self, session: Session) -> None:
        self.unsettled.remove(session)
        for bank, net in session.positions().items():
            self.lines[bank].append(Line(self.open.date, self.open.number, "SETTLEMENT", -net, "", ""))

    def answer(self, one: Transfer) -> str:
        """Books it if it may be. The same transaction of the same message gets its first answer."""
        if one not in self.answers:
            self.answers[one] = self._book(one)
        return self.answers[one]

    def _session_of(self, one: Transfer) -> Session | None:
        if one.date == self.open.date:
            return self.open
        if not self.late or one.date != self.late.date:
            return None
        is_rolled = one.kind == "PAYMENT" or (one.kind == "REVERSAL" and self.booked_on[one.returns] > one.date)
        return self.open if is_rolled else self.late

    def _book(self, one: Transfer) -> str:
        if one.id in self.booked_on:
            return "RJCT AM05"
        if not (session := self._session_of(one)):
            return "RJCT TM01"
        if one.returns and one.amount > self.left[one.returns]:
            return "RJCT AM09" if self.left[one.returns] else "RJCT AM05"
        owed = sum(max(0, one.amount * (other is session) - other.nets[one.payer]) for other in self.unsettled)
        if owed > self.caps[one.payer]:
            return "RJCT AM04"
        for bank, other, amount in ((one.payer, one.payee, -one.amount), (one.payee, one.payer, one.amount)):
            session.nets[bank] += amount
            self.lines[bank].append(Line(session.date, session.number, one.kind, amount, other, one.returns or one.id))
        if one.returns:
            self.left[one.returns] -= one.amount
        elif one.kind == "PAYMENT":
            self.booked_on[one.id], self.left[one.id] = session.date, one.amount
        return "ACSP" if session.date == one.date else "ACWC"

    def statement(self, bank: str, first: str, last: str) -> tuple[int, list[Line], int]:
        """The opening balance, the lines, and the closing balance."""
        opening = sum(line.amount for line in self.lines[bank] if line.date < first)
        lines = sorted((line for line in self.lines[bank] if first <= line.date <= last), key=lambda line: line.date)
        return opening, lines, opening + sum(line.amount for line in lines)


def message(definition: str, root: str, transfers: list[Transfer], transactions: list[str]) -> str:
    total = decimal(sum(one.amount for one in transfers))
    counts = tag("NbOfTxs", str(len(transfers))) + tag("CtrlSum", total)
    header = tag("GrpHdr", tag("MsgId", transfers[0].message), tag("CreDtTm", f"{transfers[0].date}T09:00:00Z"), counts)
    return f'<Document xmlns="urn:iso:std:iso:20022:tech:xsd:{definition}">{tag(root, header, *transactions)}</Document>'


def pacs008(payments: list[Transfer]) -> str:
    def transaction(one: Transfer) -> str:
        ids = tag("PmtId", tag("EndToEndId", f"E{one.id}"), tag("TxId", one.id), tag("UETR", one.uetr))
        terms = f'<IntrBkSttlmAmt Ccy="CNY">{decimal(one.amount)}</IntrBkSttlmAmt>' + tag("IntrBkSttlmDt", one.date)
        return tag("CdtTrfTxInf", ids, terms, agent("DbtrAgt", one.payer), agent("CdtrAgt", one.payee)) + "\n"

    return message("pacs.008.001.08", "FIToFICstmrCdtTrf", payments, [transaction(one) for one in payments])


def table(payments: list[Transfer]) -> str:
    rows = [f"{one.id},{one.date},{one.payer},{one.payee},{decimal(one.amount)},CNY,E{one.id},{one.uetr}\n" for one in payments]
    return "id,date,from,to,amount,currency,end_to_end_id,uetr\n" + "".join(rows)


class Banks:
    """Makes what the banks send."""

    def __init__(self, dice: random.Random, replay: Replay) -> None:
        self.dice, self.replay, self.count = dice, replay, 0
        self.sent: dict[str, Transfer] = {}
        self.resent: set[str] = set()

    def name(self, prefix: str) -> str:
        self.count += 1
        return f"{prefix}{self.count}"

    def transfer(self, kind: str, day: str) -> Transfer:
        payer, payee = self.dice.sample(BANKS, 2)
        return Transfer(kind, self.name(kind[0]), day, payer, payee, self.dice.randint(1, self.dice.choice([10**4, 10**6, 10**7])))

    def payment(self, message: str) -> Transfer:
        """One in ten has yesterday's date, and half have a UETR."""
        today = DATES.index(self.replay.open.date)
        one = self.transfer("PAYMENT", DATES[max(0, today - (self.dice.random() < 0.1))])
        uetr = str(uuid.UUID(int=self.dice.getrandbits(128), version=4)) if self.dice.random() < 0.5 else ""
        self.sent[one.id] = replace(one, uetr=uetr, message=message)
        return self.sent[one.id]

    def again(self, message: str) -> list[Transfer]:
        """Recent payments under a new MsgId: one that is booked, and some that were rejected."""
        recent = [one for one in list(self.sent.values())[-PAYMENTS:] if one.id not in self.resent and one in self.replay.answers]
        booked, rejected = ([one for one in recent if (one.id in self.replay.booked_on) == wanted] for wanted in (True, False))
        chosen = booked[:1] + rejected[:4]
        self.resent.update(one.id for one in chosen)
        return [replace(one, message=message) for one in chosen]

    def returns(self, message: str) -> list[Transfer]:
        """Whole, partial, excessive and repeated returns, of recent payments and of any. Some are for the late session."""
        booked, late = list(self.replay.booked_on), self.replay.late
        chosen = [self.dice.choice(booked[-self.dice.choice([PAYMENTS, len(booked)]) :]) for _ in range(PAYMENTS // 10) if booked]
        returns = []
        for paid in (self.sent[id] for id in chosen + chosen[:2]):
            day = late.date if late and paid.date <= late.date and self.dice.random() < 0.5 else self.replay.open.date
            amount = self.dice.choice([paid.amount, self.dice.randint(1, paid.amount)])
            uetr = self.dice.choice([paid.uetr, ""])
            returns.append(Transfer("REVERSAL", self.name("R"), day, paid.payee, paid.payer, amount, uetr, paid.id, message))
        return returns

    def pacs004(self, returns: list[Transfer]) -> str:
        """Without a UETR, a return names its payment by TxId and date, or only by the end-to-end id."""

        def transaction(one: Transfer) -> str:
            by_tx_id = not one.uetr and self.dice.random() < 0.5
            ids = tag("OrgnlEndToEndId", f"E{one.returns}") + tag("OrgnlTxId", one.returns * by_tx_id) + tag("OrgnlUETR", one.uetr)
            terms = f'<RtrdIntrBkSttlmAmt Ccy="CNY">{decimal(one.amount)}</RtrdIntrBkSttlmAmt>' + tag("IntrBkSttlmDt", one.date)
            original = tag("OrgnlTxRef", tag("IntrBkSttlmDt", self.sent[one.returns].date * by_tx_id))
            return tag("TxInf", tag("RtrId", one.id), ids, terms, agent("InstgAgt", one.payer), agent("InstdAgt", one.payee), original)

        return message("pacs.004.001.09", "PmtRtr", returns, [transaction(one) for one in returns])

    def fill(self, inbox: Path) -> list[Transfer]:
        """Writes a session's files. Returns their transactions in the order in which they are booked."""
        first, last = self.name("M"), self.name("M")
        returns, again = self.returns(self.name("M")), self.again(last)
        one, two, three = ([self.payment(message) for _ in range(PAYMENTS // 3)] for message in (first, "", last))
        inbox.mkdir()
        if returns:
            (inbox / "0.xml").write_text(self.pacs004(returns))
        (inbox / "1.xml").write_text(pacs008(one))
        (inbox / "2.csv").write_text(table(two))
        (inbox / "2.csv.done").touch()
        (inbox / "3.xml").write_text(pacs008(again + three))
        return one + two + again + three + returns


class Operator:
    """Runs commands against all five nodes, and kills the leader when that is due."""

    def __init__(self, cluster: Any) -> None:
        self.cluster = cluster
        self.endpoint = ["--endpoint", cluster.endpoints]
        self.due: list[str] = []
        self.is_whole = True
        self.kills, self.interrupted = 0, 0
        self.stderr = ""

    def text(self, *words: object, code: int = 0, journal: bool = True) -> str:
        """What a command prints. It is repeated where its message says so: a busy machine loses leaders and sites by itself."""
        command = [str(TERCET), *map(str, words), *["--journal", JOURNAL] * journal, *self.endpoint]
        verb = next((verb for verb in self.due if verb and verb.split() == command[1 : 2 + verb.count(" ")]), None)
        if verb and self.is_whole and self._interrupt(command, code):
            self.due.remove(verb)

        def decided() -> subprocess.CompletedProcess[str] | None:
            done = subprocess.run(command, capture_output=True, encoding="utf-8", timeout=300, check=False)
            if not (self.is_whole and asks_for_repetition(done.returncode, done.stderr)):
                return done
            print(f"repeating {command[1:4]}: {done.stderr}", flush=True)
            return None

        done = wait_for(f"{command} is decided", decided, pause=0.5)
        assert done.returncode == code, f"{command}: exit code {done.returncode}\n{done.stderr[-2000:]}"
        self.stderr = done.stderr
        return str(done.stdout)

    def rows(self, *words: object, code: int = 0) -> list[Any]:
        return json_lines(self.text(*words, "--json", code=code))

    def kill_between_commands(self) -> None:
        while self.is_whole and "" in self.due:
            self.due.remove("")
            leader = self.cluster.leader()
            leader.kill()
            self._bring_back(leader)

    def _interrupt(self, command: list[str], code: int) -> bool:
        """Kills the leader as soon as the command has reached its log, and every second time the command, too. False: it was faster."""
        leader = self.cluster.leader()
        before = wait_for("the leader's status", leader.group).last_index
        with tempfile.TemporaryFile("w+") as stderr:
            process = self.cluster.spawn(command, stdout=subprocess.DEVNULL, stderr=stderr)
            wait_for("a write", lambda: process.poll() is not None or ((now := leader.group()) and now.last_index > before), pause=0)
            is_hit = process.poll() is None
            if is_hit:
                leader.kill()
                self.interrupted += 1
                if self.interrupted % 2 == 0:
                    process.kill()
            ended = process.wait(300)
            stderr.seek(0)
            said = stderr.read()
        assert ended in (code, -9) or asks_for_repetition(ended, said), f"{command}: exit code {ended}\n{said[-2000:]}"
        if is_hit:
            self._bring_back(leader)
        return is_hit

    def _bring_back(self, killed: Any) -> None:
        self.kills += 1
        self.cluster.leader()
        killed.start()
        self.cluster.whole()


def asks_for_repetition(code: int, stderr: str) -> bool:
    return code == EXIT_UNKNOWN or (code in (EXIT_REFUSED, EXIT_IN_PART) and "remote site" in stderr)


def statement_in_csv(text: str) -> tuple[int, list[Line], int]:
    """Also checks the running balances."""
    opening, *entries, closing = csv.DictReader(text.removeprefix("\ufeff").splitlines())
    assert (opening["type"], closing["type"]) == ("opening", "closing"), text[:300]
    balance, lines = minor(opening["balance"]), []
    for row in entries:
        amount = minor(row["amount"]) * {"CREDIT": 1, "DEBIT": -1}[row["side"]]
        balance += amount
        assert minor(row["balance"]) == balance, row
        # Tercet chooses the id of a settlement.
        id = "" if row["kind"] == "SETTLEMENT" else row["transaction_id"]
        lines.append(Line(row["date"], int(row["session"]), row["kind"], amount, row["counterparty"], id))
    return minor(opening["balance"]), lines, minor(closing["balance"])


def signed(element: ElementTree.Element) -> int:
    """The amount of a camt's balance or entry."""
    return minor(element.findtext("{*}Amt")) * {"CRDT": 1, "DBIT": -1}[element.findtext("{*}CdtDbtInd", "")]


def expect(found: Any, due: Any, what: object) -> None:
    """Names the first difference."""
    if isinstance(found, list | tuple) and isinstance(due, list | tuple) and found != due and not isinstance(due, Line):
        for at, (one, other) in enumerate(zip(found, due, strict=False)):
            expect(one, other, f"{what} [{at}]")
        expect(len(found), len(due), f"the length of {what}")
    assert found == due, f"{what}: Tercet has {found}, and the replay {due}"


class Month:
    """Takes each step in Tercet and in the replay, and compares them."""

    def __init__(self, cluster: Any, dir: Path) -> None:
        self.cluster, self.dir, self.dice = cluster, dir, random.Random(SEED)
        self.replay = Replay({bank: self.dice.randint(1, 4) * 5 * 10**6 for bank in BANKS})
        self.banks, self.tercet = Banks(self.dice, self.replay), Operator(cluster)
        self.prepared: set[int] = set()
        self.hashes: dict[str, str] = {}
        self.seen: Counter[str] = Counter()

    def open(self) -> None:
        self.tercet.text("journal", "create", JOURNAL, "--currency", "CNY", "--business-date", DATES[0], "--roll-late", journal=False)
        self.tercet.text("account", "declare", HOUSE, "--role", "settlement", "--participant", HOUSE)
        for bank, cap in self.replay.caps.items():
            limit = ["--currency", "CNY", f"--floor=-{decimal(cap)}"]
            self.tercet.text("account", "declare", bank, "--role", "position", "--participant", bank, *limit)

    def book(self, inbox: Path, transfers: list[Transfer]) -> None:
        due = [(one.returns or one.id, self.replay.answer(one)) for one in transfers]
        code = EXIT_IN_PART * any(answer.startswith("RJCT") for _, answer in due)
        rows = self.tercet.rows("import", inbox, "--any-sender", "--answers", self.dir / "answers", code=code)
        expect([(row["end_to_end_id"][1:], f"{row['status']} {row['reason']}".strip()) for row in rows], due, inbox.name)

    def adjust(self, late: Session) -> None:
        transfers, file = [self.banks.transfer("ADJUSTMENT", late.date) for _ in range(5)], self.dir / "adjustments.ndjson"

        def entry(one: Transfer) -> str:
            paid, references = postings(one.payer, one.payee, str(one.amount)), {"transactionId": one.id}
            return json.dumps({"key": one.id, "kind": one.kind, "businessDate": one.date, "postings": paid, "references": references})

        file.write_text("\n".join(map(entry, transfers)))
        due = [self.replay.answer(one) != "ACSP" for one in transfers]
        receipts = self.tercet.rows("append", "--file", file, "--record-refusals", code=EXIT_IN_PART * any(due))
        expect(["refused" in receipt for receipt in receipts], due, f"the adjustments of {late.date}")

    def seal(self, day: str) -> None:
        """Ends the date's late session, and settles all that is closed first."""
        if self.replay.late:
            self.tercet.text("session", "close", self.replay.late.number)
            self.replay.late = None
        self.settle(leave=0)
        for sealed in self.tercet.rows("day", "seal", day):
            assert not sealed["different"] and self.hashes.setdefault(sealed["date"], sealed["day_hash"]) == sealed["day_hash"], sealed

    def prepare(self, session: Session, *flags: str) -> None:
        rows = self.tercet.rows("positions", "--session", session.number)
        expect({row["participant"]: int(row["position"]) for row in rows if row["position"] != "0"}, session.positions(), session.number)
        folder = self.dir / f"rtgs-{session.number}"
        self.tercet.text("settle", "prepare", session.number, "--out", folder, "--value-date", self.replay.open.date, *flags)
        paid = []
        for root in (ElementTree.parse(file) for file in folder.glob("*.xml")):
            transfers = root.findall(".//{*}CdtTrfTxInf")
            amounts = [minor(one.findtext("{*}IntrBkSttlmAmt")) for one in transfers]
            half = sum(net for net in session.nets.values() if net > 0)
            expect((sum(amounts), minor(root.findtext(".//{*}TtlIntrBkSttlmAmt"))), (half, half), f"the sum in {folder}")
            for one, amount in zip(transfers, amounts, strict=True):
                paid.append((one.findtext("{*}Dbtr//{*}BICFI", ""), one.findtext("{*}Cdtr//{*}BICFI", ""), amount))
        due = [(HOUSE, bank, net) if net > 0 else (bank, HOUSE, -net) for bank, net in session.positions().items()]
        expect(sorted(paid), sorted(due), folder.name)
        self.prepared.add(session.number)

    def finalise(self, session: Session) -> None:
        number, folder = session.number, self.dir / f"notices-{session.number}"
        self.tercet.text("settle", "final", number, "--reference", f"RTGS-{number}", "--out", folder, "--expect", self.dir / f"rtgs-{number}")
        self.seen["out of order"] += session is not self.replay.closed()[0]
        self.replay.settle(session)
        notices = [ElementTree.parse(file) for file in folder.glob("*.xml")]
        told = {root.findtext(".//{*}Acct/{*}Nm"): -sum(map(signed, root.iterfind(".//{*}Ntry"))) for root in notices}
        expect({bank: net for bank, net in told.items() if net}, session.positions(), folder.name)

    def settle(self, leave: int) -> None:
        """Settles closed sessions in any order, but one at a time: the last may stay prepared, and is the first next time."""
        waiting = self.replay.closed()
        self.dice.shuffle(waiting)
        waiting.sort(key=lambda session: session.number not in self.prepared)
        count = max(len(waiting) - leave, sum(session.number in self.prepared for session in waiting))
        for session in waiting[:count]:
            if session.number not in self.prepared:
                self.prepare(session)
            self.finalise(session)
        if waiting[count:] and self.dice.random() < 0.3:
            self.prepare(waiting[count])

    def session(self, day: int, round: int) -> None:
        inbox = self.dir / f"inbox-{self.replay.open.number}"
        self.book(inbox, self.banks.fill(inbox))
        if late := self.replay.late:
            self.adjust(late)
            if (day, round) == (TAKEOVER_DAY, 1):
                self.lose_the_city(late)
            # Otherwise the next cut-off closes the late session, and the next seal takes both dates.
            elif day != TAKEOVER_DAY and self.dice.random() < 0.4:
                self.seal(late.date)
        if round < ROUNDS - 1:
            self.tercet.text("session", "close", self.replay.open.number)
            self.replay.close()
        else:
            self.tercet.text("day", "cut", "--closing", DATES[day], "--next", DATES[day + 1])
            self.replay.cut(DATES[day + 1])
        self.settle(leave=self.dice.randint(0, 3))

    def lose_the_city(self, late: Session) -> None:
        """The city is lost right after a seal and an import. The remote site has both, so the same files book nothing."""
        self.seal(late.date)
        inbox = self.dir / "inbox-last"
        transfers = self.banks.fill(inbox)
        self.book(inbox, transfers)
        before = self.tercet.rows("balance")
        self.take_over()
        expect(self.tercet.rows("balance"), before, "the balances after the takeover")
        assert self.tercet.rows("day", "show", late.date)[0]["seal"]
        self.fail_back()

    def take_over(self) -> None:
        self.tercet.is_whole = False
        self.cluster.kill(*CITY)
        take_over(self.cluster["c1"])

    def fail_back(self) -> None:
        """Brings the city back, and ends the recovery."""
        for node in (self.cluster[name] for name in CITY):
            self.tercet.text("rejoin", "--data-dir", node.dir, journal=False)
            node.start("--join")
        self.tercet.text("salvage", *self.cluster.dir.glob("*.epoch-*"), "--book", journal=False)
        # It is refused while a node does not answer, as happens on a busy machine.
        wait_for("the city votes again", lambda: self.cluster["c1"].command("failback")[0], patience=180, pause=0.5)
        self.cluster.whole()
        self.tercet.is_whole = True

    def live(self) -> None:
        # Early enough for each kill to meet its command.
        kills = [(self.dice.randrange(ROUNDS * DAYS * 4 // 5), KILLED_DURING[n % len(KILLED_DURING)]) for n in range(KILLS)]
        for turn in range(DAYS * ROUNDS):
            self.tercet.due += [verb for when, verb in kills if when == turn]
            self.tercet.kill_between_commands()
            self.session(*divmod(turn, ROUNDS))
        self.seal(DATES[-2])
        self.tercet.due = [""] * len(self.tercet.due)
        self.tercet.kill_between_commands()

    def audit_days(self) -> None:
        """Each date is sealed, opens as the one before has closed, and has the replay's statements in its pack."""
        previous_hash, closings = "00" * 32, dict[str, int]()
        for at, day in enumerate(DATES[:-1]):
            (shown,) = self.tercet.rows("day", "show", day, "--balances")
            assert shown["seal"] and shown["previous_day_hash"] == previous_hash, shown
            previous_hash = shown["day_hash"]
            assert self.hashes.get(day, previous_hash) == previous_hash, day
            expect(sorted(shown["sessions"]), [one.number for one in self.replay.sessions if one.date == day], f"the sessions of {day}")
            balances = [{row["account"]: int(row[end]) for row in shown["balances"] if row[end] != "0"} for end in ("opening", "closing")]
            assert balances[0] == closings, f"{day} opens with {balances[0]}, after {closings}"
            closings, pack = balances[1], self.dir / f"pack-{day}"
            self.tercet.text("pack", "make", day, "--out", pack)
            due = {bank: self.replay.statement(bank, day, day) for bank in BANKS}
            expect(closings, {bank: closing for bank, (_, _, closing) in due.items() if closing}, f"the closings of {day}")
            for bank, (opening, lines, closing) in due.items():
                folder = pack / "banks" / bank
                if not (opening or lines):
                    assert not folder.exists(), folder
                    continue
                expect(statement_in_csv((folder / "statement.csv").read_text(encoding="utf-8")), due[bank], folder)
                root = ElementTree.parse(folder / "camt053.xml")
                amounts = [list(map(signed, root.iterfind(f".//{{*}}{name}"))) for name in ("Bal", "Ntry")]
                expect(amounts, [[opening, closing], [line.amount for line in lines]], folder)
            if at and at in (1, TAKEOVER_DAY - 1, TAKEOVER_DAY, TAKEOVER_DAY + 1, DAYS - 1):
                arguments = [str(pack), "--expect", previous_hash, "--previous", str(self.dir / f"pack-{DATES[at - 1]}")]
                subprocess.run([sys.executable, ROOT / "node/cli/verify_day.py", *arguments], stdout=subprocess.DEVNULL, check=True)
                subprocess.run([TERCET, "pack", "verify", *arguments], stdout=subprocess.DEVNULL, check=True)

    def audit_accounts(self) -> None:
        for bank in BANKS:
            for first, last in ((DATES[0], DATES[-1]), sorted(self.dice.choices(DATES, k=2))):
                text = self.tercet.text("statement", bank, "--from", first, "--to", last, "--csv")
                expect(statement_in_csv(text), self.replay.statement(bank, first, last), f"{bank} from {first} to {last}")
        assert all(row["balance"] == "0" for row in self.tercet.rows("balance")), "everything is settled"
        self.tercet.text("verify")
