"""The job of proto/clients/flink/README.md in real Flink is killed five times and outlives the city. Its sums then equal `tercet balance`,
with each seq counted once. The same job with durability CITY reads what the takeover gives up, and stops with a clear error.

It needs FLINK_HOME, and the job's jar in FLINK_JOB.
"""

import itertools
import json
import os
import random
import subprocess
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit import ALONE, CITY, LONG_RTT_MS, TERCET, Cluster, Refused, eventually, grant, run_tercet, wait_for
from kit.flink import Flink
from kit.protocol import CREDIT, DEBIT, HOLD, POST, REVERSAL
from kit.takeover import lose_the_city

JOURNALS = ("large", "retail")
BANKS = ("工商银行", "BKCH", "A, \"B\"", "PCBC")


def payments(client, journal, keys):
    request = client.entries(journal, keys)
    for entry in request.entries:
        amount = random.randrange(1, 2**62)
        for posting, bank in zip(entry.postings, random.sample(BANKS, 2)):
            posting.account, posting.amount = bank, amount
    return request


def other_kinds(client, journal):
    """A hold and a recorded refusal move no money. A hold that is posted does so once, and a reversal is an outflow of the payee."""

    def append(request):
        return eventually(lambda: client.call("Append", request)).receipts

    first = payments(client, journal, ["held", "posted", "reversed"])
    first.entries[0].kind = first.entries[1].kind = HOLD
    receipts = append(first)
    second = client.type("AppendRequest")(journal=journal, on_refusal=1)
    for key, kind, relation, at in (("post", POST, 3, 1), ("reversal", REVERSAL, 1, 2), ("refused", REVERSAL, 1, 2)):
        entry = second.entries.add(key=key, kind=kind, business_date="2026-01-05", postings=first.entries[at].postings)
        entry.link.relation, entry.link.key, entry.link.content_hash = relation, receipts[at].key, receipts[at].content_hash
        for posting in entry.postings if kind == REVERSAL else ():
            posting.side = DEBIT + CREDIT - posting.side
    assert [receipt.HasField("refused") for receipt in append(second)] == [False, False, True]


def pay_until(enough, cluster):
    nodes = itertools.cycle(cluster)
    node = next(nodes)
    for number in itertools.count():
        if enough.wait(0.2):
            return
        try:
            node.client.call("Append", payments(node.client, JOURNALS[number % 2], [f"{number}-{n}" for n in range(3)]), timeout=5)
        except Refused:
            node = next(nodes)


def lines_of(folder):
    """What the job has committed. The names of other files begin with a dot."""
    return [line.split("\t") for part in folder.glob("*/part-*") for line in part.read_text(encoding="utf-8").splitlines()]


def heads(node):
    request = node.client.type("GetJournalRequest")
    return {name: eventually(lambda name=name: node.client.call("GetJournal", request(name=name))).head.seq for name in JOURNALS}


def await_counted(flink, job, out, wanted):
    def has_them():
        assert flink.state(job) not in ("FAILED", "FINISHED"), flink.failures(job)[:1]
        return {(name, str(seq)) for name, seq in wanted.items()} <= set(map(tuple, lines_of(out / "counted")))

    flink.wait_for(f"the job has counted {wanted}", has_them)


def await_watermark(flink, job):
    """One of the readers has no journal to read. It must not hold time back until the job's idleness, which is longer than this waits."""
    [vertex] = [one["id"] for one in flink.get(f"/jobs/{job}")["vertices"] if "Window" in one["name"]]
    marks = f"/jobs/{job}/vertices/{vertex}/watermarks"
    flink.wait_for("event time has begun", lambda: any(abs(float(one["value"]) / 1000 - time.time()) < 600 for one in flink.get(marks) or ()))


def fail_back(cluster):
    endpoint = cluster["c1"].endpoint
    for name in CITY:
        subprocess.run([TERCET, "rejoin", "--data-dir", cluster[name].dir, "--endpoint", endpoint], capture_output=True, timeout=60, check=True)
        cluster[name].start("--join")
    wait_for("the failback", lambda: cluster["c1"].command("failback")[0], patience=240)


