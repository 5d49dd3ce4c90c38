"""What a person has set or left out after a takeover holds, and no outbox or folder is trusted unasked. Each journal has one story."""

import json
import shutil
from contextlib import ExitStack

import pytest
from kit import json_lines
from kit.delivery import A, B, C, Desk
from kit.importing import back, message, said
from kit.importing import pay as transfer
from kit.recovery import Clerk
from kit.settlement import named, pay

UETR = "7e2ce700-0000-4000-8000-000000000001"
# By journal: what is kept, what is lost, and what the operator sets after the takeover.
FREEZE, OPEN, RESERVE = ([f"account {verb} {A}"] for verb in ("freeze", "open", "reserve"))
LOW, HIGH = ([f"account limit {A} --currency CNY --cap {cap}"] for cap in ("100.00", "1000000.00"))
SHORT, LONG = ([f"journal amend --hold-timeout {time}"] for time in ("30s", "24h"))
STATES = {
    "frozen": (FREEZE, OPEN, FREEZE),
    "refrozen": (FREEZE, OPEN, OPEN + FREEZE),
    "capped": ([], LOW + HIGH, LOW),
    "reserved": (RESERVE, [f"account close reserved:{A}"], RESERVE),
    "timed": (SHORT, LONG, SHORT),
    "retimed": ([], SHORT + LONG, SHORT),
}


def imports(journal, name, *transactions, flags=()):
    (journal.dir / f"{name}.xml").write_text(message(name, *transactions))
    return said(json_lines(journal.tercet("import", f"{name}.xml", "--json", *flags, code=(0, 6))[0]))


def state(journal):
    rules = [account["rule"] for account in journal.rows("account", "list")]
    return rules, journal.rows("journal", "show")[0].get("holdTimeoutSeconds")


@pytest.mark.long
def trial(dir):
    with ExitStack() as stack:
        clerk = Clerk(dir, stack)
        clerk.begin()
        clerk.backup("run", "--once")
        journals = {name: Desk(clerk.cluster["a1"], dir, name, named(A, B, C)) for name in (*STATES, "left", "out")}
        left, out, seen = journals["left"], journals["out"], {}

        def set_states(step, last=0):
            for name, steps in STATES.items():
                for command in steps[step][-last:]:
                    journals[name].tercet(*command.split())

        def deliver(key):
            out.append(pay(A, B, 100, key=key))
            out.tercet("deliver", "--out", "out", *["--class", "city"] * (key != "kept"))
            shutil.copytree(out.dir / "out", out.dir / key)

        set_states(0)
        deliver("kept")
        left.declare("SWITCH", "position", "--participant", "SWITCH", "--fees")
        imports(left, "kept", transfer("T0", A, B, 1000))
        clerk.cut_off_remote()

        set_states(1)
        deliver("ahead")
        deliver("last")
        sides = [(A, "DEBIT", 5001_00), (B, "CREDIT", 5000_00), ("SWITCH", "CREDIT", 1_00)]
        postings = [{"account": account, "side": side, "amount": str(amount), "currency": "CNY"} for account, side, amount in sides]
        first = left.head() + 1
        left.append({"key": "fee", "kind": "PAYMENT", "references": {"uetr": UETR}, "postings": postings})
        imports(left, "wrong", transfer("T2", A, B, 70, uetr=UETR.replace("7e", "8e")), transfer("T3", A, B, 90))
        imports(left, "back", back("R1", "T3", B, A, 40), back("R2", "T0", B, A, 400))
        lost = json_lines(left.tercet("read", "--from", first)[0])
        keys = [one["entry"]["key"] for one in lost if one["entry"].get("postings")]
        clerk.lose_the_city()
        seen["clearing waits"] = "clearing: import, delivery" in clerk.printed_by("takeover", "--confirm")
        for journal in journals.values():
            journal.node = clerk.cluster["c1"]

        set_states(2)
        wanted = {name: (state(journals[name]), journals[name].head()) for name in STATES}
        set_states(2, last=1)
        assert wanted == {name: (state(journals[name]), journals[name].head()) for name in STATES}, "a repetition appends nothing"
        # T3 is booked again, and its return is left out in the same run.
        leave = [f"--leave=left:{key}" for key in keys if key != keys[2]]
        undecided = clerk.tercet("salvage", "salvage", "--book", *leave, "--reason", "wrong", *clerk.endpoint(), codes=(0, 6)).stdout
        listed = [f"{line['salvage']['journal']}:{line['entry']['key']}" for line in json_lines(undecided)]
        seen["asked about"] = sorted({name.partition(":")[0] for name in listed})
        seen["changed"] = [name for name in STATES if state(journals[name]) != wanted[name][0]]
        clerk.salvage("--book", *leave, *(f"--leave={name}" for name in listed), "--reason", "replaced", code=0)
        head = left.head()
        clerk.salvage("--book", "--history", clerk.status()["histories"][0]["id"], code=0)
        assert left.head() == head, "each mark is booked once"
        assert clerk.follow()["finished"]

        again = [transfer("T1", A, B, 5000, uetr=UETR), transfer("T2", A, B, 70)]
        seen["payments"] = imports(left, "again", *again)
        seen["returns"] = imports(left, "back-again", back("R1", "T3", B, A, 40), back("R2", "T0", B, A, 400))
        program = {"businessDate": left.date, **pay(A, C, 1, key="program"), "references": {"uetr": UETR}}
        seen["program"] = "tercet-left-out-" in left.tercet("append", "--file", "-", stdin=json.dumps(program), code=(0, 3))[1]
        for copy in ("ahead", "kept"):
            seen[copy] = "--last-file" in out.tercet("deliver", "--out", copy, code=(0, 3))[1]
        (dir / "packed").mkdir()
        (dir / "packed/a1.tar.gz").touch()
        for folder in ("mistyped", "packed", "packed/a1.tar.gz"):
            seen[folder] = clerk.tercet("recovery", "status", "--dir", folder, *clerk.endpoint(), codes=(0, 6)).returncode == 6

        expected = {"asked about": ["capped", "frozen", "refrozen", "reserved"], "changed": []}
        assert seen == dict.fromkeys(seen, True) | expected | dict.fromkeys(("payments", "returns"), ["PDNG NARR"] * 2), str(seen)
        assert left.balances()[B] == 1090_00
        for _ in range(2):
            assert imports(left, "again", *again, flags=["--not-repeated", "again.xml"]) == ["ACSP"] * 2
        assert imports(left, "third", *again) == ["RJCT AM05"] * 2 and left.balances()[B] == 6160_00
        asked = ["deliver", "--out", "ahead", "--last-file", f"{A}=0,{B}=3,{C}=0"]
        out.tercet(*asked, "--void-from", out.tercet(*asked, code=3)[1].partition("--void-from ")[2].partition("`")[0])
        out.tercet("deliver", "--out", "ahead")
        assert sorted(path.name[:8] for path in (out.dir / "ahead" / B).iterdir()) == [f"{number:08}" for number in (1, 2, 4, 5)]
