"""A takeover loses decisions, conversions, and journals of both levels. Salvage brings them all back.

The cluster is formed at level 5, so its first journals have class city and an account without a floor to decide about.
"""

import json
from contextlib import ExitStack
from functools import partial

import pytest
from kit import DAY, eventually
from kit.protocol import ACCOUNT
from kit.recovery import Clerk, append, entry, payment


class House(Clerk):
    def open(self, journal, **how):
        """Y collects what the fund X pays, which has no floor until the conversion."""
        node = self.cluster["a1"]
        request = {"name": journal, "business_date": DAY, "currencies": [{"code": "CNY"}], "default_class": "CITY", **how}
        eventually(partial(node.client.ask, "CreateJournal", **request))
        append(node, journal, *(entry(name, ACCOUNT, account={"account": name, "role": "INTERNAL"}) for name in "XY"))

    def decide(self, journal, floors):
        self.ask("journal", "decide", journal, "--floors", floors, "--class", "city", "--reason", f"{floors} for {journal}")

    def may_pay(self, journal):
        """Whether X is unlimited."""
        stored = json.loads(self.ask("account", "show", "X", "--journal", journal, "--json").stdout)
        return not any(row.get("available") for row in stored["balances"])


@pytest.mark.long
def trial(dir):
    with ExitStack() as stack:
        house = House(dir, stack)
        house.cluster.serve("--form-level", 5)
        node, old = house.cluster["a1"], ["kept", "again", "lost"]
        for journal in old[:2]:
            house.open(journal)
            append(node, journal, payment("first", 1))
        house.backup("run", "--once")
        house.cut_off_remote()
        house.open("lost")
        for journal in old:
            append(node, journal, payment("before", 20))
            house.decide(journal, "zero")
            house.decide(journal, "unlimited")
        house.ask("level", "raise")
        for journal in old:
            append(node, journal, payment("after", 300))
        eventually(partial(node.client.create_journal, "new", accounts=["X", "Y"]))
        append(node, "new", payment("pay", 7))
        house.lose_the_city()

        # The fenced nodes have told the level, so each journal is converted as soon as it is decided.
        house.ask("level", "raise", code=3)
        house.decide("again", "zero")
        house.salvage("--book")
        assert {journal: house.may_pay(journal) for journal in old} == {"kept": True, "again": False, "lost": True}
        assert house.paid(*old, "new") == {"kept": 321, "again": 1, "lost": 320, "new": 7}
        assert house.undecided() == dict.fromkeys(["again:before", "again:tercet-rules", "again:after"], "")
        house.ask("account", "limit", "X", "--journal", "again", "--currency", "CNY", "--unlimited")
        house.salvage("--book", "--leave", "again:tercet-rules", "--reason", "X is unlimited again", code=0)
        assert house.paid("again") == {"again": 321} and house.status()["finished"]
        for journal in (*old, "new"):
            house.ask("journal", "check", journal)
