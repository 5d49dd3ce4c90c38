"""Invented payments reach `tercet import` in every form: repeated, corrected, reordered, split, at once, and killed midway.

    python chaos/acceptance trial_true_payments [--seeds 0..100] [--kinds resent,rows] [--no-workbooks]

Each seed has a journal, and plays every kind once, in its own order. payment_oracle.py judges each import. It knows the true payments and
the answers, and none of import's rules. A failure names its seed, its kind and the inbox; beside that lie the answers and import's words.
"""

import argparse
import contextlib
import random
import subprocess
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
from kit import LONG_RTT_MS, Cluster, run
from kit import Line as SlowLink
from kit.iso_messages import decimal
from kit.payment_banks import Banks, days_after, has_ids
from kit.payment_forms import BANKS, CUSTOMER, FOREIGN, HOUSE, INSTITUTION, REPORT, RETURN, Sheet, saved_again, xml_file
from kit.payment_oracle import Journal, Wrong, demand
from kit.settlement import anyway

KINDS = {}
WORKBOOKS = ("xlsx", "second_sheet", "hidden_sheet", "hidden_rows", "formulas")
# A header that import does not know without `--column`.
ODD = "Amount (CNY)"
# More than import books in one request.
MANY = 2_500


def kind(play):
    KINDS[play.__name__] = play
    return play


