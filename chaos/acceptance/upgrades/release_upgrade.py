"""A loaded cluster of the last release is upgraded to this build node by node, goes back, is upgraded again, and is raised.

    TERCET_RELEASED_BIN=... python chaos/acceptance release_upgrade

TERCET_RELEASED_BIN is the last release's `tercet`, and TERCET_BIN this build; `.ci/release upgrade` builds them. After the raise, the
release exits with 78. The gRPC client takes its messages from the released node, so it is an old client throughout.

Invariants: every replica holds exactly the acknowledged entries, each once, with the sequence number and chain hash of its receipt; the
writers, whose journal was made without flags, have no payment refused.
"""

import contextlib
import itertools
import json
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from kit import TERCET, Cluster, Node, eventually, finished, json_lines, postings, stop, wait_for
from kit.mixed import JOURNAL, MixedCluster, Place, cli, decide_all
from kit.protocol import EXIT_DIRECTORY, EXIT_REFUSED
from kit.versions import RELEASED, needs_release, speaks

# A journal, and its date that the released version closes.
CLOSED, DAY = "closed", "2026-01-05"
# a1 changes first and a2 last. Both are in the preferred zone, so in between a node of either version can lead and stay the leader.
ORDER = ("a1", "b1", "c1", "b2", "a2")


class Upgrade(MixedCluster):
    """The last release and this build lead and follow each other."""

    def replicate_from(self, name: str) -> None:
        """Lets this node lead until all others have taken new entries from it, within one term."""

        def has_led() -> bool:
            self.cluster.transfer(name)
            before = self.cluster[name].group()
            self.writers.wait_for_more(100)
            for node in self.cluster:
                self.wait_until_caught_up(node)
            after = self.cluster[name].group()
            return bool(before and after and after.role == "leader" and after.term == before.term)

        wait_for(f"{name} leads for a whole round", has_led)
        # A new node keeps a stream's order under a leader of either version.
        for node in self.cluster:
            if self.programs[node.name] == TERCET:
                self.writers.stream(node.client)

    def fall_far_behind(self, name: str) -> None:
        """The node misses more than a segment, and comes back to a leader that has to find out where its log ends."""
        node = self.cluster[name]
        stop(node)
        for _ in range(40):
            self.writers.append(lambda: self.cluster.leader().client, 32, bytes(16 << 10))
        self.writers.wait_for_more(1000)
        term = wait_for("the leader's status", lambda: self.cluster.leader().group()).term
        self.cluster.transfer("b1" if self.cluster.leader().name != "b1" else "b2")
        wait_for("a later term", lambda: (group := self.cluster.leader().group()) and group.term > term)
        self.start(node)
        self.wait_until_caught_up(node)

    def diverge(self, name: str) -> None:
        """The node comes back with flushed entries that no other node has, where the others have entries of a later term.

        The keys of those entries are never repeated, so `verify` finds them if they survive.
        """
        node = self.cluster[name]
        attempts = itertools.count()
        wait_for(f"{name} is left with a tail of its own", lambda: self._leave_tail(node, next(attempts)), patience=180)
        others = [other for other in self.cluster if other is not node]
        # What the paused nodes' sockets hold is lost with them.
        for each in [node, *others]:
            each.kill()
        for other in others:
            self.start(other)
        self.writers.start()
        self.writers.wait_for_more(300)
        self.start(node)
        for each in self.cluster:
            self.wait_until_caught_up(each)

    def _leave_tail(self, node: Node, attempt: int) -> bool:
        """Pauses all others while the node leads, and lets it flush more entries. A leader takes them only until it misses its quorum."""
        self.writers.stop()
        self.cluster.transfer(node.name)
        others = [other for other in self.cluster if other is not node]
        keys = [f"orphan-{attempt}-{number}" for number in range(32)]
        requests = [node.client.entries(JOURNAL, [key]) for key in keys]
        append = node.client.stub("Ledger", "Append")
        for other in others:
            other.pause()
        for other in others:
            os.waitpid(other.pid, os.WUNTRACED)
        before = node.group()
        calls = [append.future(request, timeout=2.0) for request in requests]
        for call in calls:
            assert call.exception() is not None, "an append was acknowledged without a quorum"
        after = node.group()
        if before and after and after.flushed_index > before.last_index:
            return True
        for other in others:
            other.resume()
        # An attempt that has failed may still reach the journal, so its keys become acknowledged ones.
        receipts = eventually(lambda: self.cluster.leader().client.append(JOURNAL, keys))
        self.writers.receipts.update({receipt.key: Place(receipt.seq, receipt.chain_hash) for receipt in receipts})
        return False

    def expect_refused_raise(self) -> None:
        old = [name for name, program in self.programs.items() if program == RELEASED]
        said = cli(TERCET, self.cluster.leader(), "level", "raise", "--to", str(speaks(TERCET)), code=EXIT_REFUSED)
        assert "LEVEL_REFUSED" in said and any(f"{name} speaks level {speaks(RELEASED)}" in said for name in old), said
        self.expect_level(speaks(RELEASED))

    def raise_level(self) -> None:
        assert "open questions" in cli(TERCET, self.cluster["b2"], "level", "raise", code=EXIT_REFUSED)
        running = [node for node in self.cluster if node.is_running()]
        assert all(node.levels().level == speaks(RELEASED) for node in running)
        decide_all(self.cluster["b2"])
        said = cli(TERCET, self.cluster["b2"], "level", "raise", "--json")
        cli(TERCET, self.cluster["b2"], "journal", "check", JOURNAL)
        assert json.loads(said)["level"] == speaks(TERCET), said
        wait_for("every node knows the level", lambda: all(node.levels().level == speaks(TERCET) for node in running))
        self.writers.wait_for_more(100)

    def raise_without(self, name: str) -> None:
        """This follower misses the raise, and learns of it from the others."""
        late = self.cluster[name]
        late.kill()
        self.raise_level()
        self.start(late)
        self.wait_until_caught_up(late)
        self.expect_level(speaks(TERCET))
        self.expect_first_receipts("a1", "a2")

    def roll(self, program: Path, alone: Callable[[str], None] = lambda _: None) -> None:
        """Replaces every node. `alone` is called for a node that is the only one of its version: the first, and later the last."""
        for done, name in enumerate(ORDER, 1):
            self.replace(name, program)
            if RELEASED in self.programs.values():
                self.expect_refused_raise()
            if done < len(ORDER):
                self.replicate_from(ORDER[0])
                self.replicate_from(ORDER[-1])
            if done in (1, len(ORDER) - 1):
                alone(ORDER[0] if done == 1 else ORDER[-1])

    def verify(self) -> None:
        """Compares every replica with the receipts, and lets each version that can recompute the chains."""
        self.compare_with_receipts()
        # The release does not know the bytes of a conversion.
        is_raised = self.cluster["c1"].levels().level > speaks(RELEASED)
        for program in (TERCET,) if is_raised else (RELEASED, TERCET):
            verdicts = json_lines(cli(program, self.cluster["c1"], "verify", "--journal", JOURNAL, "--json"))
            assert {verdict["node"]: verdict["result"] for verdict in verdicts} == dict.fromkeys(ORDER, "ok"), verdicts
        self.writers.start()


