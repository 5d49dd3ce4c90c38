"""A running node whose files are removed, renamed or replaced stops, also when it is idle, and no receipt rests on them."""

import shutil
from pathlib import Path

import pytest
from kit import EXIT_STOPPED, Cluster, Node, cases, eventually, named_stories, refusal_of, wait_for
from kit.verdicts import SAFE, becomes, health

NOTICED_WITHIN = 10


def stops(node: Node, since: int) -> None:
    assert node.wait_exit(NOTICED_WITHIN) == EXIT_STOPPED, node.said()[-600:]
    assert "while it was in use" in node.said()[since:], node.said()[-600:]


def majority(dir: Path) -> None:
    with Cluster(dir) as cluster:
        leader = cluster.leader()
        leader.client.create_journal("j")
        leader.client.append("j", ["before"])
        # The leader keeps its files, so only its followers can withhold the receipt.
        harmed = [node for node in cluster if node is not leader][:3]
        for node in harmed:
            (node.dir / "log").rename(dir / f"{node.name}-log")
        shutil.rmtree(dir / f"{harmed[0].name}-log")
        assert refusal_of(lambda: leader.client.append("j", ["after"], timeout=1.0)), "a receipt rests on files that are gone"
        for node in harmed:
            stops(node, 0)


def parts(dir: Path) -> None:
    """Each part is taken from an idle node. When it is back, the node starts again."""
    with Cluster(dir) as cluster:
        node, aside = cluster["b1"], dir / "aside"
        eventually(lambda: node.client.create_journal("j"))
        moved = ["", "log", "log/00000001.seg", "log/STORE", "index", "index/metadata", "index/slabs/*", "TOPOLOGY"]
        for part, is_replaced in [*((part, False) for part in moved), ("", True), ("log", True), ("index", True)]:
            # The probe's file shows that the node has been idle, and has looked at its parts.
            wait_for("b1 is idle", (node.dir / "log/flush-probe.tmp").exists)
            path, since = min(node.dir.glob(part)) if part else node.dir, len(node.said())
            node.pause()
            path.rename(aside)
            if is_replaced:
                shutil.copytree(aside, path)
            node.resume()
            stops(node, since)
            if not part:
                assert health(cluster)["exit_code"] != SAFE
            if is_replaced:
                shutil.rmtree(path)
            aside.rename(path)
            node.start()
            cluster.whole()
        becomes(cluster, SAFE)


@pytest.mark.patient
@cases("majority", "parts", long=["parts"])
def trial(dir):
    for story in named_stories(majority, parts):
        story(dir / story.__name__)