def check_sums(node, out):
    stored = {name: eventually(lambda name=name: node.client.read(name)) for name in JOURNALS}
    counted, wanted = Counter(map(tuple, lines_of(out / "counted"))), Counter((name, str(one.seq)) for name in JOURNALS for one in stored[name])
    assert counted == wanted, f"too often: {counted - wanted}; missing: {wanted - counted}"
    by_minute, by_bank, booked, balances = Counter(), Counter(), Counter(), Counter()
    for minute, bank, currency, amount in lines_of(out / "outflow"):
        by_minute[minute, bank] += int(amount)
        by_bank[bank, currency] += int(amount)
    for name in JOURNALS:
        said = run_tercet("balance", "--journal", name, "--json", "--endpoint", node.endpoint).stdout
        for balance in map(json.loads, said.splitlines()):
            balances[balance["account"], balance["currency"]] += int(balance["debits"])
        for one in stored[name]:
            for posting in one.entry.postings:
                if posting.side == DEBIT and one.entry.key not in ("held", "posted", "refused"):
                    booked[time.strftime("%Y-%m-%dT%H:%M:00Z", time.gmtime(one.recorded_at_us // 10**6)), posting.account] += posting.amount
    assert by_bank == balances, (by_bank, balances)
    assert by_minute == booked, (by_minute, booked)
    return f"{len(counted)} entries in {len({minute for minute, _ in booked})} minutes"


def check_mistakes(flink, job, dir):
    """Of two equal options the job takes the last."""
    job = [*job, "--out", (dir / "mistaken").as_uri()]
    try:
        flink.run(*job, "--nodes", "127.0.0.1")
    except AssertionError as refusal:
        assert 'endpoint "127.0.0.1" is not host:port' in str(refusal), refusal
    else:
        raise AssertionError("a job with a node without a port is submitted")
    failing = flink.run(*job, "--certs", dir / "nowhere")
    said = flink.wait_for("the job without certificates fails twice", lambda: len(failures := flink.failures(failing)) > 1 and failures)
    assert all(f"{dir}/nowhere/" in failure for failure in said), said


def check_missing_grant(flink, job, node, dir):
    """While the job may not read its journals, they appear not to exist. It goes on behind its cursors when the grant is back."""
    out, table, pki = dir / "granted", dir / "access.toml", node.cluster.pki

    def let_job_read(journals):
        own = grant("svc/trial", "reader", "writer", "monitor", journals=["*"])
        table.write_text(grant("human/security", "security-admin") + own + grant("svc/job", "reader", journals=[journals]) + ALONE)
        node.says("access", "apply", str(table), certs="human-security")

    pki.client("human/security")
    let_job_read("*")
    reading = flink.run(*job, "--certs", pki.client("svc/job"), "--out", out.as_uri())
    await_counted(flink, reading, out, heads(node))
    let_job_read("another")
    said = flink.wait_for("the job's deadline has passed", lambda: flink.failures(reading) or None)[0]
    assert "does not let this job read it" in said and "forked" not in said, said
    let_job_read("*")
    eventually(lambda: node.client.append(JOURNALS[0], ["granted again"]))
    await_counted(flink, reading, out, heads(node))


@pytest.mark.long
@pytest.mark.stage("flink")
def trial(dir):
    with Cluster(dir / "nodes", rtt_ms=LONG_RTT_MS, tls=True) as cluster, Flink(dir / "flink") as flink, ThreadPoolExecutor(1) as thread:
        remote, out, enough = cluster["c1"], dir / "safe", threading.Event()
        job = [os.environ["FLINK_JOB"], "--nodes", cluster.endpoints]
        job += ["--certs", cluster.pki.dir / "svc-trial", "--journals", ",".join(JOURNALS)]
        savepoints = ["--savepointPath", (dir / "savepoints").as_uri()]
        for name in JOURNALS:
            eventually(lambda name=name: remote.client.create_journal(name, accounts=BANKS))
            other_kinds(remote.client, name)
        flink.start("jobmanager", "taskmanager")
        paying = thread.submit(pay_until, enough, cluster)
        try:
            safe = flink.run("-p", 3, *job, "--out", out.as_uri())
            await_watermark(flink, safe)
            flink.check_ports()
            for _ in range(3):
                await_counted(flink, safe, out, heads(remote))
                flink.kill("taskmanager")
                flink.start("taskmanager")
            await_counted(flink, safe, out, heads(remote))

            # The city goes on for a while without the remote site, and is lost with what it has booked meanwhile.
            city = flink.run(*job, "--out", (dir / "city").as_uri(), "--durability", "CITY")
            remote.kill()
            leader = cluster.leader()
            eventually(lambda: leader.client.append(JOURNALS[0], ["given up"]))
            await_counted(flink, city, dir / "city", heads(leader))
            lose_the_city(cluster)
            flink.wait_for("the fork stops the job that reads class city", lambda: flink.state(city) == "FAILED")
            said = flink.failures(city)[0]
            assert "JournalUnreadable: the history of journal" in said and "has forked" in said, said

            flink.kill("taskmanager")
            flink.start("taskmanager")
            restored = flink.get(f"/jobs/{safe}/checkpoints")["counts"]["completed"] + 2
            flink.wait_for("the job runs while c1 is alone", lambda: flink.get(f"/jobs/{safe}/checkpoints")["counts"]["completed"] > restored)
            fail_back(cluster)
            await_counted(flink, safe, out, heads(remote))

            # Everything dies. The job goes on with fewer subtasks and without one journal, and then with both in one subtask.
            flink.kill("jobmanager", "taskmanager")
            flink.start("jobmanager", "taskmanager")
            safe = flink.run("-p", 2, "-s", flink.last_checkpoint(safe).as_uri(), *job[:-1], JOURNALS[0], "--out", out.as_uri())
            await_watermark(flink, safe)
            flink.command("stop", *savepoints, safe)
            [savepoint] = (dir / "savepoints").iterdir()
            safe = flink.run("-p", 1, "-s", savepoint.as_uri(), *job, "--out", out.as_uri())
            await_counted(flink, safe, out, heads(remote))
        finally:
            enough.set()
        paying.result()
        # An append with an unknown outcome is booked before these, or never.
        for name in JOURNALS:
            eventually(lambda name=name: remote.client.append(name, ["last"]))
        await_counted(flink, safe, out, heads(remote))
        assert flink.has_classes_of_jobs()
        flink.command("stop", "--drain", *savepoints, safe)
        said = check_sums(remote, out)
        assert "given up" not in {one.entry.key for one in remote.client.read(JOURNALS[0])}
        # They would keep the job's classes in the TaskManager for ever.
        flink.wait_for("the source's threads have ended", lambda: not [name for name in flink.threads() if name.startswith(("grpc", "tercet-source"))])
        flink.wait_for("the jobs' classes are unloaded", lambda: not flink.has_classes_of_jobs())
        assert "NoClassDefFoundError: tercet" not in (flink.dir / "taskmanager.log").read_text(), "they have outlived the job's class loader"
        check_mistakes(flink, job, dir)
        check_missing_grant(flink, job, remote, dir)
        return said