class Game:
    """One seed. Each kind is a method; some also allow their form in the files of all others."""

    def __init__(self, cluster, seed, kinds):
        self.rng, self.kinds = random.Random(seed), kinds
        self.journal = Journal(cluster, f"seed-{seed}")
        self.banks = Banks(self.rng, kinds, self.journal.accepted)
        self.forms = self.banks.forms
        self.rolls_late = seed % 2 == 1
        self.playing = "plain"
        self.history = []
        self.seen = Counter()

    def play(self):
        self.journal.create(*["--roll-late"] * self.rolls_late)
        self.pay(self.banks.payments(8, 12))
        # Twice, so that payments lie on either side of a cut-off.
        order = [*self.kinds, *["cut_off"] * ("cut_off" in self.kinds)]
        for name in self.rng.sample(order, len(order)):
            self.playing = name
            KINDS[name](self)
        self.playing = "all again"
        self.journal.deliver(self.rng.sample(self.history, len(self.history)), is_clean=False)
        self.journal.audit_balances()

    def deliver(self, files, *flags, is_clean=True):
        """Imports files that may come again at any time."""
        self.history += files
        house = ["--system", HOUSE] if self.rng.random() < 0.3 else []
        return self.journal.deliver(files, *(flags or house), is_clean=is_clean)

    def pay(self, lines, is_clean=True, **how):
        files = self.banks.files(lines, **how)
        self.deliver(files, is_clean=is_clean)
        return files

    def again(self, lines):
        return [self.banks.varied(line) for line in lines]

    def unaccepted(self, lines):
        return [line for line in lines if line.truth not in self.journal.accepted]

    def new_returns(self, count, **how):
        payments = self.banks.sample(3 * count, lambda line: line.kind != RETURN)
        lines = (self.banks.true_return(copies, **how) for copies in payments)
        return [line for _, line in zip(range(count), filter(None, lines), strict=False)]

    @kind
    def repeated(self):
        """Files come again, as they were or saved by another program, and twice in one inbox."""
        files = self.rng.sample(self.history, min(4, len(self.history)))
        self.journal.deliver([*files, *map(saved_again, files)], is_clean=False)
        new = self.banks.files(self.banks.payments())
        self.deliver(new + new)

    @kind
    def resent(self):
        """Payments come again in new messages among new ones, without their UETR, with a new one, or with a new TxId."""
        old = [copies[0] for copies in self.banks.sample(8, has_ids)]
        new = self.banks.payments()
        self.pay(self.again(old) + new + self.again(filter(has_ids, new)))

    @kind
    def rows(self):
        """A payment comes as a message and as a row, in either order."""
        lines = self.banks.payments(4, 8, kind=CUSTOMER, anchor="tx_id")
        self.pay(lines, as_rows=0.5)
        self.pay(self.again(lines), as_rows=0.5)

    @kind
    def corrected(self):
        """A message comes again under its MsgId with other lines."""
        for anchor in ("end_to_end", self.rng.choice(["", "tx_id", "uetr"])):
            first = self.banks.message(self.banks.batch(anchor=anchor))
            self.deliver([xml_file(first)])
            second = self.correction(first)
            self.deliver([xml_file(second)])

    def forgotten(self, message):
        """A new payment for a message, which cannot be taken for one of its lines."""
        first = message.lines[0]
        return self.banks.payment(first.payer, kind=first.kind, anchor=first.anchor, cents=sum(line.cents for line in message.lines))

    def correction(self, message):
        lines, first = message.lines, message.lines[0]
        new, changed = self.forgotten(message), replace(first, cents=first.cents + 1)
        ways = [[new, *lines], [new, *lines], [*lines, new], [*lines[1:], new], [*lines[::-1], new], lines[1:]]
        # Customers choose an EndToEndId, so with another amount it is another payment.
        ways += [[changed, *lines[1:]]] * has_ids(first)
        return self.forms.transfers(message.id, self.rng.choice(ways))

    @kind
    def cover(self):
        """A pacs.008 announces a payment, and a pacs.009 with its UETR pays it, perhaps to a correspondent."""
        covers = self.banks.batch(1, 3, kind=INSTITUTION, anchor="uetr")
        notices = [replace(line, truth=None, is_order=False, kind=CUSTOMER, tx_id="", payee=self.payee_for(line)) for line in covers]
        messages = [self.banks.message(notices, route="direct", method="COVE"), self.banks.message(covers, is_cover=True)]
        self.rng.shuffle(messages)
        for message in messages:
            self.deliver([xml_file(message)])

    def payee_for(self, line):
        return self.rng.choice([bank for bank in BANKS if bank != line.payer])

    @kind
    def house(self):
        self.deliver([xml_file(self.banks.message(self.banks.batch(), route="house"))])

    @kind
    def intermediary(self):
        self.deliver([xml_file(self.banks.message(self.banks.batch(), route="intermediary"))])

    @kind
    def spelling(self):
        """A bank is the same with XXX and as a branch. In lower case it may be refused, but it is no new bank."""
        lines = self.banks.rows(6, 8)
        self.pay(lines)
        self.pay(lines)
        lines = self.banks.rows()
        file, bank = self.forms.csv(lines), self.rng.choice(lines[0].money[:2]).encode()
        self.deliver([replace(file, data=file.data.replace(bank, bank.lower()))], is_clean=False)
        self.pay(lines, as_rows=0)

    @kind
    def aliases(self):
        """From now on a bank is the same under its member id, also for what it has paid before."""
        self.journal.declare_member_ids()
        self.forms.has_member_ids = True
        self.resent()

    @kind
    def bulk(self):
        """Payments share a file with a report, and with orders that import does not carry out."""
        for beside in ([REPORT], self.rng.sample(FOREIGN, self.rng.randint(1, 2))):
            payer = self.rng.choice(BANKS)
            messages = [self.banks.message(self.banks.batch(payer=payer)) for _ in range(2)]
            self.deliver([xml_file(*messages, beside=beside, at=self.rng.randrange(3))])

    @kind
    def sender(self):
        """A bank's inbox holds a message that debits another."""
        sender, other = self.rng.sample(BANKS, 2)
        forged = [replace(line, truth=None) for line in self.banks.batch(payer=other)]
        self.journal.deliver(self.banks.files(self.banks.batch(payer=sender)) + self.banks.files(forged), "--sender", sender)

    @kind
    def newcomer(self):
        """Payments to a bank without an account wait until it is declared."""
        files = self.banks.files(self.banks.payments(payee="EEEECNWH"))
        self.journal.deliver(files, is_clean=False)
        self.journal.declare("EEEECNWH")
        self.deliver(files)

    @kind
    def xlsx(self):
        lines = self.banks.rows()
        self.deliver([self.forms.workbook(Sheet("Read me", []), Sheet("Payments", lines))], "--sheet", "Payments")
        self.deliver([self.forms.workbook(Sheet("Payments", lines[::-1] + self.banks.payments(kind=CUSTOMER, anchor="tx_id")))])

    def by_sheet(self, *sheets):
        """Imports a workbook as it is, and then each sheet that is not hidden by its name."""
        file = self.forms.workbook(*self.rng.sample(sheets, len(sheets)))
        self.journal.deliver([file], is_clean=False)
        for sheet in sheets:
            if not sheet.is_hidden:
                part = replace(file, rows=self.forms.numbered(sheet.lines))
                column = ["--column", f"amount={ODD}"] * (sheet.amount_header == ODD)
                self.journal.deliver([part], "--sheet", sheet.name, *column, *anyway("unread-sheet"))

    @kind
    def second_sheet(self):
        for header in ("amount", ODD):
            lines = self.banks.rows(4, 6)
            self.by_sheet(Sheet("Morning", lines[:2]), Sheet("Evening", lines[2:], amount_header=header))

    @kind
    def hidden_sheet(self):
        for header in ("amount", ODD):
            lines = self.banks.rows(4, 6)
            drafts = [replace(line, truth=None, is_order=False) for line in lines[:2]]
            self.by_sheet(Sheet("Draft", drafts, is_hidden=True), Sheet("Final", lines[2:], amount_header=header))

    @kind
    def hidden_rows(self):
        """Rows that a filter hides are payments, too, once the operator has said so."""
        file = self.forms.workbook(Sheet("Payments", self.banks.rows(3, 6), hidden_rows=2))
        done = self.journal.deliver([file], is_clean=False)
        demand("hidden-rows" in done.said.read_text() and not done.statuses(), f"{done.inbox}: the hidden rows have held nothing back")
        self.deliver([file], *anyway("hidden-rows"))

    @kind
    def formulas(self):
        lines = self.banks.rows()
        self.journal.deliver([self.forms.workbook(Sheet("Payments", lines, is_uncalculated=True))], is_clean=False)
        self.pay(lines, as_rows=0)

    @kind
    def returns(self):
        """Payments are given back in parts and in full. Each return comes again under a new MsgId."""
        lines = self.new_returns(3, has_id=False) + self.new_returns(2, is_full=True)
        for copies in self.banks.sample(2, lambda line: line.kind != RETURN):
            lines += filter(None, [self.banks.true_return(copies) for _ in range(3)])
        self.pay(lines)
        self.pay([copies[0] for copies in self.banks.sample(12, lambda line: line.quotes)])

    @kind
    def false_returns(self):
        lines = map(self.banks.false_return, self.banks.sample(10, lambda line: line.kind != RETURN))
        self.journal.deliver(self.banks.files(list(filter(None, lines))))

    @kind
    def group_return(self):
        """A whole message is given back, twice. Another bank's message with that MsgId is not."""
        payee, *payers = self.rng.sample(BANKS, 3)
        original, other = (self.forms.transfers("GROUP", self.banks.batch(payer=payer, payee=payee)) for payer in payers)
        self.deliver([xml_file(other), xml_file(original)])
        lines = self.banks.whole_returns(original.lines)
        false = [replace(line, truth=None) for line in lines]
        for returned, named in ((false, "OTHER"), (lines, original.id), (lines, original.id)):
            self.deliver([xml_file(self.forms.group_return(self.banks.message_id(lines[0]), returned, named, original.lines[0].kind))])

    @kind
    def cut_off(self):
        """Payments come too early and too late. Those that are rejected as late are sent again with the new date."""
        closing, opening = self.banks.date, days_after(self.banks.date, 1)
        early = self.pay(self.banks.payments(date=opening), is_clean=False)
        self.journal.ask("day", "cut", "--closing", closing, "--next", opening)
        self.banks.date = opening
        self.journal.deliver(early)
        late = self.banks.payments(date=closing)
        self.pay(late, is_clean=self.rolls_late)
        moved = [replace(line, date=opening, tx_id="") for line in late if line.anchor == "uetr"]
        self.pay(moved + self.banks.payments(), as_rows=0)

    @kind
    def cap(self):
        """A cap rejects payments. It is lifted, and they come again: in the old files, and twice in new ones."""
        payer = self.rng.choice(BANKS)
        balance = self.journal.true_balances()[payer]
        room = max(balance, 0) + 2_000_000
        self.journal.ask("account", "limit", payer, "--currency", "CNY", f"--floor=-{decimal(room - balance)}")
        lines = self.banks.payments(payer=payer) + self.banks.payments(3, 5, payer=payer, cents=room + 1)
        files = self.pay(lines, is_clean=False)
        rejected = self.unaccepted(lines)
        demand(len(rejected) >= 3, f"{self.journal.runs[-1].inbox}: payments have passed the cap")
        self.journal.ask("account", "limit", payer, "--currency", "CNY", "--floor=-1000000000000.00")
        self.journal.deliver(files, is_clean=False)
        self.pay(self.again(self.unaccepted(rejected)) + self.banks.payments(), as_rows=0)
        self.pay(self.again(filter(has_ids, lines)))

    def race(self, inboxes):
        """Starts the imports together. Slow links keep them in step, so that each looks before the other has booked."""
        with contextlib.ExitStack() as stack:
            links = [stack.enter_context(contextlib.closing(SlowLink(self.journal.port, delay=0.02))) for _ in inboxes]
            runs = [self.journal.prepare(files, port=link.port) for files, link in zip(inboxes, links, strict=True)]
            processes = [stack.enter_context(one.start()) for one in runs]
            for one, process in zip(runs, processes, strict=True):
                self.journal.finish(one, process)
        self.history += [file for files in inboxes for file in files]

    @kind
    def at_once(self):
        """Two imports have the same payments and returns at the same time, in the same files and in different ones."""
        lines = self.banks.payments(12, 20) + self.new_returns(3)
        shared = self.banks.files([line for line in lines if line.anchor == "end_to_end"])
        self.race([shared + self.banks.files(self.again(line for line in lines if line.anchor != "end_to_end")) for _ in range(2)])
        self.journal.expect(lines)
        self.journal.audit()

    @kind
    def corrected_at_once(self):
        """Two imports have two versions of a message. Either may win."""
        first = self.banks.message(self.banks.batch(anchor="end_to_end"))
        self.race([[xml_file(first)], [xml_file(self.forms.transfers(first.id, [self.forgotten(first), *first.lines]))]])
        self.journal.expect(first.lines)
        self.journal.audit()

    @kind
    def killed(self):
        """An import that nobody reads stands still at its full pipe, and is killed. Some of its payments come in other files first."""
        lines = self.banks.payments(MANY, MANY)
        files = self.banks.files(lines, as_rows=0.05)
        with self.journal.prepare(files).start(stdout=subprocess.PIPE, pipesize=4096) as process:
            assert process.stdout.readline(), "import has ended without a line"
            process.kill()
        self.seen["killed midway"] += 0 < self.journal.count_unanswered() < MANY
        self.journal.send(self.banks.files(self.again(filter(has_ids, self.rng.sample(lines, 60)))))
        self.journal.deliver(files)


