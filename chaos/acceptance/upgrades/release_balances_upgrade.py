"""Nodes copy each other's balances across releases and across the raise to level 5, and a cluster can go back until that raise.

TERCET_RELEASED_BIN is a released `tercet` of level 4, and TERCET_BIN this build. The payments that were sent judge each node's balances.
"""

import random
import uuid
from collections import Counter
from functools import partial

import pytest
from kit import LOCAL, TERCET, eventually, terminate, wait_for
from kit.backups import cut
from kit.checkpoints import Named
from kit.protocol import PAYMENT
from kit.recovery import append, entry
from kit.versions import RELEASED, needs_release

ACCOUNTS = [f"account-{number}" for number in range(900)]
#: A node that lacks so many units copies files instead of applying the log.
UNITS = 10
COPIED = "has copied its files"


class Bank:
    def __init__(self, cluster):
        self.cluster, self.balances, self.random = cluster, Counter(), random.Random(1)

    def pay(self):
        entries = []
        for _ in range(100):
            (payer, payee), amount = self.random.sample(ACCOUNTS, 2), self.random.randrange(1, 10**9)
            self.balances.update({payer: -amount, payee: amount})
            entries.append(entry(uuid.uuid4().hex, PAYMENT, payer, payee, amount))
        return append(self.cluster["a1"], "j", *entries)[-1].seq

    def check(self):
        seq = self.pay()
        for node in self.cluster:
            read = partial(eventually, partial(node.client.ask, "GetBalances", journal="j", consistency=LOCAL, page_size=1_000))
            wait_for(f"{node.name} has every payment", lambda read=read: read().as_of_seq == seq)
            assert {row.account: int(row.balance) for row in read().balances} == dict(self.balances), node.name
            assert "index is rebuilt" not in node.said(), node.name
        self.cluster["a1"].says("verify", "--journal", "j")

    def restart_all(self, program):
        terminate(*self.cluster)
        self.cluster.start(program=program)
        self.check()

    def copy_to_c1(self, program, meanwhile=lambda: None):
        node = self.cluster["c1"]
        terminate(node)
        copies = node.said().count(COPIED)
        meanwhile()
        for _ in range(UNITS):
            self.pay()
            cut(self.cluster["a1"])
        node.start(program=program)
        wait_for("c1 copies", lambda: node.said().count(COPIED) > copies)
        self.check()
        node.restart(program=program)
        self.check()


@pytest.mark.long
@pytest.mark.stage("upgrade")
def trial(dir):
    needs_release()
    with Named(dir, "bank") as cluster:
        cluster.start(program=RELEASED)
        wait_for("level 4", lambda: all(node.levels().level == 4 for node in cluster))
        eventually(partial(cluster["a1"].client.create_journal, "j"))
        bank = Bank(cluster)
        bank.copy_to_c1(TERCET)
        bank.restart_all(TERCET)
        bank.copy_to_c1(RELEASED)
        bank.restart_all(RELEASED)
        bank.restart_all(TERCET)
        bank.copy_to_c1(TERCET, meanwhile=lambda: cluster["a1"].insist("level", "raise"))
        bank.restart_all(TERCET)
