"""A calendar walks China's National Day week of 2025, catches up from several machines, and raises the alarms of clearing.

A machine with a wrong clock needs `faketime` in PATH.
"""

import json
import re
import shutil
import subprocess
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest
from kit import ALONE, CITY, ROOT, TERCET, Cluster, finished, json_lines, skip_part, wait_for
from kit.settlement import anyway
from kit.takeover import take_over

HOLIDAY_WEEK = """journals = ["week"]
time_zone = "Asia/Shanghai"
valid_from = 2025-09-01
valid_through = 2025-10-13
sessions = ["12:00"]
cut_off = "16:30"
holidays = ["2025-10-01..2025-10-08"]
working_days = [2025-09-28, 2025-10-11]
"""
# As the State Council has announced them.
BUSINESS_DAYS = [f"2025-{day}" for day in ("09-26", "09-28", "09-29", "09-30", "10-09", "10-10", "10-11", "10-13")]
# Places without summer time. In one of them it is about noon, hours away from any step of `living`.
ZONES = {-8: "Pacific/Pitcairn", -4: "America/La_Paz", 0: "UTC", 4: "Asia/Dubai", 8: "Asia/Shanghai", 12: "Pacific/Funafuti"}
BEGUN = datetime.now(UTC)
OFFSET = min(ZONES, key=lambda hours: abs((BEGUN + timedelta(hours=hours)).hour - 12))
FETCH = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def day(after):
    return str((BEGUN + timedelta(days=after, hours=OFFSET)).date())


def living(*journals, through=60):
    """A calendar of these days, without closed ones."""
    return f"""journals = {json.dumps(journals)}\ntime_zone = "{ZONES[OFFSET]}"\nvalid_from = {day(-9)}\nvalid_through = {day(through)}
sessions = ["05:00", "21:00"]\ncut_off = "23:00"\nweekend = []\nholidays = []\nsettle_within = "1s"\n"""


class Desk:
    def __init__(self, cluster):
        self.cluster, self.dir = cluster, cluster.dir

    def __call__(self, *words, code=0, node="b1", before=()):
        return finished([*before, TERCET, *words, "--endpoint", self.cluster[node].endpoint], code, timeout=120, cwd=self.dir)

    def rows(self, *words, **how):
        return json_lines(self(*words, "--json", **how).stdout)

    def payments(self, journal):
        stored = map(json.loads, self("read", "--journal", journal).stdout.splitlines())
        return [one for one in stored if one["entry"]["kind"] == "PAYMENT"]

    def write(self, name, text):
        (self.dir / "new").write_text(text)
        (self.dir / "new").rename(self.dir / name)
        return name

    def create(self, journal, date, *flags):
        self("journal", "create", journal, "--currency", "CNY", "--business-date", date, *flags)

    def open(self, journal, date, *flags):
        """Creates a journal with the clearing house and two banks."""
        self.create(journal, date, *flags)
        self("account", "declare", "TERCET", "--journal", journal, "--role", "settlement")
        for bank in ("AAAACNBJ", "BBBBCNBJ"):
            self(
                "account", "declare", bank, "--journal", journal, "--role", "position", "--participant", bank, "--currency", "CNY", "--floor=-100.00"
            )

    def state(self, journal):
        (shown,) = self.rows("journal", "show", journal)
        return shown["businessDate"], int(shown["head"].get("seq", 0))

    def sessions(self, journal):
        """The date of each session but the late ones."""
        return [one["businessDate"] for one in self.rows("session", "list", "--journal", journal, "--last", 99) if one.get("round")]

    def pay(self, journal, payments, *flags, code=0):
        """Imports rows of id, date and amount, and returns their statuses."""
        text = "id,date,from,to,amount,currency\n" + "".join(f"{id},{date},AAAACNBJ,BBBBCNBJ,{amount},CNY\n" for id, date, amount in payments)
        file = self.write("rows.csv", text)
        self.write("rows.csv.done", "")
        return [row["status"] for row in self.rows("import", file, "--sender", "AAAACNBJ", "--journal", journal, *flags, code=code)]

    def unchanged(self, journal, *words, **how):
        before, done = self.state(journal), self(*words, **how)
        assert self.state(journal) == before, words
        return done.stdout + done.stderr

    def gauges(self, node="a2"):
        page = FETCH.open(f"http://127.0.0.1:{self.cluster[node].metrics}/metrics", timeout=30).read().decode()
        found = re.findall(r'(?m)^tercet_(journal|calendar)\{(?:journal="(\w+)",)?.*what="(\w+)".*\} (\S+)', page)
        return {(journal or metric, what): float(value) for metric, journal, what, value in found}

    def alarms(self, journal, *kinds):
        """Waits until every node raises exactly these."""
        raised = lambda node: sorted(alarm.kind for alarm in node.client.status().clearing_alarms if alarm.journal == journal)
        wait_for(f"{journal!r} has the alarms {kinds}", lambda: all(raised(node) == sorted(kinds) for node in self.cluster), pause=0.3)


