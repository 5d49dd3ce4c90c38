"""A loaded cluster of a release is upgraded to this build node by node, goes back, is upgraded again, and raised.

    TERCET_RELEASED_BIN=... python chaos/acceptance release_upgrade

TERCET_RELEASED_BIN is the released `tercet`, TERCET_BIN this build; `.ci/release upgrade` builds them, and runs this for each release. The gRPC
client takes its messages from the released node, so it is an old client throughout.

Invariant: every replica holds exactly the acknowledged entries, each once, with the sequence number and chain hash of its receipt.
"""

import contextlib
import itertools
import json
import os
import traceback
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from kit import TERCET, Client, Cluster, Node, Workers, eventually, finished, json_lines, postings, stop, wait_for
from kit.protocol import EXIT_DIRECTORY, EXIT_REFUSED, LOCAL
from kit.versions import RELEASED, needs_release, speaks


class Version(NamedTuple):
    program: Path

    @property
    def speaks(self) -> int:
        return speaks(self.program)


class Place(NamedTuple):
    """Where a receipt says that an entry is."""

    seq: int
    chain_hash: bytes


OLD, NEW = Version(RELEASED), Version(TERCET)
# The level of units, tables, settlements and seals.
ARCHIVING = 2
JOURNAL = "load"
# A journal, and its date that the released version closes.
CLOSED, DAY = "closed", "2026-01-05"
# a1 changes first and a2 last. Both are in the preferred zone, so in between a node of either version can lead and stay the leader.
ORDER = ("a1", "b1", "c1", "b2", "a2")
WRITERS = 4


def cli(version: Version, node: Node, *arguments: str, code: int = 0) -> str:
    """Runs a subcommand against a node and expects this exit code. Returns standard output, or for a failure standard error."""
    done = finished([version.program, *arguments, "--endpoint", node.endpoint], code, timeout=120)
    return done.stderr if code else done.stdout


class Writers:
    """Threads that append through all nodes, repeat a request until it is acknowledged, and keep the receipts."""

    def __init__(self, cluster: Cluster) -> None:
        self.receipts: dict[str, Place] = {}
        self._ports = [node.client_port for node in cluster]
        self._numbers = itertools.count()
        self._failures: list[str] = []

    def start(self) -> None:
        self._workers = Workers(self._run, WRITERS)

    def stop(self) -> None:
        """Returns when every request that was begun is acknowledged."""
        self._workers.stop()
        assert not self._failures, self._failures[0]

    def wait_for_more(self, count: int) -> None:
        goal = len(self.receipts) + count
        wait_for(f"{count} more appends", lambda: bool(self._failures) or len(self.receipts) >= goal, patience=120)
        assert not self._failures, self._failures[0]

    def append(self, next_client: Callable[[], Client], count: int, payload: bytes) -> None:
        keys = [f"k{next(self._numbers)}" for _ in range(count)]
        receipts = eventually(lambda: next_client().append(JOURNAL, keys, payload=payload, timeout=10.0))
        self.receipts.update({key: Place(receipt.seq, receipt.chain_hash) for key, receipt in zip(keys, receipts, strict=True)})

    def stream(self, client: Client) -> None:
        """Sends a stream of appends, whose receipts must be in its order. What gets none is repeated."""
        keys = [f"k{next(self._numbers)}" for _ in range(50)]
        requests = [client.entries(JOURNAL, [key]) for key in keys]
        answers = client.stub("Ledger", "AppendStream")(iter(requests), timeout=120)
        appended = itertools.takewhile(lambda answer: answer.HasField("appended"), answers)
        receipts = [answer.appended.receipts[0] for answer in appended]
        answers.cancel()
        seqs = [receipt.seq for receipt in receipts]
        assert seqs == sorted(seqs), seqs
        if rest := keys[len(receipts) :]:
            receipts += eventually(lambda: client.append(JOURNAL, rest))
        self.receipts.update({receipt.key: Place(receipt.seq, receipt.chain_hash) for receipt in receipts})

    def _run(self, _: int, stopped: Any) -> None:
        clients = [Client(port, options=[("grpc.max_reconnect_backoff_ms", 500)]) for port in self._ports]
        turns = itertools.cycle(clients)
        try:
            while not stopped.is_set():
                self.append(lambda: next(turns), 1, b"x" * 128)
        except Exception:  # noqa: BLE001 (raised again in the main thread)
            self._failures.append(traceback.format_exc())
        for client in clients:
            client.close()


