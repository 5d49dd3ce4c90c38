"""`tercet deliver`, as docs/clearing/delivery.md has it: banks that read only their files credit each customer exactly once.

The stories: kills at every sync and rename, returns and reversals, payloads that are withheld, a takeover, and a restore.
Where ../shared has the schemas, every message is validated against them.
"""

import base64
import itertools
import json
import shutil
import subprocess
from decimal import Decimal

import pytest
from kit import NEAR_RTT_MS, Cluster, skip_part
from kit.delivery import A, B, C, House, last_files
from kit.iso_messages import wrap
from kit.receiving_banks import UNKNOWN, Banks, text
from kit.restores import Backups, Named
from kit.settlement import Journal, anyway, pay
from kit.takeover import lose_the_city


def kills(node, dir):
    """A run is killed before each of its syncs and renames. The banks take what is there, and two runs at once go on."""
    j = House(node, dir, "kills")
    # strace counts each thread's calls, so those that make the folder must not hide those of the batch.
    j.deliver()
    j.tercet("import", *j.traffic(), "--payload", "full")
    j.close(1)
    j.settle(1)
    killed = 0
    # Once a run has recorded the batch, the others follow its plan. With --local, each makes the batch itself.
    for flags, call in itertools.product((["--local"], []), ("fsync", "/^rename")):
        for nth in itertools.count(1):
            out = shutil.copytree(j.dir / "out", j.dir / f"out-{killed}-{len(flags)}-{call[-4:]}")
            tracer = ["strace", "-f", "-qq", "-o", "/dev/null", "-e", f"trace={call}", "-e", f"inject={call}:signal=KILL:when={nth}"]
            first = subprocess.run([*tracer, *j.command(out), *flags], capture_output=True, timeout=120, check=False)
            assert first.returncode in (0, -9, 137), first
            banks = Banks(out).collect()
            twins = [subprocess.Popen([*j.command(out), *flags], stdout=subprocess.DEVNULL) for _ in range(2)]
            assert [twin.wait(120) for twin in twins] == [0, 0]
            j.check(banks)
            assert [bank.settled() for bank in banks.values()] == [{(1, "CNY"): "R1"}] * 3
            if first.returncode == 0:
                break
            killed += 1
    assert killed > 30, killed
    return killed


def a_day(node, dir):
    """Returns, reversals, refusals, programs' entries, and what is settled."""
    j = House(node, dir, "day")
    j.declare("fees")
    j.tercet("import", *j.traffic(), "--payload", "full")
    j.deliver("--envelope")
    j.check()
    j.tercet("import", j.give_back(B, "pacs008", Decimal("0.25")), j.give_back(A, "pacs009", 1))
    j.reverse(C, "pacs008")
    j.reverse(B, "credits")
    j.append(pay(A, C, 700, payload=base64.b64encode(b'{"account_to":"by a program"}').decode()), pay(A, "fees", 1))
    j.due[C, "by a program"] += 7
    j.tercet("account", "freeze", C)
    due = j.due.copy()
    j.tercet("import", j.table((A, C)), code=6)
    j.due = due
    j.tercet("account", "open", C)
    assert "no POSITION account" in j.deliver()
    j.check()
    returned = [one.element for one in j.banks[A].bookings if one.form == "pacs004"]
    assert [text(one, "RtrRsnInf/Rsn/Cd") for one in returned] == ["AC04", "NARR"]
    assert all(text(one, "OrgnlGrpInf/OrgnlMsgId").startswith("M") for one in returned), "the paying bank knows only its own MsgId"

    j.append(pay("fees", A, 1))
    j.due[A, UNKNOWN] += Decimal("0.01")
    j.close(1)
    j.tercet("import", j.message("FIToFICstmrCdtTrf", [j.payment(A, B)]))
    j.tercet("settle", "prepare", 1, "--out", "rtgs")
    j.deliver()
    assert not any(bank.settled() for bank in j.banks.values())
    j.tercet("settle", "final", 1, "--reference", "RTGS-1")
    j.deliver()
    j.check()
    assert [bank.settled() for bank in j.banks.values()] == [{(1, "CNY"): "RTGS-1"}] * 3
    for verb, reference, settled in (("correct", "RTGS-2", "RTGS-2"), ("retract", "RTGS-2", None), ("final", "RTGS-3", "RTGS-3")):
        j.tercet("settle", verb, 1, "--reference", reference)
        j.deliver()
        assert [bank.settled().get((1, "CNY")) for bank in j.banks.values()] == [settled] * 3, verb
    assert [one.session for one in j.banks[B].bookings][-2:] == [1, 2]
    assert j.rows("deliver", "--out", "out")[0]["files"] == 0
    assert "another journal" in Journal(node, dir, "other", {}).tercet("deliver", "--out", j.dir / "out", code=2)[1]


