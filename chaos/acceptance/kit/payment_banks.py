"""Banks that invent payments and returns, and send them again in other forms.

Invariants, so that nothing is demanded of import that its files do not tell:
- All deliveries of a true payment have the same payer and message type, and the same UETR, or date and TxId, or else its EndToEndId,
  payee and amount.
- No two true payments agree in the first two ways. In all else they often do: every bank counts its ids from 1 on every date.
- What a true return says of its payment fits no other one. Returns of one payment differ in their amount, or have different RtrIds.
"""

import datetime
import itertools
import uuid
from collections import Counter, defaultdict
from dataclasses import replace

from kit.payment_forms import BANKS, CUSTOMER, INSTITUTION, RETURN, Forms, Line, Sheet, xml_file
from kit.payment_oracle import FIRST_DAY

IDS = ("uetr", "tx_id", "end_to_end")
DETAILS = (*IDS, "message_id", "date", "cents", "payer", "payee")


def days_after(date, days):
    return str(datetime.date.fromisoformat(date) + datetime.timedelta(days))


def has_ids(line):
    return line.kind != RETURN and line.anchor != "end_to_end"


def quoted(line, names):
    """ISO 20022 names a message by its id and its type together."""
    return tuple((name, getattr(line, name)) for name in [*names, *["kind"] * ("message_id" in names)])


def fits(quotes, line):
    """What a payment does not state contradicts nothing."""
    return all(getattr(line, name) in ("", value) for name, value in quotes)