class MixedCluster:
    """A cluster under load whose nodes change their version."""

    def __init__(self, cluster: Cluster, version: Version, level: int) -> None:
        self.cluster = cluster
        self.versions = {node.name: version for node in cluster}
        self.writers = Writers(cluster)
        flags = ("--form-level", str(level)) if level < version.speaks else ()
        cluster.start_all(*flags, program=version.program)
        for node in cluster:
            self.wait_until_caught_up(node)
        wait_for(f"the cluster is formed at level {level}", lambda: all(node.levels().level == level for node in cluster))
        eventually(lambda: cluster["a1"].client.create_journal(JOURNAL))
        self.writers.start()
        self.writers.wait_for_more(200)

    def start(self, node: Node) -> None:
        node.start(program=self.versions[node.name].program)

    def wait_until_caught_up(self, node: Node) -> None:
        """Waits until the node has applied what is committed now, and the leader has registered its version."""
        committed = wait_for("the leader's status", lambda: self.cluster.leader().group()).committed_index

        def has_caught_up() -> bool:
            assert node.is_running(), f"{node.name} has ended with {node.wait_exit()}: {node.said()[-600:]}"
            group = node.group()
            if not group or not group.leader_id or group.applied_index < committed:
                return False
            spoken = {other.name: other.speaks for other in self.cluster.leader().levels().nodes}
            return bool(spoken[node.name] == self.versions[node.name].speaks)

        wait_for(f"{node.name} has caught up and is registered", has_caught_up, patience=120)

    def replace(self, name: str, version: Version) -> None:
        node = self.cluster[name]
        stop(node)
        self.versions[name] = version
        self.start(node)
        self.wait_until_caught_up(node)
        self.writers.wait_for_more(50)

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
            if self.versions[node.name] == NEW:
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

    def expect_level(self, level: int) -> None:
        for node in self.cluster:
            assert node.levels().level == level, f"{node.name} is at level {node.levels().level}, not {level}"

    def expect_refused_raise(self) -> None:
        old = [name for name, version in self.versions.items() if version == OLD]
        said = cli(NEW, self.cluster.leader(), "level", "raise", "--to", str(NEW.speaks), code=EXIT_REFUSED)
        assert "LEVEL_REFUSED" in said and any(f"{name} speaks level {OLD.speaks}" in said for name in old), said
        self.expect_level(OLD.speaks)

    def raise_level(self) -> None:
        said = cli(NEW, self.cluster["b2"], "level", "raise", "--json")
        assert json.loads(said)["level"] == NEW.speaks, said
        running = [node for node in self.cluster if node.is_running()]
        wait_for("every node knows the level", lambda: all(node.levels().level == NEW.speaks for node in running))
        self.writers.wait_for_more(100)

    @staticmethod
    def has_converted(node: Node) -> bool:
        """The released version's messages do not tell, so this version's CLI asks."""
        said = finished([NEW.program, "status", "--json", "--endpoint", node.endpoint], None, timeout=120).stdout
        statuses = [other.get("status", {}) for other in json.loads(said or "{}").get("nodes", []) if other["name"] == node.name]
        archives = [group.get("archive", {}) for status in statuses for group in status.get("groups", [])]
        return any(int(archive.get("keys", 0)) > 0 and not archive.get("converting") for archive in archives)

    def raise_and_convert(self) -> None:
        """A follower misses the raise, and from level 1 is killed at its first table. In the end every node answers old keys from tables."""
        converts = OLD.speaks < ARCHIVING
        assert not (converts and any((node.dir / "tables").exists() for node in self.cluster)), "a table was written at level 1"
        first = dict(self.writers.receipts)
        late = self.cluster["c1"]
        late.kill()
        self.raise_level()
        self.start(late)
        if converts:
            wait_for(f"{late.name} writes a table", lambda: any(late.dir.glob("tables/*/*.table")), patience=120, pause=0.001)
            late.kill()
            self.start(late)
        for node in self.cluster:
            self.wait_until_caught_up(node)
            wait_for(f"{node.name} has converted", partial(self.has_converted, node), patience=120)
        self.expect_level(NEW.speaks)
        # Lone appends of the writers, which have this payload.
        keys = [f"k{number}" for number in range(100)]
        for name in ("a1", "a2"):
            self.cluster.transfer(name)
            again = eventually(partial(self.cluster[name].client.append, JOURNAL, keys, payload=b"x" * 128))
            assert all(receipt.replayed for receipt in again), f"{name} has taken an old key as new"
            assert [Place(receipt.seq, receipt.chain_hash) for receipt in again] == [first[key] for key in keys], name

    def roll(self, version: Version, alone: Callable[[str], None] = lambda _: None) -> None:
        """Replaces every node. `alone` is called for a node that is the only one of its version: the first, and later the last."""
        for done, name in enumerate(ORDER, 1):
            self.replace(name, version)
            if OLD in self.versions.values():
                self.expect_refused_raise()
            if done < len(ORDER):
                self.replicate_from(ORDER[0])
                self.replicate_from(ORDER[-1])
            if done in (1, len(ORDER) - 1):
                alone(ORDER[0] if done == 1 else ORDER[-1])

    def verify(self) -> None:
        """Compares every replica with the receipts, and lets both versions recompute the chains."""
        self.writers.stop()
        expected = sorted((place, key) for key, place in self.writers.receipts.items())
        assert [place.seq for place, _ in expected] == list(range(1, len(expected) + 1)), "the receipts have a gap, or share a number"
        for node in self.cluster:
            self.wait_until_caught_up(node)
            found = self._read_locally(node, len(expected))
            wrong = next((pair for pair in itertools.zip_longest(found, expected) if pair[0] != pair[1]), None)
            assert wrong is None, f"{node.name} holds {wrong[0]}, and the receipts say {wrong[1]}"
        for version in (OLD, NEW):
            verdicts = json_lines(cli(version, self.cluster["c1"], "verify", "--journal", JOURNAL, "--json"))
            assert {verdict["node"]: verdict["result"] for verdict in verdicts} == dict.fromkeys(ORDER, "ok"), verdicts
        self.writers.start()

    @staticmethod
    def _read_locally(node: Node, at_least: int) -> list[tuple[Place, str]]:
        """A replica shows an entry a moment after it has applied it."""

        def read() -> list[Any] | None:
            entries: list[Any] = eventually(lambda: node.client.read(JOURNAL, consistency=LOCAL))
            return entries if len(entries) >= at_least else None

        entries = wait_for(f"{node.name} shows {at_least} entries", read)
        return [(Place(entry.seq, entry.chain_hash), entry.entry.key) for entry in entries]


