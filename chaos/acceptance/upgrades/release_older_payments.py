"""What the last release has booked is not paid again after the raise: by file or by a program, and in each kind of its journals.

    TERCET_RELEASED_BIN=... python chaos/acceptance release_older_payments
"""

import json
import uuid

import pytest
from kit import DAY, LONG_RTT_MS, NEXT_DAY, TERCET, Cluster, finished, json_lines, terminate
from kit.entries import payment
from kit.importing import A, B, back, message, pay, said
from kit.versions import RELEASED, needs_release

KINDS = {"plain": [], "sessions": ["--sessions", "--declared-accounts"], "production": ["--production"]}
UETRS = {name: str(uuid.uuid4()) for name in ("file", "program")}


class Books:
    def __init__(self, cluster, name):
        self.cluster, self.name, self.program, self.date, self.count = cluster, name, RELEASED, DAY, 0
        self.ask("journal", "create", "--currency", "CNY", "--business-date", DAY, *KINDS[name])
        self.ask("account", "declare", "TERCET", "--role", "settlement", "--participant", "TERCET")
        for bank in (A, B):
            self.ask("account", "declare", bank, "--role", "position", "--participant", bank, "--currency", "CNY", "--cap", "1000.00")

    def ask(self, *words, code=0, stdin=None):
        command = [self.program, *words, "--journal", self.name, "--endpoint", self.cluster.endpoints, "--json"]
        return json_lines(finished(command, code, stdin=stdin).stdout)

    def imports(self, message_id, *transactions):
        file = self.cluster.dir / f"{self.name}-{message_id}.xml"
        file.write_text(message(message_id, *transactions))
        return said(self.ask("import", file, "--any-sender", code=(0, 6)))

    def sends(self, amount, **references):
        """Returns why it is refused."""
        self.count += 1
        line = json.dumps(payment(f"sent-{self.count}", A, B, amount * 100, self.date, references=references))
        (receipt,) = self.ask("append", "--file", "-", "--record-refusals", code=(0, 6), stdin=line)
        return receipt.get("refused", {}).get("reason")

    def paid(self):
        return next(int(row["balance"]) for row in self.ask("balance") if row["account"] == B) // 100

    def first_files(self):
        return self.imports("M1", pay("F1", A, B, 1), pay("F2", A, B, 2, uetr=UETRS["file"]), pay("F3", A, B, 20)) + self.imports("R1", back("R", "F3", B, A, 4))

    def before(self):
        assert self.first_files() == ["ACSP"] * 4
        assert [self.sends(8, transactionId="P1"), self.sends(16, uetr=UETRS["program"])] == [None] * 2

    def after(self):
        self.program, paid = TERCET, self.paid()
        assert self.first_files() == ["ACSP"] * 4
        others = [pay("F1", A, B, 1), pay("X", A, B, 2, uetr=UETRS["file"]), pay("P1", A, B, 8), pay("Y", A, B, 16, uetr=UETRS["program"])]
        assert self.imports("M2", *others) + self.imports("R2", back("R", "F3", B, A, 4)) == ["RJCT AM05"] * 5
        resent = [(1, "transactionId", "F1"), (2, "uetr", UETRS["file"]), (8, "transactionId", "P1"), (16, "uetr", UETRS["program"])]
        assert [self.sends(amount, **{field: value}) for amount, field, value in resent] == ["KEY_CONFLICT"] * 4

        self.ask("day", "cut", "--closing", DAY, "--next", NEXT_DAY)
        self.date = NEXT_DAY
        assert [self.sends(1, transactionId="F1"), self.sends(8, transactionId="P1")] == ["CONDITION_FAILED"] * 2
        # A doubt stays pending, also for the released import.
        for self.program, message_id in ((RELEASED, "M3"), (TERCET, "M4"), (RELEASED, "M3")):
            statuses = self.imports(message_id, pay("F1", A, B, 1, NEXT_DAY), pay("P1", A, B, 8, NEXT_DAY))
            assert [status.split()[0] for status in statuses] == ["PDNG"] * 2, (self.name, self.program, statuses)
        assert self.imports("M5", pay("N1", A, B, 32, NEXT_DAY)) == ["ACSP"]
        assert self.paid() == paid + 32


@pytest.mark.long
@pytest.mark.stage("upgrade")
def trial(dir):
    with Cluster(dir, rtt_ms=LONG_RTT_MS, start=False) as cluster:
        cluster.start(program=RELEASED)
        journals = [Books(cluster, name) for name in KINDS]
        for books in journals:
            books.before()
        terminate(*cluster)
        cluster.start()
        for name in KINDS:
            rules = ["--accept-rules"] * (name != "production")
            cluster.leader().says("journal", "decide", name, *rules, "--floors", "unlimited", "--class", "city", "--reason", "a trial")
        cluster.leader().says("level", "raise")
        for books in journals:
            books.after()


setup_module = needs_release
