"""Up to three disasters in a row, from which an operator recovers by doing only what `tercet recovery status` says.

    python trial_recovery.py --seeds 0..20       or a sequence that PLAYS names: --seeds twice

The oracle is the clients' own books. Every payment has a payee of its own, and in the end each payee has exactly what the clients were told,
except for what only destroyed disks held.
"""

import argparse
import json
import random
import shlex
import shutil
import subprocess
import uuid
from collections import Counter
from contextlib import ExitStack, suppress
from functools import partial

from backups import Backup, cut
from harness import TERCET, Refused, cases, eventually, run, wait_for
from trial_checkpoint import Named, checkpoint
from trial_takeover import CITY

JOURNALS = ["unique", "plain"]
PAYMENT, REVERSAL, HOLD, POST, VOID, ACCOUNT, AMENDMENT = 1, 4, 6, 7, 8, 9, 15
RELATIONS = {REVERSAL: 2, POST: 3, VOID: 4}
# Each disaster with the number of disks that it destroys, and whether the salvage before the next one is put off.
PLAYS = {
    "hole": [("damage", 5, True), ("takeover", 0, False)],
    "twice": [("takeover", 0, True), ("takeover", 1, True), ("restore", 0, False)],
}


def entry(key, kind, payer="", payee="", amount=0, target=None, **more):
    sides = [(payer, 1), (payee, 2)] if amount else []
    postings = [{"account": account, "side": side, "amount": amount, "currency": "CNY"} for account, side in sides]
    link = target and {"relation": RELATIONS[kind], "key": target.key, "content_hash": target.content_hash}
    return {"key": key, "kind": kind, "business_date": "2026-01-05", "postings": postings, "link": link, **more}


def append(node, journal, *entries, **how):
    request = node.client.type("AppendRequest")(journal=journal, entries=entries, **how)
    return eventually(partial(node.client.call, "Append", request)).receipts


class Clients:
    """They pay, and remember what they were told."""

    def __init__(self, dice):
        self.dice, self.told, self.targets = dice, [], []

    def new(self, kind, payer="RICH"):
        uetr = str(uuid.UUID(int=self.dice.getrandbits(128), version=4))
        return entry(uetr, kind, payer, f"payee-{uetr}", self.dice.randrange(100, 1000), references={"uetr": uetr})

    def send(self, node, journal, *entries):
        receipts = append(node, journal, *entries)
        self.told.append((journal, entries))
        return receipts

    def trade(self, node):
        """Posts, voids and returns what the last round has begun, and begins more. Returns the holds that it has posted."""
        earlier, self.targets, posted = self.targets, [], []
        for journal, sent, receipt in earlier:
            key, payee, amount = sent["key"], sent["postings"][1]["account"], sent["postings"][1]["amount"]
            if sent["kind"] == PAYMENT:
                self.send(node, journal, entry(f"return-{key}", REVERSAL, payee, "RICH", self.dice.choice([amount, 30]), receipt))
            elif posted and self.dice.random() < 0.2:
                self.send(node, journal, entry(f"void-{key}", VOID, target=receipt))
            else:
                for number, part in enumerate(self.dice.choice([[amount], [40], [40, amount - 40]])):
                    post = entry(f"post-{number}-{key}", POST, "RICH", payee, part, receipt)
                    paid, *_ = self.send(node, journal, post, *[self.new(PAYMENT)] * self.dice.randrange(2))
                if self.dice.random() < 0.4:
                    self.send(node, journal, entry(f"return-{key}", REVERSAL, payee, "RICH", 10, paid))
                posted.append((journal, receipt))
        for journal in JOURNALS:
            for kind in (PAYMENT, HOLD, HOLD):
                sent = self.new(kind)
                self.targets.append((journal, sent, self.send(node, journal, sent)[0]))
            self.send(node, journal, self.new(PAYMENT), self.new(PAYMENT))
            assert append(node, journal, self.new(PAYMENT, "POOR"), on_refusal=1)[0].refused.reason == "LIMIT_EXCEEDED"
        return posted

    def balances(self, journal):
        sums = Counter()
        for entries in (entries for name, entries in self.told if name == journal):
            for posting in (posting for sent in entries if sent["kind"] != HOLD for posting in sent["postings"]):
                sums[posting["account"]] += posting["amount"] * (1 if posting["side"] == 2 else -1)
        return {account: amount for account, amount in sums.items() if amount}


