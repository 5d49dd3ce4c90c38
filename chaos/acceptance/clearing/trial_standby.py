"""A standby continues a delivery with the same files, and folders that are shared or mounted get theirs: docs/clearing/delivery.md."""

import json
import os
import shutil
import struct
import subprocess
import tempfile
from pathlib import Path

import pytest
from kit import DAY, ROOT, TERCET, Cluster, finished, json_lines, skip_part, wait_for
from kit.delivery import BANKS, A, B, C, House, last_files
from kit.importing import declare_banks, mark
from kit.receiving_banks import Banks
from kit.restores import Backups, Named
from kit.settlement import anyway, pay

DELIVERER, WRITER, OPERATOR, OFFICER = "svc/deliver", "svc/gateway-1", "human/clearing.li", "human/sec.wu"


def files(out):
    return {str(path.relative_to(out)): path.read_bytes() for path in out.glob("[!.]*/[!.]*")}


def hand_over(banks, out):
    """The banks collect from another outbox from now on."""
    banks.out = out
    for name, bank in banks.items():
        bank.folder = out / name
        bank.folder.mkdir(parents=True, exist_ok=True)


def standby(node, dir):
    """A mistyped folder gets no history and costs the true one nothing. A standby writes what the banks lack, byte for byte."""
    j = House(node, dir, "standby")
    j.tercet("import", *j.traffic(), "--payload", "full")
    j.deliver("--envelope")
    head = j.head()
    record = next(row["entry"] for row in json_lines(j.tercet("read")[0]) if row["entry"]["key"] == "deliver-plan-1")
    assert "1 known already" in j.tercet("append", "--file", "-", stdin=json.dumps(record))[0]
    copy = json.dumps(record | {"key": "deliver-plan-2"})
    assert "record of a delivery" in j.tercet("append", "--file", "-", stdin=copy, code=2)[1]
    assert "--last-file" in j.tercet("deliver", "--out", "typo", code=3)[1]
    assert "is new" in j.tercet("deliver", "--out", "typo", "--begin")[1] and not files(j.dir / "typo")
    assert j.rows("deliver", "--out", "out")[0]["files"] == 0 and j.head() == head, "a plan causes no further plan"
    j.tercet("import", *j.traffic(), "--payload", "hash")
    j.tercet("deliver", "--out", "typo", "--originals", "inbox")
    assert "same --originals" in j.deliver(code=6)
    j.tercet("deliver", "--out", "out", "--originals", "inbox")
    assert files(j.dir / "out") == files(j.dir / "typo") != {}

    j.banks[A].collect()
    uncollected = files(j.dir / "out")
    shutil.rmtree(j.dir / "out")
    for _ in range(2):
        (delivered,) = j.rows("deliver", "--out", "spare", "--originals", "inbox", "--last-file", last_files(j.banks))
        assert files(j.dir / "spare") == uncollected
        assert delivered["payments"] == 4, "of the last six payments, A has collected two"
    hand_over(j.banks, j.dir / "spare")
    j.check()
    assert "no participant" in j.tercet("deliver", "--out", "spare", "--last-file", "NOBODY=1", code=2)[1]

    # Files whose originals are lost are taken back, and come again without their customers.
    first = j.head() - 1
    j.tercet("import", j.message("FIToFICstmrCdtTrf", [j.payment(A, B)]), "--payload", "hash")
    j.tercet("deliver", "--out", "spare", "--originals", "inbox")
    asked = ["deliver", "--out", "third", "--last-file", last_files(j.banks), "--without-originals"]
    said = j.tercet(*asked, code=6)[1]
    seq = int(said.partition("--void-from ")[2].partition("`")[0])
    assert seq <= first, said
    for _ in range(2):
        j.tercet(*asked, "--void-from", seq)
    hand_over(j.banks, j.dir / "third")
    assert sum(j.banks.collect().accounts().values()) == sum(j.due.values())


def older_outbox(node, dir):
    """An outbox whose progress was its own goes on without a gap, and one that contradicts the journal waits for a decision."""
    j = House(node, dir, "older")
    j.tercet("import", *j.traffic(), "--payload", "full")
    j.deliver("--local")
    j.tercet("import", *j.traffic(), "--payload", "full")
    j.tercet("deliver", "--out", "typo", "--begin")
    assert "--adopt" in j.deliver(code=3)
    j.deliver("--adopt")
    j.check()
    assert "put it aside" in j.tercet("deliver", "--out", "typo", code=3)[1]
    nothing = ",".join(f"{bank}=0" for bank in BANKS)
    assert "--void-from 1`" in j.tercet("deliver", "--out", "late", "--last-file", nothing, code=6)[1] and not files(j.dir / "late")
    j.tercet("import", *j.traffic(), "--payload", "full")
    j.tercet("deliver", "--out", "spare", "--begin")
    hand_over(j.banks, j.dir / "spare")
    j.check()


def folders(node, dir):
    """A folder on another mount, one with a default access control list, and one that is broken."""
    j = House(node, dir, "folders")
    out, reader, everything, nobody = j.dir / "out", 4321, 7, 0xFFFFFFFF
    (out / B).mkdir(parents=True)
    rules = [(1, everything, nobody), (2, 4, reader), (4, 0, nobody), (16, everything, nobody), (32, 0, nobody)]
    os.setxattr(out / B, "system.posix_acl_default", struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *rule) for rule in rules))
    (out / A).touch()
    with tempfile.TemporaryDirectory(dir="/dev/shm") as mounted:
        assert Path(mounted).stat().st_dev != out.stat().st_dev
        (out / C).symlink_to(mounted)
        for count in (1, 2):
            j.tercet("import", *j.traffic(), "--payload", "full")
            assert A in j.tercet("deliver", "--out", "out", code=1)[1]
            assert len(os.listdir(mounted)) == count
        for path in (out / B).iterdir():
            assert struct.pack("<HHI", 2, 4, reader) in os.getxattr(path, "system.posix_acl_access"), path
        (out / A).unlink()
        j.deliver()
        j.check()


