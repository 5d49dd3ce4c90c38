"""A cluster under load whose nodes change their program, and the receipts that judge it."""

import itertools
import traceback
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from kit import LOCAL, TERCET, Client, Cluster, Node, Workers, eventually, finished, is_setup, json_lines, stop, wait_for
from kit.versions import speaks

JOURNAL = "load"
WRITERS = 4
PAYLOAD = b"x" * 128


class Place(NamedTuple):
    """Where a receipt says that an entry is."""

    seq: int
    chain_hash: bytes


def cli(program: Path, node: Node, *arguments: str, code: int = 0) -> str:
    """Runs a subcommand against a node and expects this exit code. Returns standard output, or for a failure standard error."""
    done = finished([program, *arguments, "--endpoint", node.endpoint], code, timeout=120)
    return done.stderr if code else done.stdout


def decide_all(node: Node, floors: str = "unlimited") -> None:
    """Answers every question of the raise. The journals keep their class."""
    for journal in json_lines(cli(TERCET, node, "journal", "list", "--json")):
        if not journal["name"].startswith("_"):
            answers = ["--accept-rules", "--floors", floors, "--class", journal["defaultClass"].lower()]
            cli(TERCET, node, "journal", "decide", journal["name"], *answers, "--reason", "the upgrade")


class Writers:
    """Threads that append through these nodes, repeat a request until it is acknowledged, and keep the receipts."""

    def __init__(self, nodes: Iterable[Node]) -> None:
        self.receipts: dict[str, Place] = {}
        self._ports = [node.client_port for node in nodes]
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
                self.append(lambda: next(turns), 1, PAYLOAD)
        except Exception:  # noqa: BLE001 (raised again in the main thread)
            self._failures.append(traceback.format_exc())
        for client in clients:
            client.close()


class MixedCluster:
    """Forms the cluster at a level, and starts the writers. They call all nodes, or those in `through`."""

    def __init__(self, cluster: Cluster, program: Path, level: int, through: Iterable[Node] | None = None) -> None:
        self.cluster = cluster
        self.programs = {node.name: program for node in cluster}
        self.writers = Writers(through or cluster)
        flags = ("--form-level", str(level)) if level < speaks(program) else ()
        cluster.start_all(*flags, program=program)
        for node in cluster:
            self.wait_until_caught_up(node)
        wait_for(f"the cluster is formed at level {level}", lambda: all(node.levels().level == level for node in cluster))
        eventually(lambda: cluster["a1"].client.create_journal(JOURNAL))
        self.writers.start()
        self.writers.wait_for_more(200)

    def start(self, node: Node, *flags: str) -> None:
        node.start(*flags, program=self.programs[node.name])

    def wait_until_caught_up(self, node: Node) -> None:
        """Waits until the node has applied what is committed now, and the leader has registered its version."""
        committed = wait_for("the leader's status", lambda: self.cluster.leader().group()).committed_index

        def has_caught_up() -> bool:
            assert node.is_running(), f"{node.name} has ended with {node.wait_exit()}: {node.said()[-600:]}"
            group = node.group()
            if not group or not group.leader_id or group.applied_index < committed:
                return False
            spoken = {other.name: other.speaks for other in self.cluster.leader().levels().nodes}
            return bool(spoken[node.name] == speaks(self.programs[node.name]))

        wait_for(f"{node.name} has caught up and is registered", has_caught_up, patience=120)

    def replace(self, name: str, program: Path) -> None:
        node = self.cluster[name]
        stop(node)
        self.programs[name] = program
        self.start(node)
        self.wait_until_caught_up(node)
        self.writers.wait_for_more(50)

    def expect_level(self, level: int) -> None:
        for node in self.cluster:
            assert node.levels().level == level, f"{node.name} is at level {node.levels().level}, not {level}"

    def expect_first_receipts(self, *names: str) -> None:
        """Each of these nodes leads in turn, and answers a retry of the writers' first keys."""
        keys = [f"k{number}" for number in range(100)]
        for name in names:
            self.cluster.transfer(name)
            again = eventually(partial(self.cluster[name].client.append, JOURNAL, keys, payload=PAYLOAD))
            assert all(receipt.replayed for receipt in again), f"{name} has taken an old key as new"
            assert [Place(receipt.seq, receipt.chain_hash) for receipt in again] == [self.writers.receipts[key] for key in keys], name

    def compare_with_receipts(self) -> None:
        """Stops the writers. Every replica must hold exactly the acknowledged entries, each at the place that its receipt names.

        Its only other entries set the journal up, or convert it.
        """
        self.writers.stop()
        expected = sorted((place, key) for key, place in self.writers.receipts.items())
        for node in self.cluster:
            self.wait_until_caught_up(node)
            found = self._read_locally(node, expected[-1][0].seq)
            wrong = next((pair for pair in itertools.zip_longest(found, expected) if pair[0] != pair[1]), None)
            assert wrong is None, f"{node.name} holds {wrong[0]}, and the receipts say {wrong[1]}"

    @staticmethod
    def _read_locally(node: Node, at_least: int) -> list[tuple[Place, str]]:
        """A replica shows an entry a moment after it has applied it."""

        def read() -> list[Any] | None:
            entries: list[Any] = eventually(lambda: node.client.read(JOURNAL, consistency=LOCAL))
            return entries if len(entries) >= at_least else None

        entries = wait_for(f"{node.name} shows {at_least} entries", read)
        return [(Place(entry.seq, entry.chain_hash), entry.entry.key) for entry in entries if not is_setup(entry.entry.key)]
