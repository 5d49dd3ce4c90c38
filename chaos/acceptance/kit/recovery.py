"""An operator who recovers by doing what `tercet recovery status` says."""

import json
import shlex
import shutil
import subprocess
import uuid
from functools import partial

from kit import CITY, TERCET, eventually, wait_for
from kit.backups import Backup, cut
from kit.checkpoints import Named
from kit.protocol import ACCOUNT, CUSTOMER, PAYMENT, POST, REVERSAL, VOID

JOURNALS = ["unique", "plain"]
# Those that `Operator.begin` declares without a floor.
WALLETS = ["X", "Y", "V", "W", "RICH"]
WITHOUT_REMOTE_SITE = ["--anyway=no-remote-site", "--reason", "the line is down"]
RELATIONS = {REVERSAL: 2, POST: 3, VOID: 4}


def entry(key, kind, payer="", payee="", amount=0, target=None, **more):
    sides = [(payer, 1), (payee, 2)] if amount else []
    postings = [{"account": account, "side": side, "amount": amount, "currency": "CNY"} for account, side in sides]
    link = target and {"relation": RELATIONS[kind], "key": target.key, "content_hash": target.content_hash}
    return {"key": key, "kind": kind, "business_date": "2026-01-05", "postings": postings, "link": link, **more}


def append(node, journal, *entries, **how):
    return eventually(partial(node.client.ask, "Append", journal=journal, entries=entries, **how)).receipts


class Operator:
    """Does what the status says. What it knows beyond that is which disks are destroyed."""

    program = TERCET

    def __init__(self, dir, stack):
        self.dir, self.stack, self.clusters, self.write_offs, self.may_write_off = dir, stack, [], set(), 0
        self.calls = []
        self.cluster = self.new_cluster()
        self.backup = Backup(self.cluster, dir / "store", self.cluster["a1"])

    def new_cluster(self):
        self.clusters.append(self.stack.enter_context(Named(self.dir, f"bank-{len(self.clusters)}", groups=2)))
        return self.clusters[-1]

    def tercet(self, *words, codes=(0,)):
        done = subprocess.run([str(self.program), *map(str, words)], cwd=self.dir, capture_output=True, text=True, timeout=300, check=False)
        print("$ tercet", *words, f"\n{done.stderr}exit code {done.returncode}", flush=True)
        assert done.returncode in codes, done
        self.calls.append(done)
        return done

    def printed_by(self, *words):
        """Standard error and then standard output of the first command with all these words."""
        return next(done.stderr + done.stdout for done in self.calls if set(words) <= set(done.args))

    def endpoint(self):
        return ["--endpoint", self.cluster.endpoints]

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

    def begin(self, wallets=WALLETS):
        """The first unit of each group has the declarations, and so the floor by which POOR is refused."""
        self.cluster.serve()
        self.cluster.registered()
        node = self.cluster["a1"]
        for journal in JOURNALS:
            eventually(partial(node.client.create_journal, journal, accounts=wallets))
            append(node, journal, entry("cap", ACCOUNT, account={"account": "POOR", "role": CUSTOMER}))
        cut(node)

    def cut_off_remote(self, how=None):
        remote = self.cluster["c1"]
        for group in range(self.cluster.groups):
            applied = self.cluster.leader(group).group(group).applied_index
            wait_for("c1 has everything", lambda group=group, applied=applied: (now := remote.group(group)) and now.applied_index >= applied)
            self.cluster.transfer("a1", group)
        (how or remote.kill)()

    def balances(self, journal):
        rows = map(json.loads, self.tercet("balance", "--journal", journal, "--json", *self.endpoint()).stdout.splitlines())
        return {row["account"]: int(row["balance"]) for row in rows if int(row["balance"])}


def payment(key, amount=100, kind=PAYMENT, uetr=0, tx_id="", **more):
    references = {"uetr": str(uuid.UUID(int=uetr, version=4))} if uetr else {"transaction_id": tx_id} if tx_id else None
    return entry(key, kind, "X", "Y", amount, references=references, **more)


def limit(key, floor, **more):
    return entry(key, ACCOUNT, account={"account": "X", "limits": [{"currency": "CNY", "floor": floor}], **more})


class Clerk(Operator):
    def ask(self, *words, code=0):
        return self.tercet(*words, *self.endpoint(), codes=(code,))

    def paid(self, *journals):
        return {journal: self.balances(journal).get("Y", 0) for journal in journals}

    def salvage(self, *flags, code=6):
        """Writes list.ndjson, and returns what it says of each entry."""
        text = self.ask("salvage", "salvage", *flags, code=code).stdout
        (self.dir / "list.ndjson").write_text(text)
        return {f"{line['salvage']['journal']}:{line['entry']['key']}": line["salvage"] for line in map(json.loads, text.splitlines())}

    def undecided(self):
        return {one["entry"]: one["flag"] or one["command"] for one in self.status()["histories"][-1]["salvage"]["first_pending"]}

    def lose_the_city(self):
        self.cluster.kill(*CITY)
        self.cluster["c1"].start().wait_status()
        self.follow("salvage")
        assert self.gather()
