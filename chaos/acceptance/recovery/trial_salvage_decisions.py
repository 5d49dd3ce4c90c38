"""What salvage must not book unasked, and that decisions last.

Each journal has one situation. In all of them X pays Y, so Y's balance shows what was paid.
"""

import json
import shlex
import shutil
from contextlib import ExitStack
from functools import partial

from kit import CITY, NEXT_DAY, cases, eventually, json_lines, only_story, wait_for
from kit.importing import A, B, message, said
from kit.importing import pay as transfer
from kit.protocol import HOLD, PAYMENT, POST, REVERSAL, VOID
from kit.recovery import WITHOUT_REMOTE_SITE, Clerk, append, entry, limit, payment
from kit.settlement import Journal, named, pay

DURING_RECOVERY = ["--anyway=open-recovery", "--reason", "it cannot wait"]


def doubts(clerk, send):
    holds = ["voided", "posted", "repaid", "expired"]
    journals = [*holds, "duplicate", "order", "shifted", "half", "capped", "returned", "dated"]
    for journal in journals:
        eventually(partial(clerk.cluster["a1"].client.create_journal, journal, accounts=["X", "Y"]))
    held = {journal: send(journal, payment("hold", kind=HOLD, tx_id="T1", expires_on="2026-01-05"))[0] for journal in holds}
    (paid,) = send("returned", payment("pay"))
    for journal in ("order", "capped"):
        send(journal, limit("cap", -100))
    clerk.cut_off_remote()
    for journal in holds:
        send(journal, payment("post", 60, POST, target=held[journal]))
    for journal in ("duplicate", "capped", "dated"):
        send(journal, payment("pay", tx_id="T1"))
    send("returned", entry("back", REVERSAL, "Y", "X", 70, paid))
    send("order", limit("raise", -1000))
    send("order", limit("lower", -10))
    send("shifted", payment("one", 7, uetr=1))
    send("shifted", payment("two", uetr=2))
    send("half", payment("leg-1"), payment("leg-2", 5))
    eventually(partial(clerk.cluster["a1"].client.create_journal, "lost", accounts=["X", "Y"]))
    send("lost", payment("pay"))
    clerk.lose_the_city()

    send("voided", entry("void", VOID, target=held["voided"]))
    send("posted", payment("other", 30, POST, target=held["posted"]))
    send("repaid", payment("other", 60, tx_id="T1"))
    send("duplicate", payment("other", tx_id="T1"))
    send("capped", payment("other", 1))
    send("returned", entry("other", REVERSAL, "Y", "X", 50, paid))
    send("order", limit("lower", -10))
    send("shifted", payment("one", uetr=2))
    send("half", payment("leg-1", 1))
    for journal in ("expired", "dated"):
        clerk.ask("day", "cut", "--closing", "2026-01-05", "--next", "2026-01-06", "--journal", journal, *DURING_RECOVERY)
    before, listed = clerk.paid(*journals), clerk.salvage()
    assert {listed[name]["now"] for name in ("voided:post", "posted:post", "expired:post", "returned:back")} == {"conflict"}
    assert "60 minor" in listed["posted:post"]["why"] and "30 minor" in listed["posted:post"]["why"]
    assert listed["duplicate:pay"]["now"] == "conflict"

    clerk.salvage("--book", "--rebook", "--leave", "voided:mistyped", "--reason", "none", code=2)
    clerk.salvage("--book")
    assert clerk.paid(*journals, "lost") == before | {"lost": 100}
    doubtful = ["posted:post", "repaid:post", "duplicate:pay", "order:raise", "shifted:one", "shifted:two", "half:leg-1"]
    changed = ["voided:post", "expired:post", "dated:pay"]
    assert clerk.undecided() == dict.fromkeys(doubtful, "--accept") | dict.fromkeys(changed, "--rebook") | {"capped:pay": "", "returned:back": ""}
    clerk.ask("recovery", "write-off", clerk.status()["histories"][0]["id"], "--reason", "too many questions", code=3)

    left = ["repaid:post", "duplicate:pay", "order:raise", "shifted:*", "returned:back"]
    clerk.salvage("--book", "--rebook", *(f"--leave={name}" for name in left), "--reason", "done again")
    send("capped", limit("more", -101))
    (clerk.dir / "salvage/bank-0/b2.epoch-1/log").rename(clerk.dir / "log")
    clerk.salvage("--book", "--from", clerk.backup.url, "--key-file", clerk.backup.key)
    assert clerk.status()["stage"] == "decide"
    clerk.salvage("--book", "--accept=posted:post", "--accept=shifted:one", "--accept=half:leg-1", code=6)
    assert clerk.status()["stage"] == "unread", "nothing is finished beside the directory without its log"
    (clerk.dir / "salvage/bank-0/b2.epoch-1").rename(clerk.dir / "unreadable")
    expected = before | {"voided": 60, "posted": 90, "expired": 60, "dated": 100, "capped": 101, "shifted": 107, "half": 106}
    assert clerk.paid(*journals) == expected and clerk.status()["finished"]

    # The list that gives clients their receipts books nothing, not even what was left out.
    clerk.salvage("--receipts", "receipts.ndjson", code=0)
    assert clerk.paid(*journals) == expected


