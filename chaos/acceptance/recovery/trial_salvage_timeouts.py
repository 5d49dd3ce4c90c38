"""Holds with a time-out go through a disaster that loses some of their POSTs and time-outs.

X pays Y under a cap of 1,000, so Y's balance shows what was paid.
"""

from contextlib import ExitStack
from functools import partial

from kit import cases, eventually, only_story, wait_for
from kit.protocol import AMENDMENT, HOLD, POST
from kit.recovery import Clerk, append, entry, limit, payment

JOURNAL = "unique"
# Long enough to cut the remote site off, or to make a backup, between a HOLD and its POST.
SECONDS = 20
INHERITED = {"paid", "room", "idle", "late"}
ACKNOWLEDGED = 100 + 20 + 800


class Switch(Clerk):
    def send(self, one):
        return append(self.cluster["a1"], JOURNAL, one)[0]

    def amend(self, key, **rules):
        self.send(entry(key, AMENDMENT, amendment=rules))

    def holds(self):
        """For each open hold, whether its time-out is suspended."""
        client = self.cluster["a1"].client
        listed = eventually(partial(client.call, "ListHolds", client.type("ListHoldsRequest")(journal=JOURNAL)))
        return {hold.key: hold.timeout_suspended for hold in listed.holds}

    def wait_for_all_time_outs(self):
        wait_for("all holds have timed out", lambda: not self.holds(), patience=120, pause=0.5)

    def assert_suspended(self, keys, fresh):
        """Exactly these holds outlast a new one."""
        self.send(entry(fresh, HOLD, "V", "W", 1))
        wait_for("a new hold times out", lambda: fresh not in self.holds(), pause=0.5)
        assert self.holds() == dict.fromkeys(keys, True)

    def trade(self, begin_to_lose):
        """Returns the receipt of an inherited hold that times out in the lost history."""
        self.send(limit("cap-x", -1000))
        self.amend("time-out", hold_timeout_seconds=SECONDS)
        paid = self.send(payment("paid", 100, HOLD))
        self.send(payment("room", 300, HOLD, uetr=1))
        _, late = (self.send(entry(key, HOLD, "V", "W", 5)) for key in ("idle", "late"))
        begin_to_lose()
        self.send(payment("post", 100, POST, target=paid))
        self.send(payment("part", 20, POST, target=self.send(payment("partly", 300, HOLD))))
        self.send(payment("dropped", 300, HOLD))
        self.wait_for_all_time_outs()
        # It needs the room of all three holds, and the UETR of one.
        self.send(payment("large", 800, uetr=1))
        self.amend("longer", hold_timeout_seconds=3600)
        self.send(payment("open", 7, HOLD))
        self.amend("old-release", release_inherited_holds=True)
        return late


def takeover(switch):
    late = switch.trade(switch.cut_off_remote)
    switch.lose_the_city()
    switch.amend("shorter", hold_timeout_seconds=1)
    switch.assert_suspended(INHERITED, "fresh-1")
    switch.send(entry("late-post", POST, "V", "W", 5, late))

    for fresh in ("fresh-2", "fresh-3"):
        ((name, line),) = switch.salvage("--book").items()
        assert '"late" had timed out' in line["why"] and "late-post" in line["why"], line
        assert switch.paid(JOURNAL) == {JOURNAL: ACKNOWLEDGED}
        switch.assert_suspended({"open"}, fresh)
    # Its payer was told that it had timed out, so a retry must not hold the money again.
    (retry,) = append(switch.cluster["a1"], JOURNAL, payment("dropped", 300, HOLD), on_refusal=1)
    assert retry.refused.reason == "KEY_CONFLICT", retry
    switch.salvage("--book", "--leave", name, "--reason", "the payer knows", code=0)


def restore(switch):
    switch.trade(partial(switch.backup, "run", "--once"))
    switch.cluster.kill(*switch.cluster)
    switch.follow("salvage")
    assert switch.gather()
    switch.amend("shorter", hold_timeout_seconds=1)
    switch.assert_suspended(INHERITED, "fresh-1")
    switch.ask("journal", "amend", JOURNAL, "--release-inherited-holds")
    switch.wait_for_all_time_outs()

    post = switch.salvage()[f"{JOURNAL}:post"]
    assert post["now"] == "conflict" and "has timed out" in post["why"], post
    for fresh in ("fresh-2", "fresh-3"):
        switch.salvage("--book", "--final")
        assert switch.paid(JOURNAL) == {JOURNAL: ACKNOWLEDGED - 100}
        switch.assert_suspended({"open"}, fresh)
    assert switch.undecided() == {f"{JOURNAL}:post": "--rebook"}
    switch.salvage("--book", "--final", "--rebook", code=0)


CASES = {case.__name__: case for case in (takeover, restore)}


@cases(*CASES, long=CASES, flag="--only")
def trial(dir):
    with ExitStack() as stack:
        switch = Switch(dir, stack)
        switch.begin()
        switch.backup("run", "--once")
        only_story(CASES)(switch)
        switch.wait_for_all_time_outs()
        assert switch.paid(JOURNAL) == {JOURNAL: ACKNOWLEDGED} and switch.status()["finished"]
        assert all(line["now"] != "new" for line in switch.salvage(code=0).values())
