"""A journal goes through a takeover or a restore that loses payments, a session's end, a waiver and a cut-off.

While the recovery is open, it ends nothing. A second one goes on under a waiver, and one without sessions ends no date either.
"""

from contextlib import ExitStack
from functools import partial

from kit import DAY, EXIT_REFUSED, NEXT_DAY, cases, eventually, expect_refusal, only_story, wait_for
from kit.production import REASON, waivers_in
from kit.protocol import ACCOUNT, SESSION
from kit.recovery import Clerk, append, entry, limit, payment

LATER = "2026-01-13"
CALENDAR = f"""journals = ["real"]
time_zone = "UTC"
valid_from = {DAY}
valid_through = 2026-01-30
cut_off = "16:30"
holidays = ["{NEXT_DAY}..2026-01-12"]
"""


class House(Clerk):
    def open(self, journal):
        node = self.cluster["a1"]
        eventually(partial(node.client.ask, "CreateJournal", name=journal, business_date=DAY, currencies=[{"code": "CNY"}], default_class="CITY"))
        payee = entry("payee", ACCOUNT, account={"account": "Y", "role": "POSITION", "participant": "Y"})
        append(node, journal, limit("payer", -1000, role="POSITION", participant="X"), payee, payment("kept", 1))

    def cut(self, journal, *flags, code=0):
        return self.ask("day", "cut", "--journal", journal, "--closing", DAY, "--next", NEXT_DAY, *flags, code=code).stderr

    def run_calendar(self, through, code=0):
        return self.ask("calendar", "run", "calendar.toml", "--until", f"{through} 17:00", code=code).stderr

    def doubts(self, journal):
        return [one["doubt"] for one in waivers_in(self.cluster["a1"].client, journal)]

    def trade(self):
        node = self.cluster["a1"]
        append(node, "real", payment("first", 20))
        self.ask("session", "close", 1, "--journal", "real")
        append(node, "real", payment("second", 300))
        self.run_calendar(DAY)
        append(node, "real", payment("third", 400, business_date=LATER))
        return self.payments()

    def payments(self):
        return [(one.entry.key, one.session, one.accounting_date) for one in self.cluster["a1"].client.read("real") if one.entry.postings]

    def assert_held_back(self):
        assert "The calendar waits" in self.run_calendar(DAY, EXIT_REFUSED)
        assert "--anyway=open-recovery" in self.cut("real", code=EXIT_REFUSED)
        ending = entry("raw", SESSION, session={"number": 1})
        refusal = expect_refusal(lambda: self.cluster["b1"].client.ask("Append", journal="real", entries=[ending]))
        assert (refusal.reason, refusal.metadata["doubt"]) == ("CONDITION_FAILED", "open-recovery")
        assert self.doubts("real") == []
        assert "NOT SALVAGED" in self.ask("health", code=1).stdout

    def go_on_elsewhere(self):
        assert "a recovery is open" in self.cut("plain", code=EXIT_REFUSED)
        for session, doubt in enumerate(("open-recovery", "whole-recovery"), 1):
            self.ask("session", "close", session, "--journal", "urgent", code=EXIT_REFUSED)
            self.ask("session", "close", session, "--journal", "urgent", f"--anyway={doubt}", "--reason", REASON)
        self.cut("urgent")
        assert self.doubts("urgent") == ["open-recovery", "whole-recovery"]


def takeover(house):
    house.cut_off_remote()
    acknowledged = house.trade()
    house.lose_the_city()
    return acknowledged


def restore(house):
    acknowledged = house.trade()
    house.cluster.kill(*house.cluster)
    house.follow("salvage")
    return acknowledged


CASES = {case.__name__: case for case in (takeover, restore)}


@cases(*CASES, long=CASES, flag="--only")
def trial(dir):
    (dir / "calendar.toml").write_text(CALENDAR)
    with ExitStack() as stack:
        house = House(dir, stack)
        house.begin()
        house.open("real")
        house.open("urgent")
        house.backup("run", "--once")
        acknowledged = only_story(CASES)(house)
        assert house.payments() == acknowledged[:1]
        house.go_on_elsewhere()
        house.assert_held_back()

        assert house.follow()["finished"] and house.payments() == acknowledged
        house.run_calendar(LATER)
        assert house.cluster["a1"].client.ask("GetJournal", name="real").business_date == "2026-01-14"
        assert sorted(house.doubts("real")) == ["open-recovery", "open-recovery", "skipped-days"]
        wait_for("the cluster is healthy", lambda: house.tercet("health", *house.endpoint(), codes=(0, 1)).returncode == 0, pause=0.5)