def play_seed(cluster, seed, kinds):
    """Counts of what happened."""
    game = Game(cluster, seed, kinds)
    try:
        game.play()
    except Wrong as wrong:
        print(f"seed {seed}, {game.playing}: WRONG: {wrong}", flush=True)
        return Counter(wrong=1)
    except Exception as error:
        error.add_note(f"seed {seed}, {game.playing}")
        raise
    print(f"seed {seed}: {len(game.journal.accepted)} booked by {len(game.journal.runs)} imports", flush=True)
    return game.seen + Counter(booked=len(game.journal.accepted), imports=len(game.journal.runs))


SEEDS = range(2)


@pytest.mark.patient
def trial(dir, seeds=SEEDS, kinds=tuple(KINDS)):
    with Cluster(dir, rtt_ms=LONG_RTT_MS) as cluster, ThreadPoolExecutor(2) as pool:
        seen = sum(pool.map(lambda seed: play_seed(cluster, seed, kinds), seeds), Counter())
    assert not seen["wrong"], f"{seen['wrong']} of {len(seeds)} seeds went wrong"
    assert "killed" not in kinds or seen["killed midway"], "no import was killed midway"
    counts = f"{seen['booked']} payments and returns, each booked once by {seen['imports']} imports, {seen['killed midway']} killed midway"
    return f"seeds {seeds.start}..{seeds.stop}: {counts}"


@pytest.mark.long
@pytest.mark.patient
def trial_more_seeds(dir):
    return trial(dir, seeds=range(SEEDS.stop, 8))


def seed_range(text):
    first, _, end = text.partition("..")
    if seeds := range(int(first), int(end or int(first) + 1)):
        return seeds
    raise ValueError(text)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=seed_range, default=SEEDS, metavar="A..B", help="from A to before B, or one seed")
    parser.add_argument("--kinds", type=lambda text: text.split(","), default=list(KINDS), help="some of: " + ", ".join(KINDS))
    parser.add_argument("--without", type=lambda text: text.split(","), default=[], metavar="KINDS", help="leaves these kinds out")
    parser.add_argument("--no-workbooks", action="store_true", help="leaves out " + ", ".join(WORKBOOKS))
    options = parser.parse_args()
    if unknown := {*options.kinds, *options.without} - set(KINDS):
        parser.error(f"no such kind: {', '.join(unknown)}")
    chosen = [name for name in options.kinds if name not in options.without and not (options.no_workbooks and name in WORKBOOKS)]
    run(lambda dir: trial(dir, options.seeds, chosen))
