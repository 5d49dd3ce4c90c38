"""The released `tercet import` and today's share a journal, before and after an upgrade. Today's waits for the raise, and neither books the other's payments again.

    TERCET_RELEASED_BIN=... python chaos/acceptance release_import_upgrade

TERCET_RELEASED_BIN is the last release's `tercet`, and TERCET_BIN this build. payment_oracle.py judges each import.
"""

import random
from dataclasses import replace

import pytest
from kit import EXIT_REFUSED, LONG_RTT_MS, TERCET, Cluster, finished, terminate
from kit.payment_banks import Banks, days_after, has_ids
from kit.payment_forms import BANKS, CUSTOMER, INSTITUTION, MEMBER_IDS, RETURN, Sheet
from kit.payment_oracle import ACCEPTED, Journal, demand
from kit.versions import RELEASED, needs_release

# The forms that the released import books rightly.
RELEASED_KINDS = {"rows", "xlsx", "bulk", "spelling"}


class ReturningBanks(Banks):
    """They return parts of one payment day after day. Without RtrId, MsgId and position tell those apart, so these MsgIds are not reused."""

    def next_id(self, letter, *scope):
        # The released import's keys do not tell a pacs.009 from a pacs.008, so one with the other's TxId, payee and amount is a duplicate.
        return super().next_id(letter + "F" * (INSTITUTION in scope), *scope)

    def message_id(self, line):
        # A bank does not reuse a MsgId under its other name.
        if line.payer == MEMBER_IDS[BANKS[0]] and line.kind != RETURN:
            return self.next_id("MN", line.payer)
        return self.next_id("MR", line.payer) if line.kind == RETURN else super().message_id(line)


class SharedJournal(Journal):
    """After the raise, the released import leaves the ledger's doubts pending, and today's confirms them."""

    is_converted = False

    def _confirm(self, run, paid):
        if self.is_converted:
            run.command = [str(TERCET), *run.command[1:]]
        super()._confirm(run, paid)


class Upgrade:
    def __init__(self, cluster):
        self.journal = SharedJournal(cluster, "shared", RELEASED)
        self.banks = ReturningBanks(random.Random(1), set(), self.journal.accepted)
        self.has_aliases = False
        # The released import's runs, and the payments that they have booked.
        self.released_runs, self.released_truths = [], set()
        self.journal.create("--sessions", "--declared-accounts")

    def use(self, program):
        self.journal.program = program
        self.banks.kinds.clear()
        self.banks.kinds |= RELEASED_KINDS | (set() if program == RELEASED else {"house", "intermediary"})
        self.banks.forms.has_member_ids = self.has_aliases and program != RELEASED

    def released_books(self):
        """Payments in all forms, some after a rejection, and returns. It need not find every return's payment."""
        journal, banks = self.journal, self.banks
        self.use(RELEASED)
        first, known = len(journal.runs), set(journal.accepted)
        frozen = banks.batch(payer=BANKS[3])
        journal.ask("account", "freeze", BANKS[3])
        journal.deliver(banks.files(frozen, as_rows=0), is_clean=False)
        journal.ask("account", "open", BANKS[3])
        tables = [banks.forms.csv(banks.rows()), banks.forms.workbook(Sheet("Payments", banks.rows()))]
        journal.deliver([*banks.files(frozen, as_rows=0), *banks.files(banks.payments(30, 30)), *tables])
        self.released_truths |= set(journal.accepted) - known
        journal.deliver(banks.files(self.returns(10, says_all=True)), is_clean=False)
        self.released_runs += [(done.files, done.statuses()) for done in journal.runs[first:]]

    def returns(self, count, **how):
        payments = self.banks.sample(count, lambda line: line.truth in self.released_truths)
        return list(filter(None, [self.banks.true_return(copies, **how) for copies in payments]))

    def today_knows_them(self):
        """The same files are accepted as before. The same payments and returns in other files are not booked. All can be returned."""
        journal, banks = self.journal, self.banks
        self.use(TERCET)
        again = journal.deliver([file for files, _ in self.released_runs for file in files], is_clean=False)
        before = {line for _, statuses in self.released_runs for line, status in statuses if status in ACCEPTED}
        forgotten = before - {line for line, status in again.statuses() if status in ACCEPTED}
        demand(not forgotten, f"{again.inbox}: {len(forgotten)} are accepted no more, such as {list(forgotten)[:1]}")
        repeats = sorted((line for line in before if has_ids(line) or line.kind == RETURN), key=lambda line: line.truth)
        journal.deliver(banks.files(list(map(banks.varied, repeats))))
        return self.today_books(self.returns(len(self.released_truths)))

    def today_books(self, lines):
        files = self.banks.files(lines)
        self.journal.deliver(files)
        return files

    def declare_aliases(self):
        """A member id was declared as a bank. What that has paid is not paid again under the BIC of which it is an alias."""
        journal, banks, member_id = self.journal, self.banks, MEMBER_IDS[BANKS[0]]
        self.use(TERCET)
        journal.declare(member_id)
        self.use(RELEASED)
        lines = banks.payments(6, 6, payer=member_id, payee=BANKS[1], kind=CUSTOMER, anchor="tx_id")
        lines = [replace(line, tx_id=f"N{line.truth}", uetr=banks.new_uetr()) for line in lines]
        done = journal.deliver(banks.files(lines))
        self.released_runs.append((done.files, done.statuses()))
        self.released_truths |= {line.truth for line in lines}
        self.use(TERCET)
        journal.declare_member_ids()
        self.has_aliases = True
        table = banks.forms.csv(list(map(banks.varied, lines)))
        journal.deliver([replace(table, data=table.data.replace(member_id.encode(), BANKS[0].encode()))])

    def today_waits(self):
        """It answers nothing. The released import books the same files afterwards."""
        self.use(RELEASED)
        files = self.banks.files(self.banks.payments())
        inbox = self.journal.prepare(files)
        said = finished([TERCET, *inbox.command[1:]], EXIT_REFUSED).stderr
        demand("level 6" in said and not inbox.statuses() and not self.journal.count_unanswered(), f"{inbox.inbox}: import has not waited")
        return files

    def day(self, is_converted):
        self.journal.is_converted = is_converted
        self.released_books()
        files = self.today_knows_them() + self.today_books(self.banks.payments(30, 30)) if is_converted else self.today_waits()
        self.use(RELEASED)
        self.journal.deliver(files)
        self.journal.audit_balances()
        closing, self.banks.date = self.banks.date, days_after(self.banks.date, 1)
        self.journal.ask("day", "cut", "--closing", closing, "--next", self.banks.date)


@pytest.mark.long
@pytest.mark.stage("upgrade")
def trial(dir):
    with Cluster(dir, rtt_ms=LONG_RTT_MS, start=False) as cluster:
        cluster.start(program=RELEASED)
        upgrade, level = Upgrade(cluster), cluster["a1"].levels().level
        upgrade.day(is_converted=False)
        terminate(*cluster)
        cluster.start()
        upgrade.day(is_converted=False)
        assert cluster.leader().levels().level == level
        cluster.leader().says("journal", "decide", "shared", "--accept-rules", "--floors", "unlimited", "--class", "city", "--reason", "a trial")
        cluster.leader().says("level", "raise")
        cluster.registered()
        upgrade.day(is_converted=True)
        upgrade.declare_aliases()
        upgrade.day(is_converted=True)
        levels = f"levels {level} and {cluster.leader().levels().level}"
    return f"{len(upgrade.journal.accepted)} payments and returns, each booked once at {levels}"


setup_module = needs_release
