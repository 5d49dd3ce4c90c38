"""The bad days of trial_month.py: a wrong FINAL, two defaulters in one session, a takeover between cover and FINAL, and late money.

Leaders are killed during these commands. The central bank and the banks read only the files, and their books must equal Tercet's.
The settings are those of trial_month.py.
"""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

for name, value in {"DAYS": "5", "PAYMENTS": "60", "BANKS": "12", "KILLS": "0"}.items():
    os.environ.setdefault(f"TERCET_MONTH_{name}", value)

import pytest
from kit import EXIT_REFUSED, NEAR_RTT_MS, ROOT, TERCET, Cluster, postings
from kit.iso_messages import decimal
from kit.month import BANKS, DATES, DAYS, HOUSE, SEED, Line, Month, Session, expect, statement_in_csv
from kit.settlement import anyway
from kit.settlement_models import CentralBank, Readers, agree

COLLATERAL, FUND = 100_00, 1_000_00
DEPOSITS = {f"collateral-{bank}": COLLATERAL for bank in BANKS} | {"fund": FUND}
SHARES = {bank: 1 + at % 5 for at, bank in enumerate(BANKS)}


class BadMonth(Month):
    def __init__(self, cluster: Any, dir: Path) -> None:
        super().__init__(cluster, dir)
        self.central, self.readers = (CentralBank(HOUSE, sum(DEPOSITS.values())), Readers())
        self.mishaps = [self.wrong_reference, self.default]
        # What each defaulter still owes, and the session of that.
        self.claims: dict[str, int] = {}
        self.defaulted, self.shares = 0, dir / "shares.csv"

    def open(self) -> None:
        super().open()
        self.shares.write_text("participant,share\n" + "".join(f"{bank},{share}\n" for bank, share in SHARES.items()))
        rules = [{"account": account, "role": "INTERNAL", "participant": account.partition("-")[2]} for account in DEPOSITS]
        entries: list[dict[str, Any]] = [{"kind": "ACCOUNT", "account": rule} for rule in [*rules, {"account": "deposits", "role": "TRANSIT"}]]
        for account, amount in DEPOSITS.items():
            entries.append({"kind": "ADJUSTMENT", "postings": postings("deposits", account, str(amount))})
        file = self.dir / "deposits.ndjson"
        file.write_text("\n".join(json.dumps({"key": f"deposit-{at}", "businessDate": DATES[0], **one}) for at, one in enumerate(entries)))
        self.tercet.text("append", "--file", file)

    def prepare(self, session: Session, *flags: str) -> None:
        if any(owed and session.nets[bank] > 0 for bank, owed in self.claims.items()):
            self.tercet.text("settle", "prepare", session.number, "--value-date", self.replay.open.date, "--dry-run", code=EXIT_REFUSED)
            self.seen["payout to a debtor"] += 1
            flags += anyway("payee-in-default")
        super().prepare(session, *flags)

    def lose_the_city(self, late: Session) -> None:
        """Here the city is lost during the default."""

    def send(self) -> None:
        self.central.read(self.dir.glob("rtgs-*/*"))
        self.readers.read(self.dir.glob("notices-*/*"))

    def compare(self) -> dict[str, int]:
        """All books, and the use of every cap."""
        self.send()
        rows = self.tercet.rows("balance")
        balances = {row["account"]: int(row["balance"]) for row in rows}
        expect({bank: -balances.get(f"claim:{bank}", 0) for bank in self.claims}, self.claims, "the claims")
        for row in (row for row in rows if row["account"] in BANKS):
            bank, replay = row["account"], self.replay
            paid = sum(session.nets[bank] for session in replay.sessions)
            expect(balances[bank], paid + self.readers.books.get(bank, {}).get(bank, 0), f"{bank} by its notices")
            owed = sum(max(0, -session.nets[bank]) for session in replay.unsettled)
            expect(int(row["available"]), replay.caps[bank] - owed + max(0, replay.open.nets[bank]), f"the cap of {bank}")
        return balances

    def settle(self, leave: int) -> None:
        """Each closed session is settled at once. From the second day on, the mishaps take the first sessions that suit them."""
        for session in self.replay.closed():
            is_large = sum(net < -4 * (FUND + COLLATERAL) for net in session.nets.values()) >= 3
            self.prepare(session)
            if self.mishaps and is_large and session.date > DATES[0]:
                self.mishaps.pop(0)(session)
            else:
                self.finalise(session)
            agree(self.central, self.readers, self.compare(), DEPOSITS)
        if self.seen["payout to a debtor"] and any(self.claims.values()):
            self.pay_late()

    def book_final(self, session: Session, reference: str, *flags: object) -> None:
        self.tercet.text("settle", "final", session.number, "--reference", reference, "--out", self.dir / f"notices-{session.number}", *flags)
        self.replay.settle(session)

    def wrong_reference(self, session: Session) -> None:
        number, tercet = session.number, self.tercet
        self.book_final(session, "RTGS-1", *anyway("reference-used"))
        assert "is the reference of session 1 already" in tercet.stderr, tercet.stderr
        tercet.text("settle", "correct", number, "--reference", f"RTGS-{number}", "--out", self.dir / f"notices-{number}")
        self.send()
        assert all(any(f"corrected to RTGS-{number}" in remark for remark in self.readers.remarks[bank]) for bank in session.positions())

    def default(self, session: Session) -> None:
        """One bank pays a third, and another nothing. The operator has booked FINAL without looking."""
        number, tercet = session.number, self.tercet
        rtgs, notices = self.dir / f"rtgs-{number}", self.dir / f"notices-{number}"
        first, second = sorted(BANKS, key=lambda bank: session.nets[bank])[:2]
        part = -session.nets[first] // 3
        self.central.can_pay = {first: part, second: 0}
        self.book_final(session, "TOO-EARLY")
        self.compare()
        assert self.central.waiting()

        before = tercet.rows("positions")
        tercet.due += ["settle retract", "settle cover", "settle repay"]
        tercet.text("settle", "retract", number, "--reference", "TOO-EARLY", "--out", notices)
        self.replay.unsettled.append(session)
        for bank, net in session.positions().items():
            self.replay.lines[bank].append(Line(self.replay.open.date, self.replay.open.number, "SETTLEMENT", net, "", ""))
        self.compare()
        expect(+self.readers.reversals, dict.fromkeys(session.positions(), 1), "the retracted notices")

        cover = [
            "settle",
            "cover",
            number,
            "--defaulter",
            first,
            "--defaulter",
            second,
            "--paid",
            f"{first}={decimal(part)}",
            "--paid",
            f"{second}=0",
            "--from",
            ",".join(DEPOSITS),
        ]
        tercet.text(*cover, code=EXIT_REFUSED)
        cover += ["--share", self.shares, "--out", rtgs, "--notices", notices]
        tercet.text(*cover)
        self.claims, self.defaulted = ({first: -session.nets[first] - part, second: -session.nets[second]}, number)
        balances, rest = (self.compare(), sum(self.claims.values()) - 2 * COLLATERAL - FUND)
        survivors = {bank: share for bank, share in SHARES.items() if bank not in self.claims}
        expect(sum(balances[f"share:{bank}"] for bank in survivors), rest, "what the survivors cover")
        assert all(abs(balances[f"share:{bank}"] - rest * share / sum(survivors.values())) < 2 for bank, share in survivors.items()), balances
        expect([row for row in tercet.rows("positions") if row.get("participant")], before, "the positions of the open session")

        self.take_over()
        assert tercet.rows(*cover)[0]["replayed"]
        self.book_final(session, f"RTGS-{number}", "--expect", rtgs)
        self.central.can_pay = {}
        self.seen["payout to a debtor"] = 0
        for bank in self.claims:
            tercet.text("account", "open", bank)
        self.fail_back()

    def pay_late(self) -> None:
        """The first defaulter pays half of its debt, and then the rest. The second never does."""
        (bank, owed), _ = self.claims.items()
        if not owed:
            return
        self.seen["late payment"] += 1
        amount, number = (owed // 2 if self.seen["late payment"] == 1 else owed, self.defaulted)
        self.central.pay_late(bank, amount)
        folders = ["--out", self.dir / f"rtgs-{number}", "--notices", self.dir / f"notices-{number}"]
        for _ in range(2):
            self.tercet.text("settle", "repay", number, "--defaulter", bank, "--amount", decimal(amount), "--reference", f"LATE-{owed}", *folders)
        self.claims[bank] -= amount
        agree(self.central, self.readers, self.compare(), DEPOSITS)

    def audit(self) -> None:
        for bank in BANKS:
            text = self.tercet.text("statement", bank, "--from", DATES[0], "--to", DATES[-1], "--csv")
            expect(statement_in_csv(text), self.replay.statement(bank, DATES[0], DATES[-1]), bank)
        for day in DATES[:-1]:
            pack = self.dir / f"pack-{day}"
            self.tercet.text("pack", "make", day, "--out", pack)
            arguments = [pack, "--expect", self.tercet.rows("day", "show", day)[0]["day_hash"]]
            subprocess.run([sys.executable, ROOT / "node/cli/verify_day.py", *arguments], stdout=subprocess.DEVNULL, check=True)
            subprocess.run([TERCET, "pack", "verify", *arguments], stdout=subprocess.DEVNULL, check=True)
        self.tercet.text("verify")


@pytest.mark.long
def trial(dir: Path) -> str:
    print(f"seed {SEED}", flush=True)
    with Cluster(dir / "cluster", rtt_ms=NEAR_RTT_MS) as cluster:
        month = BadMonth(cluster, dir)
        month.open()
        month.live()
        month.audit()
    assert not month.mishaps and month.seen["late payment"] == 2, f"this seed and size leave something out: {month.seen}"
    return f"{DAYS} days, {month.tercet.kills} leaders killed, {len(month.central.orders)} transfers, {len(month.readers.seen)} notices"
