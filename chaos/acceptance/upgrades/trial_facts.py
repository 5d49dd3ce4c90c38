"""A cluster that has ended holds and returned payments at level 2 is raised under load, and a node is killed while it moves them into tables.

Invariants: at level 2 no node converts anything; afterwards every node tells the same of each entry as before, also the encrypted one; no hold
is posted twice, and no payment is returned beyond its amount.
"""

from functools import partial
from pathlib import Path
from typing import Any

import pytest
from kit import LOCAL, Cluster, Load, Node, Refused, eventually, on_a_steady_disk, run_tercet, wait_for
from kit.protocol import HOLD, PAYMENT, POST, POSTS, RETURNS, REVERSAL

JOURNAL, COUNT = "instant", 500
CONVERTED = "closed sessions and seals of group 0 are in tables"


def send(
    node: Node, kind: int, keys: list[str], amount: int = 100, about: Any = ()
) -> list[Any]:
    """Appends entries of one kind. `about` has the receipts of those that they post or return."""
    request = node.client.entries(JOURNAL, keys, amount=amount)
    for entry in request.entries:
        entry.kind = kind
    for entry, target in zip(request.entries, about, strict=False):
        entry.link.relation, entry.link.key, entry.link.content_hash = (
            POSTS if kind == POST else RETURNS,
            target.key,
            target.content_hash,
        )
        if kind == REVERSAL:
            entry.postings[0].side, entry.postings[1].side = 2, 1
    return list(eventually(partial(node.client.call, "Append", request)).receipts)


def named(prefix: str) -> list[str]:
    return [f"{prefix}-{number}" for number in range(COUNT)]


def is_refused_as(reason: str, *arguments: Any) -> None:
    try:
        send(*arguments)
    except (AssertionError, Refused) as refused:
        assert reason in str(refused), refused
    else:
        raise AssertionError(f"it was booked, and not refused as {reason}")


def told(node: Node, receipts: list[Any]) -> list[tuple[int, int]]:
    """By which entry this node says that each has ended, and was last returned."""
    found = [eventually(partial(node.client.ask, "GetEntry", journal=JOURNAL, seq=one.seq, consistency=LOCAL)) for one in receipts]
    return [(entry.fate.by_seq, entry.undone.by_seq) for entry in found]


@pytest.mark.long
@on_a_steady_disk
def trial(dir: Path) -> str:
    key = dir / "key"
    with Cluster(dir, start=False) as cluster:
        run_tercet("keys", "new", key, timeout=60)

        def start(node: Node) -> None:
            node.start(
                "--form-level",
                "2",
                *(["--key-file", str(key)] if node.name == "b2" else []),
            )

        def restart(stop: Any) -> Node:
            for node in cluster:
                stop(node)
            for node in cluster:
                node.wait_exit()
                start(node)
            return cluster.whole().leader()

        def until_applied(receipt: Any) -> None:
            wait_for(
                "every node has applied it",
                lambda: all(
                    (group := node.group()) and group.entries >= receipt.seq
                    for node in cluster
                ),
            )

        for node in cluster:
            start(node)
        leader = cluster.whole().leader()
        wait_for("level 2", lambda: all(node.levels().level == 2 for node in cluster))
        eventually(partial(leader.client.create_journal, JOURNAL))
        leader = restart(Node.terminate)
        holds, paid, kept = (
            send(leader, kind, named(name))
            for kind, name in [(HOLD, "hold"), (PAYMENT, "paid"), (HOLD, "open")]
        )
        posts = send(leader, POST, named("post"), about=holds)
        returns = send(leader, REVERSAL, named("part"), 30, paid)
        until_applied(returns[-1])
        leader = restart(Node.terminate)
        assert not any(CONVERTED in node.said() for node in cluster), (
            "a node has converted at level 2"
        )

        late = cluster["c1"]
        late.kill()
        load = Load(cluster, JOURNAL, clients=1, through=leader.name)
        try:
            wait_for(
                "the raise", lambda: leader.command("level", "raise", "--to", "3")[0]
            )
            before = set(late.dir.glob("tables/*/*.table"))
            start(late)
            wait_for(
                "c1 writes a table",
                lambda: bool(set(late.dir.glob("tables/*/*.table")) - before),
                pause=0.001,
            )
            late.kill()
            was_converting = CONVERTED not in late.said()
            start(late)
            for node in cluster:
                wait_for(
                    f"{node.name} has converted",
                    lambda node=node: node is late or CONVERTED in node.said(),
                )
                wait_for(
                    f"{node.name} says so",
                    lambda node=node: (
                        (group := node.group()) and not group.archive.converting
                    ),
                )
        finally:
            load.stop()

        sample = holds[::25] + paid[::25] + kept[::25]
        expected = [(post.seq, 0) for post in posts[::25]] + [
            (0, part.seq) for part in returns[::25]
        ]
        for node in cluster:
            assert told(node, sample) == expected + [(0, 0)] * len(kept[::25]), (
                node.name
            )
        leader = cluster.leader()
        posts_of_kept, returns = (
            send(leader, POST, named("later"), about=kept),
            send(leader, REVERSAL, named("more"), 30, paid),
        )
        until_applied(returns[-1])
        restart(Node.terminate)
        leader = restart(Node.kill)
        expected = [(post.seq, 0) for post in posts[::25]] + [
            (0, part.seq) for part in returns[::25]
        ]
        for node in cluster:
            assert told(node, sample) == expected + [
                (post.seq, 0) for post in posts_of_kept[::25]
            ], node.name
        is_refused_as("HOLD_RESOLVED", leader, POST, ["again"], 100, holds)
        is_refused_as("REVERSAL_EXCEEDS", leader, REVERSAL, ["too much"], 41, paid)
        send(leader, REVERSAL, ["rest"], 40, paid)
        is_refused_as("REVERSED_ALREADY", leader, REVERSAL, ["twice"], 1, paid)
        late.says("verify", "--journal", JOURNAL)
        return f"{2 * COUNT} facts converted, {load.acknowledged} appends meanwhile, c1 killed {'during' if was_converting else 'after'} that"
