"""Imports files into a journal, and judges the outcome by the true payments and import's own answers alone.

What a user can demand, whatever the files are:
- The journal holds the payments that were answered as accepted, each once, between the right banks, and nothing else.
- What is no true payment is never accepted, and no payment is accepted on two different terms.
- A payment that was delivered cleanly is accepted, at the latest once the operator has said that it repeats no other.
- Exit code 0 means that no order of the files was left out, and it is given if all were accepted.
"""

import csv
import json
import re
import subprocess
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

from kit import EXIT_IN_PART, EXIT_UNKNOWN, TERCET, finished, json_lines
from kit.importing import mark
from kit.iso_messages import decimal
from kit.payment_forms import BANKS, HOUSE, MEMBER_IDS
from kit.protocol import NO_FLOOR

ACCEPTED = {"ACSP", "ACWC"}
FIRST_DAY = "2026-01-05"
# In the answer to a payment that only looks like an earlier one, by this release or the last.
WAITS = re.compile("waits (for|until) the clearing house")


class Wrong(AssertionError):
    """What import did is not what its user can demand."""


def demand(holds, otherwise):
    if not holds:
        raise Wrong(otherwise)


def answered(file, name, folder):
    """Each line of a file that has an answer in this folder, with its status."""
    for path in folder.glob(f"{name}.*.answer.csv"):
        for row in csv.DictReader(path.read_text(encoding="utf-8-sig").splitlines()):
            yield file.rows[int(row["line"]), row["id"]], row["status"]
    messages = {message.id: message for message in file.messages}
    for path in folder.glob(f"{name}.*.pacs002.xml"):
        report = ElementTree.parse(path)
        whole = report.findtext(".//{*}GrpSts")
        each = {int(one.findtext("{*}StsId")): one.findtext("{*}TxSts") for one in report.iterfind(".//{*}TxInfAndSts")}
        message = messages.get(report.findtext(".//{*}OrgnlGrpInfAndSts/{*}OrgnlMsgId"))
        if message is None:
            demand(not ACCEPTED & {whole, *each.values()}, f"{path} accepts a message that holds no payment")
            continue
        for position, line in enumerate(message.lines, 1):
            yield line, whole if message.is_whole else each.get(position, whole)


@dataclass
class Run:
    """One `tercet import` of an inbox."""

    inbox: Path
    files: list
    command: list[str]
    code: int | None = None

    @property
    def said(self):
        return self.inbox.with_suffix(".said")

    def start(self, stdout=subprocess.DEVNULL, **how):
        with self.said.open("w") as said:
            print(*self.command, file=said, flush=True)
            return subprocess.Popen(self.command, stdout=stdout, stderr=said, **how)

    def statuses(self):
        return [pair for at, file in enumerate(self.files) for pair in answered(file, f"{at:03}", self.inbox.with_suffix(".answers"))]


