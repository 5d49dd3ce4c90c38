"""Directories that earlier releases have recorded in node/tests/fixtures are migrated, and then used as an operator would."""

import json

from kit import DAY, TERCET, json_lines, run_tercet, wait_for
from kit.delivery import A, B
from kit.held_payments import Switch
from kit.mixed import decide_all
from kit.recorded import Recorded
from kit.settlement import pay
from kit.versions import speaks

# The head of the journal `bank` in de93de6/clearing, as that release shows it.
BANK_HEAD = ("28", "B+P+ogPJ3IKXEU786f3BaNZaggzg/a34SGbpkiSZ0mw=")


class RecordedSwitch(Switch):
    """A journal that exists already."""

    def __init__(self, node, dir, name):
        self.node, self.dir, self.name, self.count, self.date = node, dir, name, 0, DAY

    def booked(self, kind):
        return [one for one in json_lines(self.tercet("read")[0]) if one["entry"]["kind"] == kind]

    def refund(self, post, id, code=0):
        target = self.booked("POST")[post]
        link = {"relation": "RETURNS", "key": target["entry"]["key"], "contentHash": target["contentHash"]}
        return self.append(pay(B, A, 10_00, kind="REVERSAL", link=link, references={"instructionId": id}), code=code)


def trial_dev(dir):
    """`tercet dev` migrates directories of level 1 and raises their cluster, without a flag."""
    with Recorded(dir, "de93de6/clearing") as cluster:
        shown = run_tercet("dev", "--once", "--topology", cluster["a1"].topology, "--data-dir", dir).stdout
        assert "21,228,993.60" in shown and "brought it to 0.00 CZK" in shown, shown
        leader = cluster.serve()
        wait_for("the newest level", lambda: leader.levels().level == speaks(TERCET))
        kept = json.loads(run_tercet("read", "--journal", "bank", "--from", 28, "--to", 28, "--endpoint", cluster.endpoints).stdout)
        assert (kept["seq"], kept["chainHash"]) == BANK_HEAD
        run_tercet("journal", "check", "bank", "--endpoint", cluster.endpoints)


def trial_payment_rules(dir):
    """The conversion adds the payment rules to the unique references of level 4. Then a return from before counts for all POSTs."""
    with Recorded(dir, "0e1e82f/rules") as cluster:
        j = RecordedSwitch(cluster.serve("--migrate"), dir, "unique")

        wait_for("level 5", lambda: j.node.command("recovery", "status")[0])
        j.hold("bulk0")
        j.post(("bulk0", 50), ("bulk0", 50))
        j.refund(0, "first")
        assert "unique references" in j.tercet("journal", "check", code=3)[0]
        decide_all(j.node)
        assert json.loads(j.tercet("level", "raise", "--json", own=False)[0]) == {"level": speaks(TERCET)}
        assert len(j.booked("AMENDMENT")) == 2
        assert "KEY_CONFLICT" in j.refund(1, "first", code=3)
        j.refund(1, "second")
        assert "KEY_CONFLICT" in j.refund(0, "second", code=3)
        j.tercet("verify")