def payment(key: str, kind: str, amount: int) -> str:
    expiry = {"expiresOn": "2026-01-06"} if kind == "HOLD" else {}
    return json.dumps({"key": key, "kind": kind, "businessDate": "2026-01-05", "postings": postings("PAYER", "PAYEE", str(amount)), **expiry}) + "\n"


def use_released_cli(cluster: Cluster, journal: str, level: int) -> None:
    """A clearing day and an operator's commands, by the released `tercet` through a follower."""
    node = cluster["b2"]

    def old(*arguments: str, code: int = 0) -> str:
        return cli(RELEASED, node, *arguments, code=code)

    def on_journal(*arguments: str, code: int = 0) -> str:
        return old(*arguments, "--journal", journal, code=code)

    old("journal", "create", journal, "--currency", "CNY", "--business-date", "2026-01-05", "--production")
    for name in ("PAYER", "PAYEE"):
        on_journal("account", "declare", name, "--role", "position", "--participant", name)
    on_journal("account", "limit", "PAYER", "--currency", "CNY", "--floor=-100.00")
    file = cluster.dir / f"{journal}.ndjson"
    file.write_text(payment("p1", "PAYMENT", 1000) + payment("p2", "PAYMENT", 250) + payment("h1", "HOLD", 500))
    for _ in range(2):
        on_journal("append", "--file", str(file))
    file.write_text(payment("beyond", "PAYMENT", 20_000))
    assert "LIMIT" in on_journal("append", "--file", str(file), code=EXIT_REFUSED)
    assert "h1" in on_journal("hold", "list")
    on_journal("hold", "post", "h1")
    on_journal("reverse", "--key", "p2")
    on_journal("session", "close", "1")
    assert "15.00" in on_journal("positions", "--session", "1")
    on_journal("day", "cut", "--closing", "2026-01-05", "--next", "2026-01-06")

    keys = [line["entry"]["key"] for line in json_lines(on_journal("read"))]
    assert [key for key in keys if key in ("p1", "p2", "h1", "beyond")] == ["p1", "p2", "h1"], keys
    assert "15.00" in on_journal("balance", "PAYEE")
    assert "PAYER" in on_journal("account", "list")
    assert "2026-01-05" in on_journal("session", "list")
    assert "2026-01-06" in old("journal", "show", journal)
    assert journal in [line["name"] for line in json_lines(old("journal", "list", "--json"))]
    verdicts = cli(RELEASED if level == speaks(RELEASED) else TERCET, node, "verify", "--journal", journal, "--json")
    assert [line["result"] for line in json_lines(verdicts)] == ["ok"] * len(ORDER)

    assert len(json.loads(old("status", "--json"))["nodes"]) == len(ORDER)
    members = old("member", "list")
    assert all(name in members for name in ORDER), members
    levels = json.loads(old("level", "show", "--json"))
    assert levels["level"] == level and {other["speaks"] for other in levels["nodes"]} == {speaks(TERCET)}, levels
    budget = json.loads(old("policy", "show", "--json"))["in_force"]["budget_seconds"] + 1
    old("policy", "set", "--geo", "adaptive", "--budget-seconds", str(budget))
    wait_for("the policy is in force", lambda: json.loads(old("policy", "show", "--json"))["in_force"]["budget_seconds"] == budget)
    old("transfer", "--to", "a2" if cluster.leader().name == "a1" else "a1")


