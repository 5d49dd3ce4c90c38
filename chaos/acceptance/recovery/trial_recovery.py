"""Up to three disasters in a row, from which an operator recovers by doing only what `tercet recovery status` says.

    python chaos/acceptance trial_recovery --seeds 0..20       or a sequence that PLAYS names: --seeds twice

The oracle is the clients' own books. Every payment has a payee of its own, and in the end each payee has exactly what the clients were told,
except for what only destroyed disks held.
"""

import argparse
import random
import shutil
import uuid
from collections import Counter
from contextlib import ExitStack, suppress

from kit import CITY, Refused, cases
from kit.backups import ACCEPT_LOSS
from kit.protocol import ACCOUNT, HOLD, NO_FLOOR, PAYMENT, POST, REVERSAL, VOID
from kit.recovery import JOURNALS, Operator, append, entry
from kit.runbooks import assert_shown

# Each disaster with the number of disks that it destroys, and whether the salvage before the next one is put off.
PLAYS = {
    "hole": [("damage", 5, True), ("takeover", 0, False)],
    "twice": [("takeover", 0, True), ("takeover", 1, True), ("restore", 0, False)],
}
# More than three disasters need.
PAYEES = [f"payee-{number}" for number in range(200)]


class Clients:
    """They pay, and remember what they were told."""

    def __init__(self, dice):
        self.dice, self.told, self.targets = dice, [], []
        self.payees = iter(PAYEES)

    def new(self, kind, payer="RICH"):
        uetr = str(uuid.UUID(int=self.dice.getrandbits(128), version=4))
        return entry(uetr, kind, payer, next(self.payees), self.dice.randrange(100, 1000), references={"uetr": uetr})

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


def strike(operator, clients, kind, destroyed):
    """The clients trade, and the end of that reaches neither the remote site nor the backup."""
    cluster, backup, dice = operator.cluster, operator.backup, clients.dice
    node = backup.node = cluster["a1"]
    clients.trade(node)
    # An earlier damage may have left a hole.
    backup("run", "--once", *["--checkpoint", "always"] * (kind == "damage"), *ACCEPT_LOSS)
    if kind == "takeover":
        operator.cut_off_remote()
    elif operator.status()["histories"] and dice.random() < 0.5:
        # The restore will lose this salvage.
        operator.follow()
    kept = len(clients.told)
    posted = clients.trade(node)
    if kind == "takeover" and dice.random() < 0.5:
        backup("run", "--once", *ACCEPT_LOSS)
        kept = len(clients.told)
    clients.trade(node)
    clients.targets = []

    if kind == "damage":
        for unit in (backup.url / node.status().cluster_id).glob("units/*/0-*"):
            unit.unlink()
    lost = [cluster[name] for name in (CITY if kind == "takeover" else cluster.nodes)]
    cluster.kill(*lost)
    for one in dice.sample(lost, min(destroyed, len(lost))):
        shutil.rmtree(one.dir)
    if destroyed >= len(lost):
        del clients.told[kept:]
        operator.may_write_off += 1
    if kind == "takeover":
        cluster["c1"].start().wait_status()
    assert not operator.follow("fence", "salvage")["finished"]

    # The switch cancels holds that are open again, and some clients send again.
    node = operator.cluster["c1"]
    for journal, hold in posted[:1] + dice.sample(posted[1:], len(posted) // 2):
        append(node, journal, entry(f"late-void-{hold.key}", VOID, target=hold))
    for journal, entries in clients.told[kept:]:
        if dice.random() < 0.2:
            with suppress(Refused):
                node.client.ask("Append", journal=journal, entries=entries, on_refusal=dice.randrange(2))


def play(dir, seed):
    dice = random.Random(seed)
    kinds = [dice.choice(["takeover", "takeover", "restore", "damage"]) for _ in range(dice.choice([1, 2, 3, 3]))]
    disasters = PLAYS.get(seed) or [(kind, dice.choice([0, 0, 2, 5]), dice.random() < 0.7) for kind in kinds]
    print(f"seed {seed}: {disasters}", flush=True)
    with ExitStack() as stack:
        operator, clients = Operator(dir, stack), Clients(dice)
        operator.begin(["RICH", *PAYEES])
        for kind, destroyed, is_put_off in disasters:
            strike(operator, clients, kind, destroyed)
            operator.follow("salvage")
            if not is_put_off:
                finish(operator, clients)
        histories = finish(operator, clients)["histories"]
        assert len(histories) == len(disasters), histories
        if seed == "hole":
            rejoined = operator.printed_by("rejoin", str(operator.cluster["a1"].dir))
            assert_shown("rejoin --data-dir", rejoined, {str(operator.cluster.dir): "/var/lib/tercet"})
            assert_shown("recovery write-off", operator.printed_by("write-off"))
    shutil.rmtree(dir)


def finish(operator, clients):
    """While the operator salvages, POOR has no limit: only the salvage itself keeps its refused payments out."""

    def limit(floor):
        rule = {"account": "POOR", "limits": [{"currency": "CNY", "floor": floor}]}
        for journal in JOURNALS:
            append(operator.cluster["c1"], journal, entry(str(uuid.uuid4()), ACCOUNT, account=rule))

    limit(NO_FLOOR)
    status = operator.follow()
    assert "$ tercet" not in operator.tercet("recovery", "run", *operator.endpoint()).stderr, "nothing is left to run"
    limit(0)
    for journal in JOURNALS:
        assert operator.balances(journal) == clients.balances(journal)
    assert not operator.cluster.leader().status().unsalvaged
    return status


@cases(*PLAYS, "0..6", long=["twice", "0..6"], flag="--seeds", covers={"hole": ["recovery status", "recovery run", "recovery write-off"]})
def trial(dir):
    parser = argparse.ArgumentParser()
    parser.add_argument("--seeds", default="hole")
    seeds = parser.parse_args().seeds
    for seed in [seeds] if seeds in PLAYS else range(*map(int, seeds.split(".."))):
        play(dir / str(seed), seed)