def a_holiday_week(desk):
    """Every day of the month's turn has a payment, which is imported at ten o'clock and again on every later day."""
    file = desk.write("week.toml", HOLIDAY_WEEK)
    dates = [str(datetime(2025, 9, 26, tzinfo=UTC).date() + timedelta(days=after)) for after in range(18)]
    payments = [(f"P{date}", date, "1.00") for date in dates]
    expected = ["ACSP" if date in BUSINESS_DAYS else "ACWC" for date in dates]
    desk.open("week", dates[0], "--roll-late")
    assert desk.pay("week", payments[:1]) == ["ACSP"]
    foreseen = desk.rows("calendar", "run", file, "--dry-run", "--until", "2025-10-13 10:00")
    taken = []
    for count, date in enumerate(dates, 1):
        taken += [step for step in desk.rows("calendar", "run", file, "--until", f"{date} 10:00") if step["state"] == "done"]
        assert desk.state("week")[0] == min(open for open in BUSINESS_DAYS if open >= date), date
        assert desk.pay("week", payments[:count], *["--roll-late"] * (count % 2)) == expected[:count], date
    assert [(step["step"], step["due"]) for step in taken] == [(step["step"], step["due"]) for step in foreseen[:-1]]
    assert [one["accountingDate"] for one in desk.payments("week")] == [min(open for open in BUSINESS_DAYS if open >= date) for date in dates]
    assert "has run out" in desk("calendar", "run", file, code=6).stderr
    assert "has run out" in desk.unchanged("week", "calendar", "run", file, code=2)
    assert desk.sessions("week") == sorted(BUSINESS_DAYS * 2)


def closed_days_without_the_journals_rule(desk):
    desk.open("plain", "2025-09-29")
    assert desk.pay("plain", [("A", "2025-09-29", "1.00")]) == ["ACSP"]
    for closing, following in [("2025-09-29", "2025-09-30"), ("2025-09-30", "2025-10-09")]:
        desk("day", "cut", "--journal", "plain", "--closing", closing, "--next", following, *anyway("skipped-days"))
    assert desk.pay("plain", [("B", "2025-10-02", "1.00")], code=6) == ["RJCT"]
    rows = [(id, f"2025-{date}", "1.00") for id, date in zip("ABCDEF", ["09-29", "10-02", "09-29", "09-30", "10-04", "10-11"], strict=True)]
    for flags in (["--roll-late"], ["--roll-late"], []):
        assert desk.pay("plain", rows, *flags, code=6) == ["ACSP", "RJCT", "RJCT", "ACWC", "ACWC", "PDNG"], flags
    assert {row["balance"] for row in desk.rows("balance", "--journal", "plain")} == {"-300", "300"}