def payment(key: str, kind: str, amount: int) -> str:
    expiry = {"expiresOn": "2026-01-06"} if kind == "HOLD" else {}
    return json.dumps({"key": key, "kind": kind, "businessDate": "2026-01-05", "postings": postings("PAYER", "PAYEE", str(amount)), **expiry}) + "\n"


def use_released_cli(cluster: Cluster, journal: str, level: int) -> None:
    """A clearing day and an operator's commands, by the released `tercet` through a follower."""
    node = cluster["b2"]

    def old(*arguments: str, code: int = 0) -> str:
        return cli(OLD, node, *arguments, code=code)

    def on_journal(*arguments: str, code: int = 0) -> str:
        return old(*arguments, "--journal", journal, code=code)

    old("journal", "create", journal, "--currency", "CNY", "--business-date", "2026-01-05", "--declared-accounts", "--sessions")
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
    assert [line["result"] for line in json_lines(on_journal("verify", "--json"))] == ["ok"] * len(ORDER)

    assert len(json.loads(old("status", "--json"))["nodes"]) == len(ORDER)
    members = old("member", "list")
    assert all(name in members for name in ORDER), members
    levels = json.loads(old("level", "show", "--json"))
    assert levels["level"] == level and {other["speaks"] for other in levels["nodes"]} == {NEW.speaks}, levels
    budget = json.loads(old("policy", "show", "--json"))["in_force"]["budget_seconds"] + 1
    old("policy", "set", "--geo", "adaptive", "--budget-seconds", str(budget))
    wait_for("the policy is in force", lambda: json.loads(old("policy", "show", "--json"))["in_force"]["budget_seconds"] == budget)
    old("transfer", "--to", "a2" if cluster.leader().name == "a1" else "a1")