def sessions(clerk, _):
    """The instructions of each journal's first session have gone out."""
    joined, moved, capped = journals = [Journal(clerk.cluster["a1"], clerk.dir, name, named(A, B), cap=100000) for name in ("joined", "moved", "capped")]
    for name in ("M1", "M2"):
        (moved.dir / f"{name}.xml").write_text(message(name, transfer("T1", A, B, 5)))
    moved.append(pay(A, B, 1000))
    clerk.cut_off_remote()
    moved.tercet("import", "M1.xml", "--any-sender")
    for journal in (joined, capped):
        journal.append(pay(A, B, 500, key="pay"))
    for journal in journals:
        journal.close(1)
        journal.tercet("settle", "prepare", 1, "--out", "sent", *WITHOUT_REMOTE_SITE)
    clerk.lose_the_city()
    joined.append(pay(A, B, 77))
    moved.tercet("session", "close", 1, *DURING_RECOVERY)
    moved.tercet("import", "M2.xml", "--any-sender", *DURING_RECOVERY)
    capped.tercet("account", "limit", A, "--currency", "CNY", "--floor=-1.00")

    clerk.salvage("--book")
    assert [name for name in clerk.undecided() if name.startswith("capped:")] == ["capped:pay"]
    capped.tercet("account", "limit", A, "--currency", "CNY", "--floor=-1000.00")
    clerk.salvage("--book")
    commands = [shlex.split(command)[1:] for command in clerk.undecided().values() if "--journal joined" in command]
    (words,) = ([{"SENT": joined.dir / "sent", "DIR": joined.dir / "rest"}.get(word, word) for word in words] for words in commands)
    clerk.ask(*words)
    assert joined.instructed("rest") == {A: -77, B: 77}
    for journal in (moved, capped):
        journal.tercet("settle", "prepare", 1, "--out", "again")
    clerk.salvage("--book")
    assert capped.files("sent") == capped.files("again") and moved.instructed("sent") != moved.instructed("again")
    assert {name.split(":")[0] for name in clerk.undecided()} == {"joined", "moved"}


def answers(clerk, _):
    """What import has answered in the lost city holds again, and what a bank has sent again meanwhile is paid once."""
    journal = Journal(clerk.cluster["a1"], clerk.dir, "answers", named(A, B), cap=100000)
    monthly = transfer("T1", A, B, 1, NEXT_DAY)
    files = {"first": transfer("T1", A, B, 1), "rejected": monthly, "monthly": monthly, "lost": transfer("T2", A, B, 2), "resent": transfer("T2", A, B, 2)}
    for name, transaction in files.items():
        (journal.dir / f"{name}.xml").write_text(message(name, transaction))

    def imports(name, flag=None, waiver=()):
        flags = [flag, f"{name}.xml"] if flag else waiver
        (status,) = said(json_lines(journal.tercet("import", f"{name}.xml", "--any-sender", "--json", *flags, code=(0, 6))[0]))
        return status.split()[0]

    assert imports("first") == "ACSP"
    clerk.cut_off_remote()
    assert imports("lost") == "ACSP"
    journal.tercet("day", "cut", "--closing", journal.date, "--next", NEXT_DAY)
    assert [imports("rejected"), imports("rejected", "--reject"), imports("monthly", "--not-repeated")] == ["PDNG", "RJCT", "ACSP"]
    clerk.lose_the_city()
    assert imports("resent", waiver=DURING_RECOVERY) == "ACSP"
    for _ in range(2):
        clerk.salvage("--book", code=0)
        assert [imports("rejected"), imports("monthly"), clerk.balances("answers")[B]] == ["RJCT", "ACSP", 4_00]