class Banks:
    """`accepted` is the journal's record of its answers. `kinds` may allow "rows", "xlsx", "bulk" and what `Forms` knows."""

    def __init__(self, rng, kinds, accepted):
        self.rng, self.kinds, self.accepted = rng, kinds, accepted
        self.forms = Forms(rng, kinds)
        self.date = FIRST_DAY
        self.truths = itertools.count(1)
        self._counts = Counter()
        self._invented, self._uetrs = [], set()
        self._returns = defaultdict(list)

    def next_id(self, letter, *scope):
        self._counts[letter, *scope] += 1
        return f"{letter}{self._counts[letter, *scope]}"

    def message_id(self, line):
        return self.next_id("M", line.payer, line.date)

    def new_uetr(self):
        return str(uuid.UUID(int=self.rng.getrandbits(128), version=4))

    def payment(self, payer="", payee="", kind="", anchor="", date="", cents=0):
        """A new true payment. Every third takes an earlier one's payee, amount and EndToEndId, and even its UETR where it may."""
        rng = self.rng
        payer, kind, date = payer or rng.choice(BANKS), kind or rng.choice([CUSTOMER, CUSTOMER, INSTITUTION]), date or self.date
        anchor = anchor or rng.choice(["tx_id", "tx_id", "uetr", "end_to_end"])
        truth, uetr = next(self.truths), self.new_uetr()
        like = rng.choice(self._invented[-12:]) if self._invented and rng.random() < 0.33 else None
        if like and like.uetr and (payer, like.uetr) not in self._uetrs:
            uetr = like.uetr
        self._uetrs.add((payer, uetr))
        others = [bank for bank in BANKS if bank != payer]
        line = Line(
            truth,
            kind,
            payer,
            payee or (like.payee if like and like.payee in others else rng.choice(others)),
            cents or (like.cents if like else rng.randrange(100, 1_000_000)),
            date,
            tx_id=self.next_id("T", payer, kind, date) if anchor == "tx_id" or (anchor == "uetr" and rng.random() < 0.5) else "",
            uetr=uetr if anchor == "uetr" or (anchor == "tx_id" and rng.random() < 0.5) else "",
            end_to_end=like.end_to_end if like else rng.choice(["", f"E{truth}", f"E{truth}"]),
            anchor=anchor,
        )
        if anchor == "end_to_end" and not line.end_to_end:
            line = replace(line, end_to_end=f"E{truth}")
        self._invented.append(line)
        self._uetrs.add((payer, line.uetr))
        return line

    def payments(self, least=2, most=6, **how):
        return [self.payment(**how) for _ in range(self.rng.randint(least, most))]

    def batch(self, least=2, most=5, **how):
        """New payments that can share a message."""
        return self.payments(least, most, **{"payer": self.rng.choice(BANKS), "kind": self.rng.choice([CUSTOMER, INSTITUTION]), **how})

    def rows(self, least=2, most=5):
        """New payments that can share a table, with different ids."""
        return self.batch(least, most, kind=CUSTOMER, anchor="tx_id")

    def varied(self, line, may_move=True):
        """Another delivery of a payment, which keeps its anchor and may change its other ids. With a UETR, the date may move to today."""
        rng = self.rng
        if line.kind == RETURN or line.anchor == "end_to_end":
            return line
        # With both another UETR and another end-to-end id than an earlier copy, it would be another payment under the same TxId.
        other = "" if line.anchor == "tx_id" else "AGAIN"
        line = replace(line, end_to_end=rng.choice([line.end_to_end, line.end_to_end, "", other]))
        if line.anchor == "tx_id":
            return replace(line, uetr=rng.choice([line.uetr, "", self.new_uetr()]))
        if may_move and rng.random() < 0.5:
            line = replace(line, date=self.date, tx_id="")
        return replace(line, tx_id=rng.choice([line.tx_id, "", self.next_id("T", line.payer, line.kind, line.date)]))

    def message(self, lines, **how):
        write = self.forms.returns if lines[0].kind == RETURN else self.forms.transfers
        return write(self.message_id(lines[0]), lines, **how)

    def files(self, lines, as_rows=0.3):
        """These lines in any order, split in any way among new messages and tables."""
        rng, groups = self.rng, defaultdict(list)
        for line in rng.sample(lines, len(lines)):
            is_row = "rows" in self.kinds and line.kind == CUSTOMER and line.tx_id and rng.random() < as_rows
            groups[rng.randrange(2), *(() if is_row else (line.kind, line.payer, line.date))].append(line)
        files = []
        for scope, group in groups.items():
            if len(scope) == 1:
                is_workbook = "xlsx" in self.kinds and rng.random() < 0.5
                files.append(self.forms.workbook(Sheet("Payments", group)) if is_workbook else self.forms.csv(group))
                continue
            message, before = self.message(group), files[-1].messages if files else []
            if before and "bulk" in self.kinds and rng.random() < 0.4 and all(other.id != message.id for other in before):
                files[-1] = xml_file(*before, message)
            else:
                files.append(xml_file(message))
        return files

    def sample(self, count, wanted):
        """Some of what was accepted, each with the deliveries that may have been booked."""
        found = [copies for copies in self.accepted.values() if wanted(copies[0])]
        return self.rng.sample(found, min(count, len(found)))

    def known_details(self, copies):
        """What a return can say of a payment, whichever of these deliveries was booked."""
        first = copies[0]
        return [name for name in DETAILS if getattr(first, name) and all(getattr(copy, name) == getattr(first, name) for copy in copies)]

    def true_return(self, copies, is_full=False, has_id=None, says_all=False):
        """A new return of an accepted payment, or None if nothing is left or no file could say which it is."""
        rng, payment = self.rng, copies[0]
        earlier, known = self._returns[payment.truth], self.known_details(copies)
        left = payment.cents - sum(line.cents for line in earlier)
        ids = [name for name in known if name in IDS[:2]] or [name for name in known if name in IDS and payment.anchor == "end_to_end"]
        if left < 3 or not ids:
            return None
        has_id = rng.random() < 0.5 if has_id is None else has_id
        same = [line.cents for line in earlier if line.cents < left and has_id]
        cents = left if is_full else rng.choice([rng.randint(1, left // 3), *same])
        if any(line.cents == cents and not (has_id and line.tx_id) for line in earlier):
            return None
        names = [rng.choice(ids), "payee"]
        spare = [name for name in rng.sample(known, len(known)) if name not in names]
        names += [spare.pop() for _ in range(len(spare) if says_all else rng.randint(0, len(spare)))]
        rivals = [line for others in self.accepted.values() for line in others if line.kind != RETURN and line.truth != payment.truth]
        while rivals := [line for line in rivals if fits(quoted(payment, names), line)]:
            if not spare:
                return None
            names.append(spare.pop())
        earlier.append(self.return_line(payment, cents, has_id, quoted(payment, names)))
        return earlier[-1]

    def return_line(self, payment, cents, has_id=False, quotes=()):
        return_id = self.next_id("R", payment.payee, self.date) if has_id else ""
        # Ids begin anew each day, but two returns of one payment under one id are the same return.
        while return_id and any(line.tx_id == return_id for line in self._returns[payment.truth]):
            return_id = self.next_id("R", payment.payee, self.date)
        return Line(next(self.truths), RETURN, payment.payee, payment.payer, cents, self.date, return_id, quotes=quotes)

    def whole_returns(self, payments):
        """The returns that a group return of these payments amounts to."""
        lines = [self.return_line(payment, payment.cents) for payment in payments]
        for payment, line in zip(payments, lines, strict=True):
            self._returns[payment.truth].append(line)
        return lines

    def false_return(self, copies):
        """A return that names a payment rightly in all details but one, and so fits none. None if it happens to fit another."""
        payment, known = copies[0], self.known_details(copies)
        stranger = next(bank for bank in BANKS if bank not in payment.money)
        wrong = {"uetr": self.new_uetr(), "date": "2026-01-02", "cents": payment.cents + 1, "payer": stranger, "payee": stranger}
        name = self.rng.choice(known)
        other = replace(payment, **{name: wrong.get(name, "OTHER")})
        quotes = quoted(other, known)
        if any(fits(quotes, line) for others in self.accepted.values() for line in others if line.kind != RETURN):
            return None
        return replace(self.return_line(other, self.rng.randint(1, 99), self.rng.random() < 0.5, quotes), truth=None)