def close_a_date(cluster: Cluster) -> None:
    """The released version ends three holds, rolls a payment, books in the late session, and freezes the date."""
    node, file = cluster["b2"], cluster.dir / "closed.ndjson"

    def old(*arguments: str) -> str:
        return cli(OLD, node, *arguments, "--journal", CLOSED)

    def append(*lines: str) -> list[Any]:
        file.write_text("".join(lines))
        return json_lines(old("append", "--file", str(file), "--json"))

    cli(OLD, node, "journal", "create", CLOSED, "--currency", "CNY", "--business-date", DAY, "--sessions", "--roll-late")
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
        receipt = json.loads(cli(NEW, node, "hold", verb, key, "--journal", CLOSED, "--json"))
        assert (receipt["key"], receipt["replayed"]) == (end, True), receipt
        assert f"it was {key}" in cli(NEW, node, "hold", other, key, "--journal", CLOSED, code=EXIT_REFUSED)
        assert "it has expired" in cli(NEW, node, "hold", verb, "expired", "--journal", CLOSED, code=EXIT_REFUSED)


def expect_refused_settlement(cluster: Cluster) -> None:
    """At level 1, the new kinds and reads name the way on, and leave no trace."""
    node, file = cluster["b2"], cluster.dir / "seal.ndjson"
    seal = {"date": DAY, "dayHash": "B" * 42 + "A=", "previousDayHash": "A" * 43 + "="}
    file.write_text(json.dumps({"key": "seal", "kind": "DAY_SEAL", "businessDate": DAY, "daySeal": seal}))
    before = cli(NEW, node, "read", "--journal", CLOSED)
    kinds = [["settle", "prepare", "1"], ["journal", "amend", "--add-currency", "USD"], ["append", "--file", str(file)], ["day", "seal", DAY]]
    for arguments in [*kinds, ["day", "show", DAY], ["statement", "PAYER"], ["find", "late"], ["prove", "late"]]:
        said = cli(NEW, node, *arguments, "--journal", CLOSED, code=EXIT_REFUSED)
        assert "tercet level raise" in said, (arguments, said)
    expect_fates(node)
    assert "5.37" in cli(NEW, node, "balance", "--journal", CLOSED)
    assert cli(NEW, node, "read", "--journal", CLOSED) == before
    assert not any((each.dir / "days").exists() for each in cluster)


def seal_the_closed_date(cluster: Cluster, version: Version) -> None:
    """The date has the posted hold and the late adjustment, and not the rolled payment."""
    sealed = json.loads(cli(version, cluster["b2"], "day", "seal", DAY, "--journal", CLOSED, "--wait", "60", "--json"))
    assert sorted(sealed["agreed"]) == sorted(ORDER), sealed
    for node in cluster:
        shown = json.loads(cli(version, node, "day", "show", DAY, "--journal", CLOSED, "--local", "--balances", "--json"))
        closings = {row["account"]: row["closing"] for row in shown["balances"]}
        assert (shown["day_hash"], closings) == (sealed["day_hash"], {"PAYEE": "507", "PAYER": "-507"}), shown
    expect_fates(cluster["b2"])


