"""Six nodes and a journal without flags: no receipt is lost with the city, three commands lead to the next closed session, no single node
is needed, and one command goes on without the remote site.
"""

import itertools
import json
import re
import threading
import time

import pytest
from kit import (
    CITY,
    DAY,
    LOCAL,
    NEXT_DAY,
    SIX_NODES,
    SIX_REMOTE_LINES,
    Cluster,
    Load,
    Refused,
    Workers,
    cases,
    eventually,
    only_story,
    run_tercet,
    wait_for,
)
from kit.entries import ACCOUNTS
from kit.iso_messages import agent, wrap
from kit.settlement import Journal, named
from kit.takeover import rejoin
from kit.verdicts import DEGRADED, REFUSED, SAFE, becomes, command

A, B = "AAAACNBJ", "BBBBCNSH"
# A failover takes 0.5 s; the machine may be busy.
GAP_MAX = 2.0
CALENDAR = f"""journals = ["j"]
time_zone = "UTC"
valid_from = {DAY}
valid_through = 2039-12-31
sessions = ["09:00"]
cut_off = "16:30"
holidays = []
"""


def open_house(cluster):
    house = Journal(cluster["b1"], cluster.dir, "j", named(A, B) | dict(zip(ACCOUNTS, ("ICBKCNBJ", "BANKCNBJ"), strict=True)), flags=())
    becomes(cluster, SAFE)
    return house


def is_accepted(house, number):
    """Imports a payment, and returns whether its bank was answered ACSP."""
    ids = wrap("PmtId", f"<EndToEndId>E{number}</EndToEndId><TxId>T{number}</TxId>") + wrap("IntrBkSttlmAmt Ccy='CNY'", number)
    header = wrap("GrpHdr", f"<MsgId>M{number}</MsgId><NbOfTxs>1</NbOfTxs><IntrBkSttlmDt>{DAY}</IntrBkSttlmDt>")
    file, answers = house.dir / f"{number}.xml", house.dir / f"answers-{number}"
    file.write_text(wrap("Document/FIToFICstmrCdtTrf", header + wrap("CdtTrfTxInf", ids + agent("DbtrAgt", A) + agent("CdtrAgt", B))))
    house.tercet("import", file, "--any-sender", "--answers", answers, "--timeout", "3", code=None)
    return any("ACSP" in answer.read_text() for answer in answers.rglob("*.xml"))


class Witnesses(Workers):
    """Writers, readers and an import. They keep everything that the city tells them."""

    def __init__(self, cluster, house):
        self.cluster, self.house, self.numbers = cluster, house, itertools.count(1)
        self.receipts, self.shown, self.accepted, self.refused = {}, {}, [], threading.Event()
        self.jobs = [self.pay] * 6 + [self.read, self.read, self.send_file]
        super().__init__(self.work, len(self.jobs))

    def work(self, number, stopped):
        client = self.cluster[CITY[number % len(CITY)]].client
        while not stopped.is_set():
            try:
                self.jobs[number](client, next(self.numbers))
            except Refused as refusal:
                if refusal.reason == "PLACEMENT_UNREACHABLE":
                    self.refused.set()

    def pay(self, client, number):
        (receipt,) = client.append("j", [f"paid-{number}"], timeout=3)
        self.receipts[receipt.seq] = receipt.chain_hash

    def read(self, client, number):
        stored = client.read("j", timeout=3, from_seq=max(self.shown.copy(), default=1), consistency=LOCAL if number % 2 else 0)
        self.shown.update({one.seq: one.chain_hash for one in stored})

    def send_file(self, _, number):
        if is_accepted(self.house, number):
            self.accepted.append(f"E{number}")


def run_recovery(cluster):
    done = run_tercet("recovery", "run", "--json", "--endpoint", cluster.endpoints, code=(0, 6), timeout=300)
    print(done.stderr)
    return json.loads(done.stdout)


def lost_city(dir):
    with Cluster(dir, nodes=SIX_NODES, lines=SIX_REMOTE_LINES) as cluster:
        house, remote = open_house(cluster), cluster["c2"]
        cluster.shape_lines(delay=0.015)
        with Witnesses(cluster, house) as told:
            wait_for("load", lambda: len(told.receipts) > 200 and len(told.shown) > 100 and len(told.accepted) > 2)
            cluster.cut_lines(True)
            wait_for("payments are refused", told.refused.is_set)
            in_city = cluster.leader().group().entries
            assert not is_accepted(house, next(told.numbers))
            cluster.kill(*CITY)
        (confirm,) = [step["command"].split()[1:] for step in run_recovery(cluster)["next"]]
        run_tercet(*confirm, timeout=60)
        house.node = remote
        house.close(1)
        stored = eventually(lambda: remote.client.read("j"))
        kept = {one.seq: one.chain_hash for one in stored}
        assert told.receipts.items() <= kept.items() and told.shown.items() <= kept.items()
        assert set(told.accepted) <= {one.entry.references.end_to_end_id for one in stored}
        assert len(stored) < in_city, "the city held nothing that the remote site lacked, so the trial has shown nothing"
        assert eventually(lambda: cluster["c1"].client.append("j", ["alone"]))[0].attestation.alone

        assert is_accepted(house, next(told.numbers))

        cluster.cut_lines(False)
        for name in CITY:
            done = rejoin(cluster[name], remote.endpoint)
            assert done.returncode == 0, done
            cluster[name].start("--join")
        remote.insist("failback")
        becomes(cluster, SAFE)
        house.close(2)
        status = json.loads(command(cluster, "recovery", "status", "--json").stdout)
        assert [one["by"] for one in status["histories"][0]["statements"] if one["by"]] and not status["proven"], status
        assert run_recovery(cluster)["proven"]
        becomes(cluster, SAFE)
        assert remote.says("verify", "--journal", "j").count(": ok") == len(SIX_NODES)
        return f"{len(told.receipts)} receipts, {len(told.accepted)} ACSP and {len(told.shown)} entries that were read; {in_city - len(stored)} were in the city only"