def withheld(node, dir):
    """No name gets into the journal, the first answers stay, returns work, and delivery asks for the originals."""
    for setting, other in (("hash", "full"), ("none", "hash")):
        j = House(node, dir, setting)
        files = j.traffic()
        first = j.rows("import", *files, "--payload", setting)
        head = j.head()
        for again in (["--payload", other], []):
            answers = j.rows("import", *files, *again)
            assert [(row["status"], row["seq"]) for row in answers] == [(row["status"], row["seq"]) for row in first], answers
        assert j.head() == head
        assert "--originals" in j.deliver(code=6) and not j.banks

        forged = j.dir / "forged.xml"
        forged.write_text(files[0].read_text().replace("to-", "thief-"))
        assert "--originals" in j.deliver("--originals", forged, *["inbox"] * (setting == "none"), code=6) and not j.banks
        j.deliver("--originals", files[0], code=6)
        assert len(j.banks.accounts()) == 3
        j.deliver("--originals", "inbox")
        j.check()

        j.tercet("import", j.give_back(B, "pacs008", 1), j.give_back(A, "pacs009", 1), "--payload", setting)
        j.reverse(C, "pacs008")
        j.deliver("--originals", "inbox")
        j.check()
        payloads = [json.loads(line)["entry"].get("payload", "") for line in j.tercet("read")[0].splitlines()]
        assert not any(word in base64.b64decode(payload) for payload in payloads for word in (b"Secret", b"to-"))

        j.tercet("import", j.message("FIToFICstmrCdtTrf", [j.payment(A, B, more=wrap("RmtInf", wrap("Ustrd", "x" * 140) * 500))]), j.table((A, B)))
        j.deliver(code=6)
        j.deliver("--originals", "inbox")
        j.check()
        j.tercet("import", j.message("FIToFICstmrCdtTrf", [j.payment(A, B)]), "--payload", setting)
        assert "no original" in j.deliver("--without-originals") and j.banks[B].bookings[-1].customer == UNKNOWN


def takeover(cluster, dir):
    """What was delivered as geo outlasts the city. What was delivered as city stops the delivery, is taken back, and comes again."""
    remote, j = cluster["c1"], House(cluster["a1"], dir, "lost")
    first = House(cluster["a1"], dir, "first")
    for house in (first, j):
        house.tercet("import", *house.traffic(), "--payload", "full")
    j.deliver()
    remote.kill()
    # An outbox whose very first files are held back is still the banks' outbox.
    first.tercet("deliver", "--out", "own", "--begin", code=6)
    assert "another outbox" not in first.tercet("deliver", "--out", "own", "--class", "city")[1]
    first.check(Banks(first.dir / "own"))
    kept = j.due.copy()
    j.tercet("import", *j.traffic(), "--payload", "full")
    assert "--class city" in j.deliver(code=6) and j.banks.accounts() == kept
    hasty = Banks(j.dir / "hasty")
    j.tercet("deliver", "--out", "hasty", "--local", "--class", "city")
    j.check(hasty)
    j.node = lose_the_city(cluster)
    # Both wait for the recovery, and each goes on after one waiver.
    assert "a recovery is open" in j.tercet("import", "inbox", "--payload", "full", code=3)[1] and "a recovery is open" in j.deliver(code=3)

    fork = j.head() + 1
    for more in (None, j.table((B, C))):
        assert f"--void-from {fork}`" in j.tercet("deliver", "--out", "hasty", "--local", "--class", "city", "--void-from", 1, code=3)[1]
        j.tercet("import", more or j.message("FIToFICstmrCdtTrf", [j.payment(C, A)]), "--payload", "full", *anyway("open-recovery"))
    j.tercet("import", "inbox", "--payload", "full")
    assert "HISTORY_FORKED" in j.tercet("deliver", "--out", "hasty", "--local", "--class", "city", code=3)[1]
    assert not list(hasty.out.glob("[!.]*/*"))
    for _ in range(2):
        j.tercet("deliver", "--out", "hasty", "--local", "--class", "city", "--void-from", fork)
        j.check(hasty)
    assert "--last-file" in j.deliver(*anyway("open-recovery"), code=3), "it may be an older copy of the outbox"
    asked = ["--last-file", last_files(j.banks)]
    assert "--class city" in j.deliver(*asked, code=6) and j.banks.accounts() == kept
    j.deliver(*asked, "--class", "city")
    j.check()


def restore(dir):
    """A restore to before payments that were delivered and settled."""
    voters, backups = [("a1", 1, "a"), ("b1", 3, "b"), ("c1", 5, "c")], Backups(dir / "backups")
    with Named(dir, "original", voters) as original:
        original.run_voters()
        original.registered()
        j = House(original["a1"], dir, "restored-journal")
        j.tercet("import", *j.traffic(), "--payload", "full")
        kept, fork = j.due.copy(), j.head() + 1
        backups.take(original, original["a1"])
        j.tercet("import", *j.traffic(), "--payload", "full")
        j.close(1)
        j.settle(1)
        j.deliver()
        j.check()
    with Named(dir, "restored", voters) as restored:
        backups.restore(backups.plan(original, restored, "plan"), *restored.voters)
        restored.run_voters()
        restored.registered()
        j.node = restored["a1"]
        assert "--last-file" in j.deliver(*anyway("whole-recovery"), code=3), "a standby may have gone on from this outbox"
        asked = ["--last-file", last_files(j.banks)]
        assert f"--void-from {fork}`" in j.deliver(*asked, code=3)
        j.deliver(*asked, "--void-from", fork)
        assert j.banks.accounts() == kept and not any(bank.settled() for bank in j.banks.values())
        j.tercet("import", "inbox", "--payload", "full")
        j.deliver()
        j.check()


@pytest.mark.covers("deliver", "reverse", "settle correct", "settle retract")
def trial(dir):
    with Cluster(dir / "cluster", rtt_ms=NEAR_RTT_MS) as cluster:
        a_day(cluster["a1"], dir)
        withheld(cluster["a1"], dir)
        killed = kills(cluster["a1"], dir) if shutil.which("strace") else 0
        takeover(cluster, dir)
    restore(dir)
    if not killed:
        skip_part("the kills: strace is missing")
    return f"{killed} kills"
