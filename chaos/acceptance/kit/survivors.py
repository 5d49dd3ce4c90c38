"""Kills and starts nodes, and follows the runbook with those that are left."""

import re
from collections.abc import Iterable

from kit import GEO, SETUP_SEQS, Cluster, Node, eventually, wait_for, wait_for_each


def append(node: Node, *keys: str, durability_class: int = 0) -> None:
    eventually(lambda: node.client.append("j", keys, durability_class=durability_class))


def begin(cluster: Cluster) -> None:
    eventually(lambda: cluster["a1"].client.create_journal("j"))
    append(cluster["a1"], "geo", durability_class=GEO)
    holds(cluster, cluster.nodes, ["geo"])


def holds(cluster: Cluster, names: Iterable[str], keys: list[str]) -> None:
    """Waits until these nodes have applied so many entries."""
    wait_for_each((cluster[name] for name in names), f"holds {keys}", lambda node: (group := node.group()) and group.entries >= SETUP_SEQS + len(keys))


def start(cluster: Cluster, *names: str) -> None:
    cluster.revive(*names)
    for name in names:
        wait_for(f"{name} answers", cluster[name].status)


def fenced(cluster: Cluster, *names: str) -> None:
    wait_for_each((cluster[name] for name in names), "is fenced", lambda node: (status := node.status()) and status.standing == "fenced")


def take_over(node: Node) -> str:
    """Reads the plan until nothing speaks against it, and runs its last line. Returns the plan."""

    def quiet() -> str | None:
        done, said = node.command("takeover", "--plan")
        return said if done and "NOT LOST" not in said else None

    plan: str = wait_for(f"a plan at {node.name}", quiet)
    confirm = re.search(r"to take over: tercet (takeover .*)", plan)
    assert confirm, plan
    assert "has begun" in node.says(*confirm.group(1).split())
    return plan