def downtime_and_several_machines(desk):
    desk.create("busy", day(-4))
    desk.create("dates", day(-2), "--no-sessions")
    file = desk.write("busy.toml", living("busy", "dates"))
    assert desk.unchanged("busy", "calendar", "run", file, "--dry-run").count("busy: due") == 4 * 3 + 1
    assert "looks ahead" in desk.unchanged("busy", "calendar", "run", file, "--until", f"{day(1)} 12:00", code=2)
    # A writer has used the key of a session's end.
    desk.write("note.json", json.dumps({"key": f"calendar-{day(-4)}-2100", "kind": "NOTE", "businessDate": day(-4), "payload": "AA=="}))
    desk("append", "--journal", "busy", "--file", "note.json")
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda node: desk("calendar", "run", file, node=node), ["a1", "b2", "c1"]))
    assert desk.sessions("busy") == sorted([day(after) for after in range(-4, 0)] * 3) + [day(0)] * 2
    assert desk.state("dates") == (day(0), 3)
    assert f"next {day(0)} 21:00" in desk.unchanged("busy", "calendar", "run", file)
    if shutil.which("faketime"):
        desk.create("slow", day(-1))
        assert "this machine's clock" in desk.unchanged("busy", "calendar", "run", file, before=["faketime", "-f", "+3d"])
        desk("calendar", "run", desk.write("slow.toml", living("slow")), before=["faketime", "-f", "-3d"])
        assert desk.state("slow")[0] == day(0)
    else:
        skip_part("the wrong clock: faketime is not installed")
    # An operator has stood in for the timer, and another journal's name is mistyped.
    desk.create("hand", day(0))
    desk("session", "close", 1, "--journal", "hand")
    assert "journal hnad" in desk.unchanged("hand", "calendar", "run", desk.write("hand.toml", living("hnad", "hand")), code=3)


def files_wait_through_a_downtime(desk):
    """The bank has sent a payment on each of three days, in time. The timers come back in the worst order."""
    desk.open("waiting", day(-2))
    assert desk.pay("waiting", [("A", day(-2), "1.00")]) == ["ACSP"]
    desk.open("ahead", day(-1))
    desk.pay("ahead", [("A", day(-1), "1.00")])
    file = desk.write("waiting.toml", living("ahead", "waiting"))
    for after in (-2, -1):
        desk("calendar", "run", file, code=6)
        said = desk.unchanged("waiting", "calendar", "run", file, code=3)
        assert said.endswith(desk.unchanged("waiting", "calendar", "run", file, "--dry-run", code=3))
        assert desk.pay("waiting", [(f"P{after}", day(after), "1.00")]) == ["ACSP"]
        desk("calendar", "run", file, "--until", re.search("--until '(.*)'", said)[1])
        assert desk.state("waiting")[0] == day(after + 1)
    desk("calendar", "run", file)
    # A cut-off that is a few minutes late needs nobody.
    for journal, minutes, code in [("prompt", 10, 0), ("tardy", 20, 3)]:
        due = datetime.now(UTC) + timedelta(hours=OFFSET, minutes=-minutes)
        desk.open(journal, day(0))
        desk.pay(journal, [("A", day(0), "1.00")])
        text = living(journal).replace('sessions = ["05:00", "21:00"]', "").replace("23:00", f"{due:%H:%M}")
        desk("calendar", "run", desk.write("late.toml", text), code=code)
        assert desk.state(journal)[0] == day(code == 0)


def the_first_file_waits(desk):
    """Import is set up, and the timers stop before the journal's first file is read."""
    desk.open("first", day(-1))
    (desk.dir / "etc").mkdir()
    desk.write("etc/import.env", "TERCET_JOURNAL=first\n")
    file = desk.write("etc/calendar.toml", living("first"))
    desk("calendar", "run", file, code=6)
    said = desk.unchanged("first", "calendar", "run", file, code=3)
    assert desk.pay("first", [("A", day(-1), "1.00")]) == ["ACSP"]
    desk("calendar", "run", file, "--until", re.search("--until '(.*)'", said)[1])
    assert desk.state("first")[0] == day(0)


def files_among_many_other_entries(desk):
    """A bank sends one file a day, in the morning. Gateways append much more, and the timers stop before the next day's file is imported."""
    desk.open("mixed", day(-2))
    assert desk.pay("mixed", [("A", day(-2), "1.00")]) == ["ACSP"]
    file = desk.write("mixed.toml", living("mixed"))
    desk("calendar", "run", file, "--until", f"{day(-1)} 22:00")
    notes = ({"key": f"note-{number}", "kind": "NOTE", "businessDate": day(-1), "payload": "AA=="} for number in range(10_010))
    desk("append", "--journal", "mixed", "--file", desk.write("notes.json", "\n".join(map(json.dumps, notes))))
    assert "is late" in desk.unchanged("mixed", "calendar", "run", file, code=3)
    assert desk.pay("mixed", [("B", day(-1), "1.00")]) == ["ACSP"]