class Operator:
    """Does what the status says. What it knows beyond that is which disks are destroyed."""

    def __init__(self, dir, stack):
        self.dir, self.stack, self.clusters, self.write_offs, self.may_write_off = dir, stack, [], set(), 0
        self.cluster = self.new_cluster()
        self.backup = Backup(self.cluster, dir / "store", self.cluster["a1"])

    def new_cluster(self):
        self.clusters.append(self.stack.enter_context(Named(self.dir, f"bank-{len(self.clusters)}", groups=2)))
        return self.clusters[-1]

    def tercet(self, *words, codes=(0,)):
        done = subprocess.run([str(TERCET), *map(str, words)], cwd=self.dir, capture_output=True, text=True, timeout=300, check=False)
        print("$ tercet", *words, f"\n{done.stderr}exit code {done.returncode}", flush=True)
        assert done.returncode in codes, done
        return done

    def endpoint(self):
        return ["--endpoint", ",".join(f"127.0.0.1:{node.client_port}" for node in self.cluster)]

    def status(self):
        timeout = 30 if any(node.is_running() for node in self.cluster) else 1
        sources = ["--from", self.backup.url, "--key-file", self.backup.key]
        done = self.tercet("recovery", "status", *sources, *self.endpoint(), "--timeout", timeout, "--json", codes=(0, 6))
        status = json.loads(done.stdout)
        assert status["finished"] == (done.returncode == 0)
        return status

    def run(self, step, codes=(0,)):
        return self.tercet(*shlex.split(step["command"])[1:], codes=codes).returncode

    def follow(self, *until):
        """Follows the status up to one of these stages."""
        for _ in range(30):
            status = wait_for("a leader, or a takeover", lambda: (now := self.status())["stage"] not in ("no_leader", "silent") and now)
            if status["stage"] in (*until, "finished"):
                return status
            if status["stage"] == "restore":
                self.cluster = self.new_cluster()
                shutil.copy(self.cluster["a1"].topology, self.dir / "new.toml")
            for step in status["next"]:
                self.take(step)
        raise AssertionError(f"the recovery does not end: {status}")

    def take(self, step):
        node, action, command = step["node"] and self.cluster[step["node"]], step["action"], step["command"]
        assert "--accept=" not in command, f"nothing here is doubtful: {step}"
        if action == "stop":
            node.kill()
        elif action in ("start", "join") and node.is_running():
            wait_for(f"{node.name} answers", node.status)
        elif action == "join":
            wait_for(f"{node.name} has joined", partial(lambda node: (now := node.status()) and now.epoch > 1, node.start("--join")))
        elif node and not node.dir.exists():
            self.run(step["otherwise"][0])
        elif action == "start":
            wait_for(f"{node.name} is fenced", partial(lambda node: (now := node.status()) and now.standing == "fenced", node.start()))
        elif action == "restore":
            for node in self.cluster:
                self.run({"command": command.replace(" NODE ", f" {node.name} ").replace(" DIR ", f" {shlex.quote(str(node.dir))} ")})
            self.cluster.serve()
        elif action == "copy":
            if not self.gather():
                self.run(step["otherwise"][0])
                self.write_offs.add(step["otherwise"][0]["command"].split()[3])
                assert len(self.write_offs) <= self.may_write_off, "a history is written off although its disks are there"
        elif "restore plan" in command:
            if self.run(step, (0, 5)):
                self.run(step["otherwise"][0])
        else:
            # The next status tells what these have left to do.
            self.run(step, {"salvage": (0, 4, 6), "failback": (0, 1, 3, 4)}.get(command.split()[1], (0,)))

    def gather(self):
        """Moves the old directories into the folder. Returns whether there were any."""
        old = [dir for cluster in self.clusters for dir in cluster.dir.glob("*.epoch-*")]
        old += [node.dir for cluster in self.clusters[:-1] for node in cluster if node.dir.exists()]
        for dir in old:
            (self.dir / "salvage" / dir.parent.name).mkdir(parents=True, exist_ok=True)
            dir.rename(self.dir / "salvage" / dir.parent.name / dir.name)
        return bool(old)

    def begin(self):
        """The first unit of each group has the limit by which POOR is refused."""
        self.cluster.serve()
        self.cluster.raised()
        node = self.cluster["a1"]
        for journal in JOURNALS:
            eventually(partial(node.client.create_journal, journal))
            append(node, journal, entry("cap", ACCOUNT, account={"account": "POOR", "role": 4, "limits": [{"currency": "CNY", "floor": 0}]}))
        append(node, "unique", entry("rule", AMENDMENT, amendment={"unique_references": True}))
        cut(node)

    def cut_off_remote(self):
        remote = self.cluster["c1"]
        for group in range(self.cluster.groups):
            applied = self.cluster.leader(group).group(group).applied_index
            wait_for("c1 has everything", lambda group=group, applied=applied: (now := remote.group(group)) and now.applied_index >= applied)
            self.cluster.transfer("a1", group)
        remote.kill()

    def balances(self, journal):
        rows = map(json.loads, self.tercet("balance", "--journal", journal, "--json", *self.endpoint()).stdout.splitlines())
        return {row["account"]: int(row["balance"]) for row in rows if int(row["balance"])}