class Journal:
    """A journal, and what its banks have been told. The inboxes, the answers and import's words stay in `dir`."""

    def __init__(self, cluster, name, program=TERCET):
        self.cluster, self.name, self.program = cluster, name, program
        self.dir = cluster.dir / f"journal-{name}"
        self.dir.mkdir()
        self.port = cluster.leader().client_port
        self.runs = []
        # For each accepted payment, the deliveries of which one was booked: those accepted before the next audit.
        self.accepted = {}
        self._audited = set()
        self._due = {}
        self._unjudged = []
        self._booked, self._next_seq = Counter(), 1

    def command(self, *words, port=None):
        named = [self.name] if words[:2] == ("journal", "create") else ["--journal", self.name]
        as_json = [] if words[0] == "read" else ["--json"]
        where = ["--endpoint", f"127.0.0.1:{port or self.port}", "--timeout", "120"]
        return [str(self.program), *map(str, words), *named, *where, *as_json]

    def ask(self, *words, stdin=""):
        return json_lines(finished(self.command(*words), stdin=stdin, timeout=300).stdout)

    def create(self, *flags):
        self.ask("journal", "create", "--currency", "CNY", "--business-date", FIRST_DAY, *flags)
        rules = [{"account": bank, "participant": bank, "role": "SETTLEMENT" if bank == HOUSE else "POSITION"} for bank in [*BANKS, HOUSE]]
        if self.program == TERCET:
            rules = [rule | {"limits": [{"currency": "CNY", "floor": str(NO_FLOOR)}]} for rule in rules]
        entries = [{"key": rule["account"], "kind": "ACCOUNT", "businessDate": FIRST_DAY, "account": rule} for rule in rules]
        self.ask("append", "--file", "-", stdin=json.dumps(entries))

    def declare_member_ids(self):
        for bank, member_id in MEMBER_IDS.items():
            self.ask("account", "alias", member_id, "--participant", bank)

    def declare(self, bank):
        self.ask("account", "declare", bank, "--role", "position", "--participant", bank, "--currency", "CNY", "--unlimited")

    def prepare(self, files, *flags, port=None):
        """An override is for all the files."""
        inbox = self.dir / f"{len(self.runs):03}"
        inbox.mkdir()
        paths = [inbox / f"{at:03}{file.suffix}" for at, file in enumerate(files)]
        for path, file in zip(paths, files, strict=True):
            path.write_bytes(file.data)
            mark(path)
        flags += ("--any-sender",) * ("--sender" not in flags)
        run = Run(inbox, files, self.command("import", *(paths if "--reason" in flags else [inbox]), "--answers", inbox.with_suffix(".answers"), *flags, port=port))
        self.runs.append(run)
        self._unjudged.append(run)
        return run

    def finish(self, run, process):
        """Waits for an import. An unknown outcome is imported again, as the manual says."""
        try:
            run.code = process.wait(300)
        finally:
            process.kill()
        if run.code == EXIT_UNKNOWN:
            run.code = subprocess.run(run.command, capture_output=True, timeout=300, check=False).returncode

    def _confirm(self, run, paid):
        """The operator asks the banks about what waits, and confirms one delivery of each true payment that is not `paid`."""
        if run.code != EXIT_IN_PART or not any(status == "PDNG" and line.truth not in paid for line, status in run.statuses()):
            return
        # A slow link of the run is closed by now.
        names, command = [], run.command.copy()
        command[command.index("--endpoint") + 1] = f"127.0.0.1:{self.port}"
        for row in json_lines(finished(command, (0, EXIT_IN_PART), timeout=300).stdout):
            if WAITS.search(row["why"]):
                name, position = re.search(r"--not-repeated '(.*?#(\d+)@\w+)'", row["warnings"][-1]).groups()
                file = run.files[int(Path(row["file"]).stem)]
                lines = {message.id: message.lines for message in file.messages}.get(row["message_id"])
                line = lines[int(position) - 1] if lines else file.rows[row["line"], row["tx_id"]]
                if line.truth not in paid:
                    paid.add(line.truth)
                    names.append(f"--not-repeated={name}")
        if names:
            run.code = finished([*command, *names], (0, EXIT_IN_PART), timeout=300).returncode

    def expect(self, lines):
        """These lines were delivered cleanly."""
        self._due |= {line.truth: line for line in lines if line.truth is not None}

    def send(self, files, *flags, is_clean=True):
        """Imports the files, and leaves the verdict to the next audit."""
        run = self.prepare(files, *flags)
        self.finish(run, run.start())
        self.expect(line for file in files for line in file.lines if is_clean)
        return run

    def deliver(self, files, *flags, is_clean=True):
        run = self.send(files, *flags, is_clean=is_clean)
        self.audit()
        return run

    def has_accepted(self, line):
        return line.truth in self.accepted and self.accepted[line.truth][0].money == line.money

    def _note(self, run, statuses):
        for line, status in statuses:
            if status in ACCEPTED:
                demand(line.truth is not None, f"{run.inbox}: accepted, but no true payment: {line}")
                copies = self.accepted.setdefault(line.truth, [])
                demand(all(copy.money == line.money for copy in copies), f"{run.inbox}: accepted as {line}, and before as {copies[:1]}")
                if line.truth not in self._audited:
                    copies.append(line)

    def _judge_exit_code(self, run, statuses):
        lines = [line for file in run.files for line in file.lines]
        has_foreign = any(file.has_foreign_orders for file in run.files)
        demand(run.code in (0, 2, 6), f"{run.inbox}: exit code {run.code}")
        if run.code == 0:
            left_out = [line for line in lines if line.is_order and not self.has_accepted(line)]
            demand(not has_foreign, f"{run.inbox}: exit code 0, though a message was not handled")
            demand(not left_out, f"{run.inbox}: exit code 0, though {len(left_out)} were left out, such as {left_out[:1]}")
        else:
            is_complete = sum(status in ACCEPTED for _, status in statuses) == len(lines)
            demand(has_foreign or not is_complete, f"{run.inbox}: exit code {run.code}, though all was accepted")

    def _read_on(self):
        for stored in self.ask("read", "--from", self._next_seq):
            self._next_seq = int(stored["seq"]) + 1
            postings = {posting["side"]: posting for posting in stored["entry"].get("postings", [])}
            if postings and "refused" not in stored:
                self._booked[postings["DEBIT"]["account"], postings["CREDIT"]["account"], int(postings["DEBIT"]["amount"])] += 1

    def audit(self):
        """Judges the imports since the last audit. None may be running, and a killed one must have been repeated."""
        paid = {None, *self.accepted, *(line.truth for run in self._unjudged for line, status in run.statuses() if status in ACCEPTED)}
        for run in self._unjudged:
            self._confirm(run, paid)
        runs, self._unjudged = [(run, run.statuses()) for run in self._unjudged], []
        where = ", ".join(str(run.inbox) for run, _ in runs)
        for run, statuses in runs:
            self._note(run, statuses)
        self._audited = set(self.accepted)
        self._read_on()
        told = Counter(copies[0].money for copies in self.accepted.values())
        for what, moneys in (("booked more often than accepted", self._booked - told), ("accepted, but not booked", told - self._booked)):
            some = [f"{payer} pays {payee} {decimal(cents)}" for payer, payee, cents in list(moneys)[:3]]
            demand(not moneys, f"{where}: {moneys.total()} {what}: {some}")
        missing = [line for truth, line in self._due.items() if truth not in self.accepted]
        demand(not missing, f"{where}: {len(missing)} delivered cleanly, but not accepted, such as {missing[:1]}")
        for run, statuses in runs:
            if run.code is not None:
                self._judge_exit_code(run, statuses)

    def count_unanswered(self):
        """How many more entries are booked than had been accepted at the last audit."""
        self._read_on()
        return self._booked.total() - len(self.accepted)

    def true_balances(self):
        balances = Counter()
        for line, *_ in self.accepted.values():
            balances[line.payer] -= line.cents
            balances[line.payee] += line.cents
        return balances

    def audit_balances(self):
        shown = Counter({row["account"]: int(row["balance"]) for row in self.ask("balance")})
        demand(shown == self.true_balances(), f"the balances are {shown}, and the accepted payments give {self.true_balances()}")