def failed_close(node, dir):
    """An error that comes only when a file is closed is reported, and the next run delivers that file."""
    j = House(node, dir, "close")
    j.tercet("import", j.table((A, B)), "--payload", "full")
    staged = j.dir / f"out/.deliver/batch-1/{B}+00000001-session-1-CNY.credits.csv"
    tracer = ["strace", "-f", "-qq", "-o", "/dev/null", "-P", staged, "-e", "trace=close", "-e", "inject=close:error=EDQUOT"]
    done = subprocess.run([*tracer, *j.command("out"), "--begin"], capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 1 and "quota" in done.stderr and not files(j.dir / "out"), done
    j.deliver()
    j.check()


def restored(dir):
    """An outbox that was behind another at a restore uses no number that the other has given out."""
    voters, backups = [("a1", 1, "a"), ("b1", 3, "b"), ("c1", 5, "c")], Backups(dir / "backups")
    with Named(dir, "original", voters) as original:
        original.run_voters()
        original.registered()
        j = House(original["a1"], dir, "restored")
        j.tercet("import", j.table((A, B)), "--payload", "full")
        j.deliver()
        j.tercet("deliver", "--out", "spare", "--begin")
        backups.take(original, original["a1"])
        lost = j.table((A, B))
        j.tercet("import", lost, "--payload", "full")
        j.deliver()
        j.check()
    with Named(dir, "again", voters) as again:
        backups.restore(backups.plan(original, again, "plan"), *again.voters)
        again.run_voters()
        again.registered()
        j.node = again["a1"]
        j.tercet("import", j.table((A, B)), lost, "--payload", "full", *anyway("whole-recovery"))
        for outbox in ("out", "spare"):
            assert "--last-file" in j.tercet("deliver", "--out", outbox, code=3)[1]
        asked = ["deliver", "--out", "spare", "--last-file", last_files(j.banks)]
        j.tercet(*asked, "--void-from", j.tercet(*asked, code=3)[1].partition("--void-from ")[2].partition("`")[0])
        hand_over(j.banks, j.dir / "spare")
        j.check()


def roles(dir):
    """With the shipped access table, only a deliverer records progress, and it can append nothing else."""
    (dir / "tls").mkdir()
    with Cluster(dir / "tls", tls=True) as cluster:
        for who in (DELIVERER, WRITER, OPERATOR, OFFICER):
            cluster.pki.client(who)

        def tercet(who, *words, code=0, stdin=""):
            where = ["--endpoint", cluster["b1"].endpoint, "--certs", cluster.pki.dir / who.replace("/", "-")]
            command = [TERCET, *words, *where, *["--journal", "roles"] * (words[0] not in ("access", "journal"))]
            return finished(command, code, timeout=120, stdin=stdin, cwd=dir)

        def append(who, key, entry):
            return tercet(who, "append", "--file", "-", stdin=json.dumps({"key": key, "businessDate": DAY, **entry}), code=None).stderr

        (dir / "rows.csv").write_text(f"id,date,from,to,amount,currency\n1,{DAY},{A},{B},5,CNY\n")
        tercet(OPERATOR, "journal", "create", "roles", "--currency", "CNY", "--business-date", DAY)
        declare_banks(cluster["b1"].endpoint, "roles", (A, B), "--certs", cluster.pki.dir / OPERATOR.replace("/", "-"))
        tercet(OPERATOR, "import", mark(dir / "rows.csv"), "--sender", A)
        tercet(OFFICER, "access", "apply", ROOT / "node/deploy/ansible/example/access.toml")
        wait_for("the table is in force", lambda: tercet(WRITER, "access", "show", code=None).returncode != 0)
        for who, key, entry in [
            (WRITER, "deliver-plan-1", {"kind": "NOTE"}),
            (WRITER, "deliver-plan-1-offered", {"kind": "NOTE"}),
            (DELIVERER, "deliver-plan-1", pay(A, B, 1)),
            (DELIVERER, "payment", pay(A, B, 1)),
            (DELIVERER, "settle-1-CNY-step-1", {"kind": "NOTE"}),
        ]:
            assert "PERMISSION_DENIED" in append(who, key, entry), (who, key)
        first = ("deliver", "--out", "roles-out", "--begin", "--json")
        assert "role deliverer" in tercet(WRITER, *first, code=3).stderr and not files(dir / "roles-out")
        as_deliverer = tercet(DELIVERER, *first)
        assert json.loads(as_deliverer.stdout)["files"] == 1 and not as_deliverer.stderr
        assert json.loads(tercet(DELIVERER, "deliver", "--out", "roles-spare", "--begin", "--json").stdout)["files"] == 0
        assert sum(Banks(dir / "roles-out").collect().accounts().values()) == 5


@pytest.mark.long
@pytest.mark.covers("deliver")
def trial(dir):
    with Cluster(dir / "cluster") as cluster:
        for story in (standby, older_outbox, folders, *[failed_close] * bool(shutil.which("strace"))):
            story(cluster["a1"], dir)
    restored(dir)
    roles(dir)
    if not shutil.which("strace"):
        skip_part("the error at close: strace is missing")