def archive_everything(cluster: Cluster) -> None:
    """Returns when every node has the log up to now in its units."""
    (cut,) = json.loads(cli(NEW, cluster["b2"], "archive", "cut", "--json"))["cuts"]

    def is_archived() -> bool:
        nodes = json.loads(cli(NEW, cluster["b2"], "archive", "show", "--json"))["nodes"]
        return all(node["groups"] and node["groups"][0]["archived_records"] > cut["index"] for node in nodes)

    wait_for("every node has written the unit", is_archived, patience=120)


def expect_refused_directory(mixed: MixedCluster, name: str) -> None:
    """The released version refuses a raised node's directory, and leaves it fit for this one."""
    node = mixed.cluster[name]
    stop(node)
    before = len(node.said())
    node.start(program=OLD.program)
    code, said = node.wait_exit(), node.said()[before:]
    assert code == EXIT_DIRECTORY and f"the cluster is at level {NEW.speaks}" in said, (code, said)
    mixed.start(node)
    mixed.wait_until_caught_up(node)


@contextlib.contextmanager
def loaded(dir: Path, version: Version, level: int) -> Iterator[MixedCluster]:
    with Cluster(dir, start=False) as cluster:
        mixed = MixedCluster(cluster, version, level)
        yield mixed
        mixed.verify()
        mixed.writers.stop()


def upgrade(dir: Path) -> int:
    with loaded(dir, OLD, OLD.speaks) as mixed:

        def catch_up(name: str) -> None:
            mixed.fall_far_behind(name)
            mixed.diverge(name)
            mixed.verify()

        close_a_date(mixed.cluster)
        mixed.roll(NEW, alone=catch_up)
        # A leader of the new version does not raise an existing cluster.
        mixed.replicate_from("a1")
        mixed.expect_level(OLD.speaks)
        use_released_cli(mixed.cluster, "before-the-way-back", OLD.speaks)
        if OLD.speaks < ARCHIVING:
            expect_refused_settlement(mixed.cluster)
        else:
            # The release must go on with the seal, day files, units and tables that this version writes.
            seal_the_closed_date(mixed.cluster, NEW)
            archive_everything(mixed.cluster)
        mixed.roll(OLD)
        mixed.verify()
        if OLD.speaks >= ARCHIVING:
            seal_the_closed_date(mixed.cluster, OLD)

        mixed.roll(NEW)
        use_released_cli(mixed.cluster, "before-the-raise", OLD.speaks)
        mixed.raise_and_convert()
        use_released_cli(mixed.cluster, "after-the-raise", NEW.speaks)
        seal_the_closed_date(mixed.cluster, NEW)
        for name in ORDER:
            expect_refused_directory(mixed, name)
    return len(mixed.writers.receipts)


def form_at_the_new_level(dir: Path) -> None:
    with loaded(dir, NEW, NEW.speaks) as mixed:
        expect_refused_directory(mixed, "b1")


def form_at_the_old_level(dir: Path) -> None:
    """The released version opens a directory of such a cluster, and joins it with an empty one."""
    with loaded(dir, NEW, OLD.speaks) as mixed:
        cluster = mixed.cluster
        mixed.expect_level(OLD.speaks)
        mixed.replace("b1", OLD)
        joining = cluster["b2"]
        stop(joining)
        # Refused until the leader has missed the node.
        wait_for(f"{joining.name} is replaced", lambda: cluster["a1"].command("member", "replace", joining.name)[0])
        joining.dir = dir / "empty"
        mixed.versions[joining.name] = OLD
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
    return f"from level {OLD.speaks} to {NEW.speaks}, {appends} acknowledged entries, each once on every replica"


setup_module = needs_release