def any_node(dir):
    with Cluster(dir, nodes=SIX_NODES) as cluster:
        open_house(cluster)
        gaps = {}
        with Load(cluster, "j", clients=4) as load:
            for node in cluster:
                becomes(cluster, SAFE, "--without", node.name)
                began, before = time.monotonic(), load.acknowledged
                wait_for("load", lambda before=before: load.acknowledged > before + 20)
                node.kill()
                before = load.acknowledged
                wait_for(f"payments go on without {node.name}", lambda before=before: load.acknowledged > before + 100)
                gaps[node.name] = round(load.longest_gap(began), 2)
                node.start()
                becomes(cluster, SAFE)
        assert max(gaps.values()) < GAP_MAX, gaps
        return f"longest gaps in seconds: {gaps}"


def one_command(dir):
    with Cluster(dir, nodes=SIX_NODES, groups=2) as cluster:
        house, node, keys = open_house(cluster), cluster["b1"], itertools.count()
        pay = lambda: node.client.append("j", [f"paid-{next(keys)}"], timeout=10)[0]

        def advice():
            try:
                pay()
            except Refused as refusal:
                return refusal.reason == "PLACEMENT_UNREACHABLE" and re.search(r"`tercet (.*)`", refusal.details)[1]
            return None

        cluster.kill("c1", "c2")
        way_on = wait_for("a refusal with a command", advice)
        answer = becomes(cluster, REFUSED, geo="unreachable")
        assert way_on in answer["summary"] and way_on in node.says("status")
        assert answer["costs"][0].startswith("all 4 nodes of site east are needed"), answer
        assert house.tercet("pay", A, B, "1.00", "CNY", "--key", "by-command", "--timeout", "2", code=3)[1].count(way_on) == 1
        for _ in range(2):
            node.says(*way_on.split())
            assert eventually(pay).attestation.degraded

        # A smaller budget is spent, and the same command grants it again.
        node.says(*way_on.split(), "--budget-entries", "8")
        for _ in range(2):
            assert wait_for("the budget is spent", advice) == way_on
            node.says(*way_on.split())
            assert pay().attestation.degraded
        node.says(*way_on.split(), "--budget-entries", "1000")

        assert is_accepted(house, 1)
        (dir / "calendar.toml").write_text(CALENDAR)
        node.says("calendar", "run", str(dir / "calendar.toml"), "--until", f"{DAY} 10:00")
        assert "not at the remote site" in house.tercet("settle", "prepare", 1, "--out", "rtgs")[1] and house.files("rtgs")
        house.tercet("settle", "final", 1, "--reference", "RTGS-1")
        node.says("calendar", "run", str(dir / "calendar.toml"), "--until", f"{DAY} 17:00")
        assert node.client.ask("GetJournal", name="j").business_date == NEXT_DAY
        assert "not at the remote site" in house.tercet("day", "seal", DAY, "--close-late")[1]
        house.tercet("deliver", "--out", "out", "--begin", "--class", "geo", "--timeout", "3", code=6)
        house.tercet("deliver", "--out", "out", "--begin")
        assert list((house.dir / "out" / B).iterdir())
        assert command(cluster, "policy", "set", "--geo", "required").returncode == 6
        node.says(*way_on.split())

        cluster.revive("c1", "c2")
        answer = becomes(cluster, DEGRADED, geo="accepted")
        assert "emergency_policy" in [concern["kind"] for concern in answer["concerns"]], answer
        node.insist("policy", "set", "--geo", "required")
        becomes(cluster, SAFE)


def standing_policy(dir):
    """An adaptive topology lets payments go on, but no instruction. The refusal books nothing, and names the way on."""
    with Cluster(dir, nodes=SIX_NODES, lines=SIX_REMOTE_LINES, tail='[durability]\ngeo_regime = "adaptive"\ndegrade_after_ms = 500\n') as cluster:
        house, node = open_house(cluster), cluster["b1"]
        assert is_accepted(house, 1)
        cluster.cut_lines(True)
        house.close(1)
        head = house.head()
        way_on = re.search(r"`tercet (policy.*?)`", house.tercet("settle", "prepare", 1, "--out", "rtgs", "--timeout", "3", code=3)[1])[1]
        assert house.head() == head
        node.insist(*way_on.split())
        assert "before" not in house.tercet("settle", "prepare", 1, "--out", "rtgs")[1] and house.files("rtgs")


def unknown_policy(dir):
    """The remote site cannot know of the one command, so its plan must allow for it."""
    with Cluster(dir, nodes=SIX_NODES, lines=SIX_REMOTE_LINES) as cluster:
        open_house(cluster)
        wait_for("c1 has a proof", lambda: "class geo: nothing is missing" in cluster["c1"].says("takeover", "--plan"))
        cluster.cut_lines(True)
        cluster["b1"].insist("policy", "set", "--geo", "adaptive", "--site-lost", "west")
        assert eventually(lambda: cluster["b1"].client.append("j", ["at-risk"]))[0].attestation.degraded
        cluster.kill(*CITY)
        assert "ALL LATER ENTRIES ARE if the city has gone on" in cluster["c1"].says("takeover", "--plan")


STORIES = {story.__name__: story for story in (lost_city, any_node, one_command, standing_policy, unknown_policy)}


@pytest.mark.long
@cases(*STORIES, flag="--only")
def trial(dir):
    return only_story(STORIES)(dir)