def close_a_date(cluster: Cluster) -> None:
    """The released version ends three holds, rolls a payment, books in the late session, and freezes the date."""
    node, file = cluster["b2"], cluster.dir / "closed.ndjson"

    def old(*arguments: str) -> str:
        return cli(RELEASED, node, *arguments, "--journal", CLOSED)

    def append(*lines: str) -> list[Any]:
        file.write_text("".join(lines))
        return json_lines(old("append", "--file", str(file), "--json"))

    cli(RELEASED, node, "journal", "create", CLOSED, "--currency", "CNY", "--business-date", DAY, "--sessions", "--roll-late")
    for name, role in (("PAYER", "position"), ("PAYEE", "position"), ("HOUSE", "settlement")):
        old("account", "declare", name, "--role", role, "--participant", name)
    holds = append(*(payment(key, "HOLD", 500) for key in ("posted", "voided", "expired")))
    # Under keys of a program's own, which `hold post` and `hold void` cannot guess.
    ends = [json.loads(payment("end-1", "POST", 500)), {"key": "end-2", "kind": "VOID", "businessDate": DAY}]
    for end, hold in zip(ends, holds, strict=False):
        append(json.dumps({**end, "link": {"relation": end["kind"] + "S", "key": hold["key"], "contentHash": hold["contentHash"]}}))
    old("day", "cut", "--closing", DAY, "--next", "2026-01-06")
    receipts = append(payment("rolled", "PAYMENT", 30), payment("late", "ADJUSTMENT", 7))
    assert [receipt["accountingDate"] for receipt in receipts] == ["2026-01-06", DAY], receipts
    old("day", "cut", "--closing", "2026-01-06", "--next", "2026-01-07")


def expect_fates(node: Node) -> None:
    """The holds of `close_a_date`."""
    for key, verb, other, end in (("posted", "post", "void", "end-1"), ("voided", "void", "post", "end-2")):
        receipt = json.loads(cli(TERCET, node, "hold", verb, key, "--journal", CLOSED, "--json"))
        assert (receipt["key"], receipt["replayed"]) == (end, True), receipt
        assert f"it was {key}" in cli(TERCET, node, "hold", other, key, "--journal", CLOSED, code=EXIT_REFUSED)
        assert "it has expired" in cli(TERCET, node, "hold", verb, "expired", "--journal", CLOSED, code=EXIT_REFUSED)


def seal_the_closed_date(cluster: Cluster, program: Path) -> None:
    """The date has the posted hold and the late adjustment, and not the rolled payment. Nobody has settled it."""
    anyway = ["--anyway=unsettled", "--reason", "settled elsewhere"] if program == TERCET else []
    sealed = json.loads(cli(program, cluster["b2"], "day", "seal", DAY, "--journal", CLOSED, "--wait", "60", "--json", *anyway))
    assert sorted(sealed["agreed"]) == sorted(ORDER), sealed
    for node in cluster:
        shown = json.loads(cli(program, node, "day", "show", DAY, "--journal", CLOSED, "--local", "--balances", "--json"))
        closings = {row["account"]: row["closing"] for row in shown["balances"]}
        assert (shown["day_hash"], closings) == (sealed["day_hash"], {"PAYEE": "507", "PAYER": "-507"}), shown
    expect_fates(cluster["b2"])