def promises(clerk, send):
    """After a restore, neither the timer nor a retry books what was rejected, refused or left out."""
    journal = Journal(clerk.cluster["a1"], clerk.dir, "inbox", named(A, B), cap=6000_00)
    files = {"wrong": ("T0", 5000), "rejected": ("T1", 1500), "paid": ("T2", 150)}
    (journal.dir / "in").mkdir()
    for number, (name, (tx_id, amount)) in enumerate(files.items()):
        (journal.dir / f"in/{number}-{name}.xml").write_text(message(name, transfer(tx_id, A, B, amount)))
    (journal.dir / "resent.xml").write_text(message("resent", transfer("T0", A, B, 5000)))

    def imports(path):
        return said(json_lines(journal.tercet("import", path, "--any-sender", "--json", code=(0, 6))[0]))

    refused = entry("refused", PAYMENT, "POOR", "Y", 5)
    clerk.backup("run", "--once")
    assert imports("in") == ["ACSP", "RJCT AM04", "ACSP"]
    assert send("plain", refused, on_refusal=1)[0].refused.reason
    send("plain", entry("funds", PAYMENT, "X", "POOR", 5))
    first, last = (send("plain", payment(key))[0].seq for key in ("owed", "typo"))
    clerk.cluster.kill(*clerk.cluster)
    clerk.follow("salvage")
    assert clerk.gather()
    journal.node = clerk.cluster["a1"]

    clerk.salvage("--book", "--leave", journal.dir / "resent.xml", "--reason", "never imported", code=2)
    clerk.salvage("--book", "--leave", journal.dir / "in/0-wrong.xml", "--leave", f"plain#{first}-{last}", "--reason", "wrong")
    clerk.salvage("--book", "--final", "--accept", "plain:owed", code=0)
    assert imports("in") + imports("resent.xml") == ["RJCT MS03", "RJCT AM04", "ACSP", "PDNG NARR"]
    for retry in (refused, payment("typo")):
        assert send("plain", retry, on_refusal=1)[0].refused.reason == "KEY_CONFLICT"
    assert (clerk.balances("inbox")[B], clerk.paid("plain")) == (150_00, {"plain": 100}) and clerk.status()["finished"]


def forgotten(clerk, send):
    """c1 is lost with its decision, and the fenced city goes on with the payment that was left out."""
    clerk.cut_off_remote()
    send("plain", payment("pay"))
    clerk.cluster.kill(*CITY)
    clerk.cluster["c1"].start().wait_status()
    clerk.follow("rejoin")
    old = [clerk.cluster[name] for name in CITY]
    clerk.cluster.kill(*old)
    clerk.ask("salvage", *(node.dir for node in old), "--book", "--leave", "plain:pay", "--reason", "paid by wire")
    clerk.cluster["c1"].kill()
    for node in old:
        node.start().wait_status()
    assert clerk.follow("decide")["stage"] == "decide" and clerk.undecided() == {"plain:pay": ""}
    clerk.ask("reverse", "--journal", "plain", "--key", "pay")
    assert clerk.follow()["finished"] and clerk.paid("plain") == {"plain": 0}


def parts(clerk, send):
    """Two POSTs of one request are paid as parts, because their hold is voided meanwhile."""
    (hold,) = send("unique", payment("hold", kind=HOLD, uetr=1))
    clerk.cut_off_remote()
    send("unique", payment("first", 30, POST, target=hold), payment("second", 50, POST, target=hold))
    clerk.lose_the_city()
    send("unique", entry("void", VOID, target=hold))
    for _ in range(2):
        clerk.salvage("--book", "--rebook", code=0)
        assert clerk.paid("unique") == {"unique": 80}


def target(clerk, send):
    """A restore undoes a wrong payment, and a salvage with its decisions."""
    clerk.cut_off_remote()
    send("unique", payment("left", 1000))
    send("unique", payment("mistake", 7))
    clerk.lose_the_city()
    (hold,) = send("plain", payment("hold", kind=HOLD))
    clerk.salvage("--book", "--leave", "unique:left", "--reason", "paid by wire", code=0)
    send("plain", payment("post", kind=POST, target=hold))
    send("plain", payment("wrong", 5))
    clerk.backup("run", "--once")
    clerk.cluster.kill(*clerk.cluster)
    plan, restore = clerk.status()["next"]
    clerk.cluster = clerk.new_cluster()
    shutil.copy(clerk.cluster["a1"].topology, clerk.dir / "new.toml")
    clerk.run({"command": f"{plan['command']} --through plain:{hold.seq}"})
    clerk.take(restore)
    send("plain", entry("void", VOID, target=hold))
    (step,) = clerk.follow("decide")["next"]
    assert clerk.paid("unique", "plain") == {"unique": 0, "plain": 0}

    clerk.run({"command": step["command"].replace("'JOURNAL:WRONG-KEYS*'", "plain:wrong --leave unique:mistake")}, (6,))
    clerk.take(clerk.status()["next"][0])
    (step,) = clerk.status()["next"]
    assert "--accept=unique:mistake" in step["command"]
    clerk.run(step["otherwise"][0], (6,))
    assert clerk.follow()["finished"] and clerk.paid("unique", "plain") == {"unique": 0, "plain": 100}


