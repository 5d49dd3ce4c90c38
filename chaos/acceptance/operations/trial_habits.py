"""The command line's habits: `pay`, common slips, flags before the subcommand, TERCET_JOURNAL, contexts, retries, and the debug log."""

import json
import os
import pty
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from kit import DAY, NEXT_DAY, TERCET, Cluster, declaration, is_setup, postings, wait_for
from kit.relay import FailingRelay


def payment(key):
    return json.dumps({"key": key, "kind": "PAYMENT", "business_date": DAY, "postings": postings("A", "B", 5)})


class Shell:
    """A user with a home of their own, and none of Tercet's variables."""

    def __init__(self, home):
        self.env = {"HOME": str(home), "PATH": os.environ["PATH"]}

    def __call__(self, line, code=0, stdin="", stderr=subprocess.PIPE, **env):
        command = [str(TERCET), *line.split()]
        done = subprocess.run(
            command, input=stdin, stdout=subprocess.PIPE, stderr=stderr, text=True, timeout=120, env=self.env | env, check=False
        )
        assert done.returncode == code, (line, done.returncode, done.stdout, done.stderr)
        return done

    def keys(self, line, **env):
        keys = [json.loads(entry)["entry"]["key"] for entry in self(line, **env).stdout.splitlines()]
        return [key for key in keys if not is_setup(key)]


class Journal:
    """That user at work on one journal."""

    def __init__(self, shell, endpoint, name):
        self.shell, self.env = shell, {"TERCET_ENDPOINT": endpoint, "TERCET_JOURNAL": name}

    def __call__(self, line, code=0):
        return self.shell(line, code, **self.env)

    def balances(self):
        return {row["account"]: int(row["balance"]) for row in map(json.loads, self("balance --json").stdout.splitlines())}


def paying(j, node):
    """A payment is booked once, whatever happens between its repetitions."""
    j(f"journal create --currency CNY --business-date {DAY}")
    for bank in ("BANK-A", "BANK-B"):
        assert "from -2,000.00" in j(f"account declare {bank} --role position --participant {bank} --currency CNY --cap 2,000.00").stdout
    pay = "pay BANK-A BANK-B 1,250.50 CNY --key k1"
    done = j(pay)
    assert (done.stdout, done.stderr) == (f"k1: 1,250.50 CNY from BANK-A to BANK-B is booked on {DAY} by seq 4 of live\n", "")
    for line, code, why in [
        ("BANK-A BANK-B 12.50 CNY --key k1", 3, "seq 4: 1,250.50 CNY from BANK-A to BANK-B"),
        ("BANK-A BANK-B 750 CNY --key k2", 3, "by 0.50 CNY; wait for incoming funds, or change the cap with `tercet account limit"),
        ("BANK-A BANK-B 750 CNY --key k2", 3, "--cap AMOUNT"),
        ("BANK-A bank_b 1 CNY --key k2", 3, '"BANK-B" exists'),
        ("BANK-B BANK-A 1,250 CNY --key k2", 2, "write 1,250.00 or 1.25"),
        ("BANK-B BANK-A 1 RMB --key k2", 2, "code is CNY"),
    ]:
        assert why in j(f"pay {line}", code).stderr, line

    j(f"day cut --closing {DAY} --next {NEXT_DAY}")
    assert j(pay).stdout == done.stdout.replace("\n", " (it was done before)\n")
    receipt = json.loads(j(f"{pay} --class geo --json").stdout)
    assert (receipt["seq"], receipt["replayed"], receipt["attestation"]["durabilityClass"]) == ("4", True, "GEO"), receipt
    error = json.loads(j(f"{pay} --business-date {NEXT_DAY} --json", 3).stderr)["error"]
    assert (error["reason"], error["metadata"]["seq"]) == ("KEY_CONFLICT", "4"), error
    # Neither failure may suggest another key.
    for method, line in (("GetEntry", pay), ("Append", "pay BANK-A BANK-B 0.50 CNY --key k2")):
        with FailingRelay(node, method) as relay:
            assert "with the same key" in j(f"{line} --endpoint {relay.endpoint}", 4).stderr
        j(line)
    assert j.balances() == {"BANK-A": -1251_00, "BANK-B": 1251_00}
    j("reverse --key k1")
    assert "is not paid again" in j(pay, 6).stderr and j.balances() == {"BANK-A": -50, "BANK-B": 50}
    assert "--role" in j("account declare bank-a --currency CNY --cap 10", 2).stderr
    assert '"BANK-A" exists' in j("account declare bank-a --role internal --currency CNY --cap 10", 3).stderr