def strike(operator, clients, kind, destroyed):
    """The clients trade, and the end of that reaches neither the remote site nor the backup."""
    cluster, backup, dice = operator.cluster, operator.backup, clients.dice
    node = backup.node = cluster["a1"]
    clients.trade(node)
    (checkpoint if kind == "damage" else lambda backup: backup("run", "--once"))(backup)
    if kind == "takeover":
        operator.cut_off_remote()
    elif operator.status()["histories"] and dice.random() < 0.5:
        # The restore will lose this salvage.
        operator.follow()
    kept = len(clients.told)
    posted = clients.trade(node)
    if kind == "takeover" and dice.random() < 0.5:
        backup("run", "--once")
        kept = len(clients.told)
    clients.trade(node)
    clients.targets = []

    if kind == "damage":
        for unit in (backup.url / node.status().cluster_id).glob("units/*/0-*"):
            unit.unlink()
    lost = [cluster[name] for name in (CITY if kind == "takeover" else cluster.nodes)]
    for one in lost:
        one.kill()
    for one in dice.sample(lost, min(destroyed, len(lost))):
        shutil.rmtree(one.dir)
    if destroyed >= len(lost):
        del clients.told[kept:]
        operator.may_write_off += 1
    if kind == "takeover":
        wait_for("c1 answers", cluster["c1"].start().status)
    assert not operator.follow("fence", "salvage")["finished"]

    # The switch cancels holds that are open again, and some clients send again.
    node = operator.cluster["c1"]
    for journal, hold in posted[:1] + dice.sample(posted[1:], len(posted) // 2):
        append(node, journal, entry(f"late-void-{hold.key}", VOID, target=hold))
    for journal, entries in clients.told[kept:]:
        if dice.random() < 0.2:
            with suppress(Refused):
                node.client.call("Append", node.client.type("AppendRequest")(journal=journal, entries=entries, on_refusal=dice.randrange(2)))


def play(dir, seed):
    dice = random.Random(seed)
    kinds = [dice.choice(["takeover", "takeover", "restore", "damage"]) for _ in range(dice.choice([1, 2, 3, 3]))]
    disasters = PLAYS.get(seed) or [(kind, dice.choice([0, 0, 2, 5]), dice.random() < 0.7) for kind in kinds]
    print(f"seed {seed}: {disasters}", flush=True)
    with ExitStack() as stack:
        operator, clients = Operator(dir, stack), Clients(dice)
        operator.begin()
        for kind, destroyed, is_put_off in disasters:
            strike(operator, clients, kind, destroyed)
            operator.follow("salvage")
            if not is_put_off:
                finish(operator, clients)
        histories = finish(operator, clients)["histories"]
        assert len(histories) == len(disasters), histories
    shutil.rmtree(dir)


def finish(operator, clients):
    """While the operator salvages, POOR has no limit: only the salvage itself keeps its refused payments out."""

    def limit(**floor):
        rule = {"account": "POOR", "limits": [{"currency": "CNY", **floor}]}
        for journal in JOURNALS:
            append(operator.cluster["c1"], journal, entry(str(uuid.uuid4()), ACCOUNT, account=rule))

    limit()
    status = operator.follow()
    limit(floor=0)
    for journal in JOURNALS:
        assert operator.balances(journal) == clients.balances(journal)
    assert not operator.cluster.leader().status().unsalvaged
    return status


@cases(*PLAYS, "0..6", long=["twice", "0..6"], flag="--seeds", covers={"hole": ["recovery status", "recovery write-off"]})
def trial(dir):
    parser = argparse.ArgumentParser()
    parser.add_argument("--seeds", default="hole")
    seeds = parser.parse_args().seeds
    for seed in [seeds] if seeds in PLAYS else range(*map(int, seeds.split(".."))):
        play(dir / str(seed), seed)


if __name__ == "__main__":
    run(trial)