def gap(clerk, send):
    """The old disks lose a unit and their checkpoints, so nothing shows which payment was refused."""
    clerk.cut_off_remote()
    send("plain", payment("booked"))
    assert send("plain", entry("refused", PAYMENT, "POOR", "Y", 5), on_refusal=1)[0].refused.reason
    clerk.lose_the_city()
    send("plain", entry("funds", PAYMENT, "X", "POOR", 5))
    for disk in clerk.dir.glob("salvage/*/*"):
        shutil.rmtree(disk / "index")
        for unit in disk.glob("archive/*/0-*"):
            unit.unlink()
    assert {name: line["now"] for name, line in clerk.salvage().items()} == {"plain:booked": "conflict", "plain:refused": "conflict"}
    clerk.ask("append", "--file", "list.ndjson", "--journal", "plain", code=2)
    clerk.salvage("--book", "--rebook")
    assert clerk.paid("plain") == {"plain": 0}
    clerk.salvage("--book", "--accept", "plain:booked")
    assert clerk.paid("plain") == {"plain": 100}


def gone(clerk, send):
    """b2 never returns, and no machine takes its place."""
    clerk.cut_off_remote()
    send("plain", payment("pay"))
    assert clerk.status()["stage"] == "silent"
    clerk.cluster.kill(*CITY)
    clerk.cluster["c1"].start().wait_status()
    take = clerk.take

    def take_without_b2(step):
        if step["node"] != "b2":
            take(step)
        elif step["otherwise"]:
            clerk.run(step["otherwise"][-1])

    clerk.take = take_without_b2
    assert clerk.follow()["finished"] and clerk.paid("plain") == {"plain": 100}


def latest(clerk, send):
    """The newest certificate lists what an earlier takeover has lost, and a restore does not end that."""
    clerk.cut_off_remote()
    send("plain", payment("first"))
    clerk.backup("run", "--once")
    clerk.lose_the_city()
    clerk.backup("run", "--once")
    clerk.cut_off_remote()
    send("plain", payment("second", 20))
    clerk.lose_the_city()
    (clerk.dir / "position.json").write_text(clerk.ask("certificate", "show", "--json").stdout)
    listed = clerk.ask("salvage", "--from", clerk.backup.url, "--key-file", clerk.backup.key, "--certificate", "position.json").stdout
    assert [json.loads(line)["entry"]["key"] for line in listed.splitlines()] == ["first"]

    # The backup has not seen the second takeover, so only the old directories tell of the epoch after it.
    send("plain", payment("third", 3))
    clerk.cluster.kill(*clerk.cluster)
    assert clerk.follow("gather")["stage"] == "gather" and clerk.paid("plain") == {"plain": 120}
    assert clerk.follow()["finished"] and clerk.paid("plain") == {"plain": 123}


def fenced(clerk, send):
    """c1 is lost after its takeover, and the fenced city takes over in turn."""
    clerk.cut_off_remote()
    send("plain", payment("city"))
    clerk.cluster.kill(*CITY)
    clerk.cluster["c1"].start().wait_status()
    clerk.follow("rejoin")
    append(clerk.cluster["c1"], "plain", payment("alone", 20))
    clerk.cluster["c1"].kill()
    assert clerk.follow()["finished"] and clerk.paid("plain") == {"plain": 120}


def early(clerk, send):
    """The city runs once more after its disks were copied, so those copies close nothing."""
    clerk.cut_off_remote()
    send("plain", payment("before"))
    for name in CITY:
        clerk.cluster[name].kill()
        shutil.copytree(clerk.cluster[name].dir, clerk.dir / "early" / name)
        wait_for(f"{name} answers", clerk.cluster[name].start().status)
    send("plain", payment("after", 20))
    clerk.lose_the_city()
    assert "NOT FINAL" in clerk.ask("salvage", "early", "--book", code=6).stderr
    assert "--final" not in clerk.status()["next"][0]["command"]
    assert clerk.follow()["finished"] and clerk.paid("plain") == {"plain": 120}


CASES = {case.__name__: case for case in (doubts, sessions, answers, promises, forgotten, parts, target, gap, gone, latest, fenced, early)}


@cases(*CASES, long=CASES, flag="--only")
def trial(dir):
    with ExitStack() as stack:
        clerk = Clerk(dir, stack)
        clerk.begin()
        clerk.backup("run", "--once")
        only_story(CASES)(clerk, lambda journal, *entries, **how: append(clerk.cluster["a1"], journal, *entries, **how))