def slips(desk):
    desk.open("slip", day(-1))
    assert desk.pay("slip", [("A", day(-1), "1.00")]) == ["ACSP"]
    file, of = desk.write("slip.toml", living("slip")), ("--journal", "slip")
    assert "session 1" in (said := desk.unchanged("slip", "session", "close", 1, *of, "--dry-run")) and "implausible" not in said
    desk("session", "close", 1, *of, "--calendar", file)
    assert "nothing would be appended" in desk.unchanged("slip", "session", "close", 1, *of, "--dry-run")
    cut = ("day", "cut", *of, "--closing", day(-1), "--next")
    assert "passes over 27 days" in desk.unchanged("slip", *cut, day(27), "--dry-run", *anyway("skipped-days"))
    assert "mistyped" in desk.unchanged("slip", *cut, day(27), code=3)
    assert f"is {day(0)}, not" in desk.unchanged("slip", *cut, day(1), "--calendar", file, code=3)
    for _ in range(2):
        assert not desk(*cut, day(0), "--calendar", file).stderr
    seal = ("day", "seal", day(-1), *of)
    assert "--close-late" in desk.unchanged("slip", *seal, "--dry-run", code=3)
    said = desk.unchanged("slip", *seal, "--close-late", "--dry-run", *anyway("unsettled"))
    assert "late session 4 would end" in said and f"{day(-1)} would be sealed" in said and "session 1 of" in said, said
    desk.unchanged("slip", *seal, "--close-late", code=3)
    assert "only at" in desk.unchanged("slip", "day", "cut", *of, "--closing", day(0), "--next", day(1), "--calendar", file, code=3)
    assert "implausible" in desk("day", "cut", *of, "--closing", day(0), "--next", day(27), *anyway("skipped-days")).stderr
    assert "mistyped" in desk.unchanged("slip", "calendar", "run", file, code=3)
    assert desk.pay("slip", [("B", day(1), "1.00")], "--roll-late") == ["ACWC"]
    said = desk.unchanged("slip", "day", "seal", day(0), *of, "--close-late", "--dry-run", *anyway("unsettled"))
    assert said.count("would be sealed") == 2 and "session 1 of" in said, said
    assert "is not settled" in desk(*seal, *anyway("unsettled")).stderr
    assert "nothing would be appended" in desk.unchanged("slip", *seal, "--dry-run")


def settle(desk, session):
    desk("settle", "prepare", session, "--journal", "live", "--out", f"rtgs{session}", "--value-date", day(0))
    desk("settle", "final", session, "--journal", "live", "--reference", f"R{session}")


def alarms(desk):
    desk.alarms("live", "off_calendar")
    desk.open("live", day(-1))
    assert desk.pay("live", [("A", day(-1), "79.00")]) == ["ACSP"]
    desk("journal", "amend", "--journal", "live", "--hold-timeout", "30s")
    desk.alarms("live", "cut_off_missed")
    wait_for("the cap is seen", lambda: desk.gauges().get(("live", "cap_used_permille")) == 790)
    desk.pay("live", [("B", day(-1), "1.00")])
    desk("deliver", "--journal", "live", "--out", "outbox", "--begin")
    desk.alarms("live", "cut_off_missed", "cap_nearly_used")
    assert 'account "AAAACNBJ" has used 80 % of its cap in CNY' in desk("status").stdout
    before = time.time()
    desk("calendar", "run", "nodes.toml", "--until", f"{day(-1)} 23:00")
    after = time.time()
    desk.alarms("live", "session_end_missed", "cap_nearly_used", "session_unsettled")
    least, gauges, most = time.time() - after, desk.gauges(), time.time() - before
    assert gauges["live", "unsettled_session"] == 1
    assert all(least - 1 <= gauges["live", what] <= most + 1 for what in ("unsettled_seconds", "business_date_seconds")), gauges
    for metric, what in re.findall(r'tercet_(journal|calendar)\{what="(\w+)"', (ROOT / "node/deploy/monitoring/alerts.yml").read_text()):
        assert ("live" if metric == "journal" else metric, what) in gauges, what
    assert "alarm: journal live: session 1 has ended" in desk("status").stdout
    command = [TERCET, "console", "--endpoint", desk.cluster["b1"].endpoint]
    desk.cluster.extra.append(console := subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True))
    url = console.stdout.readline().strip()
    wait_for("the console shows it", lambda: "A session is not settled" in FETCH.open(url, timeout=30).read().decode(), pause=0.3)
    console.terminate()

    # The late session, number 5, gets a position, and ends after session 4.
    desk("calendar", "run", "nodes.toml")
    desk("reverse", "--journal", "live", "--key", desk.payments("live")[0]["entry"]["key"], "--business-date", day(-1))
    settle(desk, 1)
    desk.alarms("live")
    desk("session", "close", 5, "--journal", "live")
    wait_for("the late session is unsettled", lambda: desk.gauges()["live", "unsettled_session"] == 5, pause=0.3)
    settle(desk, 5)
    wait_for("all is settled", lambda: desk.gauges()["live", "unsettled_session"] == 0, pause=0.3)
    desk("settle", "retract", 1, "--journal", "live", "--reference", "R1", "--out", "notices")
    wait_for("a retracted session is unsettled again", lambda: desk.gauges()["live", "unsettled_session"] == 1, pause=0.3)
    assert desk.gauges()["live", "unsettled_seconds"] >= least - 1
    desk.alarms("live", "cap_nearly_used", "session_unsettled")
    desk("settle", "final", 1, "--journal", "live", "--reference", "R1-again")

    for text, kinds in [(living("live", through=5), ["calendar_ending"]), ("cut_off = 16.30", ["calendar_unreadable"])]:
        desk.write("nodes.toml", text)
        desk.alarms("", *kinds)
    desk.write("nodes.toml", living("live", through=-1))
    desk.alarms("", "calendar_run_out")
    desk.alarms("live", "off_calendar")
    desk.write("nodes.toml", living("live", "slip"))
    desk.alarms("")
    desk.alarms("slip", "off_calendar", "session_unsettled")