def slips(j):
    """A likely slip is refused, and named."""
    create = f"journal create --no-sessions --business-date {DAY} --currency"
    assert "the code is CNY" in j(f"{create} RMB", 3).stderr
    j(f"{create} CNY,JPY")
    assert "the code is TWD" in j("journal amend --add-currency NTD", 2).stderr
    assert "payments in TWD will not match" in j("journal amend --add-currency NTD:2").stderr
    assert "tercet account declare" in j("pay AB CD 1,250 JPY --key k1", 3).stderr
    j("account declare AB --role customer --currency JPY --unlimited")
    j("account declare CD --role customer")
    j("pay AB CD 1,250 JPY --key k1")
    assert '"CD" exists' in j("pay AB cd 1 JPY --key k2", 3).stderr
    assert j.balances() == {"AB": -1250, "CD": 1250}
    j(f"day cut --closing {DAY} --next {NEXT_DAY}")
    assert "done before" in j("pay AB CD 1250 JPY --key k1").stdout
    assert "has not begun" in j("pay AB CD 1 JPY --key ahead --business-date 2062-01-05", 3).stderr
    assert 'no account "ab" in free; "AB" exists' in j("balance ab", 3).stderr
    assert "code is CNY" in j("statement AB --currency RMB", 3).stderr

    assert "--cap 1,000.00" in j("account declare EF --role internal --currency CNY --floor 1000.00").stderr
    assert "nothing has been posted" in j("balance EF").stderr
    done = j("account limit EF --currency CNY --floor=-1,000.00 --ceiling 2,000.00")
    assert "from -1,000.00 to 2,000.00" in done.stdout and not done.stderr, done
    assert "from -5.00 to 2,000.00" in j("account limit EF --currency CNY --cap 5").stdout
    assert "tercet pay FROM TO" in j("transfer AB CD 10", 2).stderr


def journals(tercet, at):
    """A flag goes before TERCET_JOURNAL, which fills a gap and never filters."""
    for name in ("one", "two"):
        tercet(f"--endpoint {at} --timeout 1m journal create --journal {name} --class city --currency CNY --business-date {DAY}")
        tercet(f"append --endpoint {at} --journal {name} --file -", stdin="\n".join(json.dumps(declaration(account)) for account in "AB"))
    env = {"TERCET_ENDPOINT": at, "TERCET_JOURNAL": "one"}
    tercet("append --file -", stdin=payment("k1"), **env)
    tercet("--journal two append --file -", stdin=payment("k2"), **env)
    assert (tercet.keys("read", **env), tercet.keys("read --journal two", **env)) == (["k1"], ["k2"])
    assert tercet("journal list --json", **env).stdout == tercet(f"journal list --json --endpoint {at}").stdout
    tercet(f"read --endpoint {at}", code=2)


def contexts(tercet, at, dead):
    """A command that writes names its context, and an endpoint of its own takes nothing from one."""
    tercet(f"context add live --endpoint {at} --journal two")
    tercet(f"context add dead --endpoint {dead} --journal one --timeout 200ms")
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(tercet, [f"context add at-once-{number} --endpoint {at}" for number in range(8)]))
    assert tercet("context list").stdout.count("at-once-") == 8
    tercet("context use live")
    assert "live" in tercet("append --file -", stdin=payment("k3")).stderr
    assert tercet.keys("read") == ["k2", "k3"] and not tercet("read").stderr
    assert dead in tercet("--context dead journal list", code=1).stderr
    tercet(f"read --endpoint {at}", code=2)
    tercet("journal list", code=2, TERCET_CONTEXT="live", TERCET_ENDPOINT=at)


def retries(tercet, dead):
    """Only a terminal is told that a command is still trying."""
    line = f"journal list --endpoint {dead} --timeout 3s"
    told = tercet(line, code=1).stderr
    assert "retrying" not in told and "`tercet dev`" in told, told
    screen, terminal = pty.openpty()
    tercet(line, code=1, stderr=terminal)
    shown = os.read(screen, 65536).decode()
    first = shown.splitlines()[0]
    assert "retrying" in first and "`tercet dev`" in first, shown


@pytest.mark.patient
@pytest.mark.covers("pay")
def trial(dir: Path) -> None:
    with Cluster(dir, start=False, tls=False) as cluster:
        cluster.start(env={"TERCET_LOG": "tercet_node=debug"})
        tercet = Shell(dir / "home")
        at, dead = (cluster[name].endpoint for name in ("a1", "c1"))
        paying(Journal(tercet, at, "live"), cluster.leader())
        slips(Journal(tercet, at, "free"))
        cluster["c1"].kill()
        cluster.leader()
        journals(tercet, at)
        contexts(tercet, at, dead)
        retries(tercet, dead)
        tercet("journal show nowhere", code=3)
        wait_for("a node logs a refusal", lambda: any("DEBUG" in node.said() for node in cluster))
