"""A `--leave` holds whatever happens to its run, and salvage names what a lost freeze forbade or a read has shown.

There is one disaster, and each journal has one story. X pays Y, and in files A pays B.
"""

import json
from functools import partial

import pytest
from kit import CITY, DAY, REMOTE_LINES, TERCET, Cluster, eventually, expect_refusal, json_lines, run_tercet, stop, wait_for
from kit.importing import A, B, message, pay
from kit.protocol import ACCOUNT, GEO, PAYMENT
from kit.recovery import append, entry, limit, payment
from kit.settlement import Journal, anyway, named
from kit.takeover import take_over

PLAIN = ["bulk", "again", "forgot", "late", "frozen", "capped", "roomy", "shown", "note"]
IMPORTING = ["test", "live"]


def leave(*values):
    return [*(f"--leave={value}" for value in values), "--reason", "wrong"]


class House:
    def __init__(self, dir, cluster):
        self.dir, self.cluster, self.node = dir, cluster, cluster["a1"]
        for name in PLAIN:
            eventually(partial(self.node.client.create_journal, name, accounts=["X", "Y"]))
        for name in IMPORTING:
            Journal(self.node, dir, name, named(A, B))
        self.salvage = ["salvage", *(cluster[name].dir for name in CITY), "--endpoint", cluster["c1"].endpoint]

    def tercet(self, journal, *words):
        run_tercet(*words, "--journal", journal, "--endpoint", self.node.endpoint, timeout=120)

    def imports(self, journal, name, *flags):
        (self.dir / name).write_text(message(name, pay("T1", A, B, 9, uetr="7e2ce700-0000-4000-8000-000000000001")))
        self.tercet(journal, "import", self.dir / name, "--any-sender", *flags)

    def paid(self):
        """By journal, unless it is nothing."""
        rows = ((name, row) for name in PLAIN + IMPORTING for row in self.node.client.ask("GetBalances", journal=name).balances)
        return {name: int(row.balance) for name, row in rows if row.account in ("Y", B) and int(row.balance)}

    def book(self, *flags, code=6):
        return run_tercet(*self.salvage, "--book", *flags, code=code, timeout=300).stderr

    def asked(self, *flags):
        """Why each entry needs a decision."""
        lines = [line.split(": ", 2) for line in self.book(*flags).splitlines() if "DECIDE: " in line]
        return {name: why for _, name, why in lines}

    def lose_the_city(self):
        """Returns the content hash of the lost payment in the journal `note`."""
        cluster, remote, send = self.cluster, self.cluster["c1"], partial(append, self.node)
        applied = cluster.leader().group().applied_index
        wait_for("c1 has everything", lambda: remote.group().applied_index >= applied)
        cluster.cut_lines(True)
        expect_refusal(lambda: self.node.client.ask("Append", timeout=2, journal="shown", entries=[payment("p", 5)], durability_class=GEO))
        wait_for("the balance shows it", lambda: self.paid() == {"shown": 5})
        send("bulk", *(payment(f"wrong-{number}", 5) for number in range(210)), on_refusal=1)
        receipts = [send(name, payment("wrong-1", 5))[0] for name in ("again", "forgot", "late", "note")]
        for name in IMPORTING:
            self.imports(name, "F.xml")
        send("frozen", entry("rule", ACCOUNT, account={"account": "X", "status": "FROZEN"}))
        for name in ("capped", "roomy"):
            send(name, payment("old", 60))
            send(name, limit("rule", -100))
        cluster.kill(*CITY)
        take_over(remote)
        self.node = remote
        cluster.cut_lines(False)
        cluster.revive(*CITY)
        wait_for("the city is fenced", lambda: (now := remote.status()) and not now.unfenced)
        wait_for("its ends are recorded", lambda: len(eventually(partial(remote.client.admin, "GetRecovery")).histories[0].ends) >= len(CITY))
        stop(*(cluster[name] for name in CITY))
        return receipts[-1].content_hash.hex()

    def kill_at_first_tombstone(self, *flags):
        def head():
            return self.node.client.ask("GetJournal", name="bulk").head.seq

        before = head()
        run = self.cluster.spawn(list(map(str, [TERCET, *self.salvage, "--book", *flags])), log=self.dir / "killed.log", cwd=self.dir)
        wait_for("the first tombstone", lambda: head() > before, pause=0.02)
        run.kill()
        run.wait(30)


@pytest.mark.long
def trial(dir):
    with Cluster(dir / "cluster", lines=REMOTE_LINES) as cluster:
        house, file = House(dir, cluster), dir / "F.xml"
        tombstone = {"outcome": "LEFT_OUT", "content_hash": house.lose_the_city(), "message_id": "", "amount": 5}
        send = partial(append, house.node)
        send("note", entry("wrong-1", "NOTE", payload=json.dumps({"tombstone": tombstone, "code": "MS03", "why": "", "date": DAY}).encode()))
        for name in ("again", "forgot"):
            send(name, payment("wrong-1", 5))
        house.imports("test", "G.xml", *anyway("open-recovery"))
        for name, amount in (("frozen", 7), ("capped", 41), ("roomy", 40)):
            send(name, payment("new", amount))

        assert "live, test" in house.book(*leave(file), code=2)
        house.kill_at_first_tombstone(*leave("bulk:wrong-*", "again:wrong-*", "forgot:wrong-1", f"test={file}"))
        # This is the report of a salvage that has read the history before that --leave.
        history = house.node.client.admin("GetRecovery").histories[0].id
        stale = {"id": history, "newest_id": history, "report": {"gaps": ["a1 is missing"]}}
        assert "another salvage" in expect_refusal(lambda: house.node.client.admin("RecordSalvage", **stale), "TAKEOVER_REFUSED").details
        asked = house.asked()
        (resent,) = (stored for stored in house.node.client.read("test") if stored.entry.kind == PAYMENT)
        again = ["again:wrong-1", "forgot:wrong-1", *(name for name in asked if name.startswith("test:"))]
        assert "bulk" not in house.paid() and len(again) == 3, asked
        # It needs no question if the disks cannot rule out its receipt.
        assert "may have shown it" in asked.pop("shown:p", "") or house.paid().get("shown") == 5
        assert sorted(asked) == sorted([*again, "frozen:rule", "capped:rule", "note:wrong-1"]), asked
        assert all("booked again" in asked[name] for name in again), asked
        assert all('"new"' in asked[name] for name in ("frozen:rule", "capped:rule")), asked
        assert "no decision" in asked["note:wrong-1"], asked
        expect_refusal(lambda: house.node.client.ask("Append", journal="frozen", entries=[payment("later")]), "ACCOUNT_FROZEN")

        for name, key in (("forgot", "wrong-1"), ("test", resent.entry.key), ("capped", "new")):
            house.tercet(name, "reverse", "--key", key)
        house.book("--accept=again:wrong-*", "--accept=shown:p", "--accept=note:wrong-1", *leave("frozen:rule"), code=0)

        # The history is closed now, and its answers last.
        house.book(*leave("late:mistyped"), code=2)
        assert list(house.asked(*leave("late:wrong-*"))) == list(house.asked()) == ["late:wrong-1"]
        house.tercet("late", "reverse", "--key", "wrong-1")
        assert json_lines(house.book("--accept=bulk:wrong-7", "--json", code=0).splitlines()[-1])[0]["proven"]
        house.book(*leave("late:wrong-*"), code=0)
        assert house.paid() == {"bulk": 5, "again": 5, "live": 900, "frozen": 7, "capped": 60, "roomy": 100, "shown": 5, "note": 5}