def roles_and_a_takeover(dir):
    """A bank sees no alarm of another's journal, and a clearing operator's timer waits for the recovery, or for a waiver."""
    grants = [("svc/trial", ["operator", "security-admin"], []), ("svc/timer", ["clearing-operator"], ["live"]), ("svc/bank", ["reader"], ["own"])]
    table = "".join(f'[[grants]]\nwho = "{who}"\nroles = {roles}\n' + f"journals = {names}\n" * bool(names) for who, roles, names in grants)
    with Cluster(dir, tls=True, start=False) as cluster:
        desk, (timer, bank) = Desk(cluster), (("--certs", cluster.pki.client(who)) for who in ("svc/timer", "svc/bank"))
        file = desk.write("nodes.toml", living("live"))
        cluster.start_all("--calendar", str(dir / file)).whole().registered()
        desk.create("live", day(-1), "--class", "city")
        desk("access", "apply", desk.write("access.toml", table + ALONE))
        cluster.wait_for_first_access_table()
        desk.alarms("live", "cut_off_missed")
        assert "alarm: journal live" in desk("status", *timer).stdout and "journal live" not in desk("status", *bank).stdout
        wait_for("c1 has all", lambda: cluster["c1"].group().applied_index == cluster.leader().group().last_index)
        cluster.kill(*CITY)
        take_over(cluster["c1"])
        for flags in ([], ["--dry-run"]):
            assert "The calendar waits" in desk("calendar", "run", file, *timer, *flags, node="c1", code=3).stderr
        desk("session", "close", 1, "--journal", "live", *timer, *anyway("whole-recovery"), node="c1")
        assert desk.rows("calendar", "run", file, *timer, node="c1")[-1]["date"] == day(0)


@pytest.mark.covers("calendar run", "day cut")
def trial(dir):
    subprocess.run([TERCET, "calendar", "check", ROOT / "node/deploy/calendar.toml"], check=True, capture_output=True)
    with Cluster(dir, groups=2, start=False) as cluster:
        desk = Desk(cluster)
        desk.write("nodes.toml", living("live"))
        cluster.start_all("--calendar", str(cluster.dir / "nodes.toml")).whole().registered()
        downtimes = (downtime_and_several_machines, files_wait_through_a_downtime, the_first_file_waits, files_among_many_other_entries)
        for part in (a_holiday_week, closed_days_without_the_journals_rule, *downtimes, slips, alarms):
            part(desk)
    roles_and_a_takeover(dir / "roles")
    return f"{len(BUSINESS_DAYS)} business days in 18, three machines at once, and the alarms"