def archive_everything(cluster: Cluster) -> None:
    """Returns when every node has the log up to now in its units."""
    (cut,) = json.loads(cli(TERCET, cluster["b2"], "archive", "cut", "--json"))["cuts"]

    def is_archived() -> bool:
        nodes = json.loads(cli(TERCET, cluster["b2"], "archive", "show", "--json"))["nodes"]
        return all(node["groups"] and node["groups"][0]["archived_records"] > cut["index"] for node in nodes)

    wait_for("every node has written the unit", is_archived, patience=120)


def expect_refused_directory(mixed: Upgrade, name: str) -> None:
    """The released version refuses a raised node's directory, and leaves it fit for this one."""
    node = mixed.cluster[name]
    stop(node)
    before = len(node.said())
    node.start(program=RELEASED)
    code, said = node.wait_exit(), node.said()[before:]
    assert code == EXIT_DIRECTORY and f"the cluster is at level {speaks(TERCET)}" in said, (code, said)
    mixed.start(node)
    mixed.wait_until_caught_up(node)


@contextlib.contextmanager
def loaded(dir: Path, program: Path, level: int) -> Iterator[Upgrade]:
    with Cluster(dir, start=False) as cluster:
        mixed = Upgrade(cluster, program, level)
        yield mixed
        mixed.verify()
        mixed.writers.stop()


def upgrade(dir: Path) -> int:
    with loaded(dir, RELEASED, speaks(RELEASED)) as mixed:

        def catch_up(name: str) -> None:
            mixed.fall_far_behind(name)
            mixed.diverge(name)
            mixed.verify()

        close_a_date(mixed.cluster)
        listed = finished([TERCET, "level", "raise", "--dry-run", "--json", "--endpoint", mixed.cluster["b2"].endpoint], EXIT_REFUSED)
        assert [one["journal"] for one in json.loads(listed.stdout)["unconverted"]] == [CLOSED, JOURNAL], listed.stdout
        mixed.roll(TERCET, alone=catch_up)
        # A leader of the new version does not raise an existing cluster.
        mixed.replicate_from("a1")
        mixed.expect_level(speaks(RELEASED))
        use_released_cli(mixed.cluster, "before-the-way-back", speaks(RELEASED))
        # The release must go on with the seal, day files, units and tables that this version writes.
        seal_the_closed_date(mixed.cluster, TERCET)
        archive_everything(mixed.cluster)
        mixed.roll(RELEASED)
        mixed.verify()
        seal_the_closed_date(mixed.cluster, RELEASED)

        mixed.roll(TERCET)
        use_released_cli(mixed.cluster, "before-the-raise", speaks(RELEASED))
        mixed.raise_without("c1")
        use_released_cli(mixed.cluster, "after-the-raise", speaks(TERCET))
        seal_the_closed_date(mixed.cluster, TERCET)
        for name in ORDER:
            expect_refused_directory(mixed, name)
    return len(mixed.writers.receipts)


def form_at_the_new_level(dir: Path) -> None:
    with loaded(dir, TERCET, speaks(TERCET)) as mixed:
        expect_refused_directory(mixed, "b1")


def form_at_the_old_level(dir: Path) -> None:
    """The released version opens a directory of such a cluster, and joins it with an empty one."""
    with loaded(dir, TERCET, speaks(RELEASED)) as mixed:
        cluster = mixed.cluster
        mixed.expect_level(speaks(RELEASED))
        mixed.replace("b1", RELEASED)
        joining = cluster["b2"]
        stop(joining)
        # Refused until the leader has missed the node.
        wait_for(f"{joining.name} is replaced", lambda: cluster["a1"].command("member", "replace", joining.name)[0])
        joining.dir = dir / "empty"
        mixed.programs[joining.name] = RELEASED
        mixed.start(joining)
        mixed.wait_until_caught_up(joining)
        wait_for(f"{joining.name} is promoted", lambda: cluster["a1"].command("member", "promote", joining.name)[0])
        assert joining.id in cluster.leader().group().voter_ids
        mixed.expect_refused_raise()


@pytest.mark.long
@pytest.mark.stage("upgrade")
def trial(dir: Path) -> str:
    appends = upgrade(dir / "upgraded")
    form_at_the_new_level(dir / "new")
    form_at_the_old_level(dir / "held")
    return f"from level {speaks(RELEASED)} to {speaks(TERCET)}, {appends} acknowledged entries, each once on every replica"


setup_module = needs_release
