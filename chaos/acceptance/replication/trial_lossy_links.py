"""Links that lose 30 % of their packets are named by `health`, and move leadership only if they are the leader's alone.

The trial has a network namespace of its own. Its long election time-outs hide the delays, as a bulk load does.
"""

import contextlib
import shutil
import subprocess
from collections.abc import Iterable, Iterator

import pytest
from kit import Cluster, enter_namespace, skip, wait_for
from kit.verdicts import SAFE, becomes, health

NAMES = ["a1", "a2", "b1", "b2", "c1"]
# What these two dial has ports of its own, so that their packets can be told from the others'.
LINES = [(name, other) for name in ("a1", "b2") for other in NAMES if other != name]


@contextlib.contextmanager
def losing(cluster: Cluster, names: Iterable[str]) -> Iterator[None]:
    ports = [cluster[name].peer for name in names] + [line.port for (name, _), line in cluster.line.items() if name in names]
    rules = "".join(f"tcp {end} {{ {', '.join(map(str, ports))} }} numgen random mod 100 < 30 drop\n" for end in ("sport", "dport"))
    table = f"table ip loss {{\nchain in {{\ntype filter hook input priority 0\n{rules}}}\n}}\n"
    subprocess.run(["nft", "-f", "-"], input=table, text=True, check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", "delete", "table", "ip", "loss"], check=True)


def lossy(cluster: Cluster) -> set[str]:
    answer = health(cluster)
    names = {warning["node"] for warning in answer["warnings"] if warning["kind"] == "lossy_link"}
    assert not names or answer["exit_code"] != SAFE, answer
    return names


def moves(cluster: Cluster) -> int:
    return sum(node.said().count("this node is slow") for node in cluster)


@pytest.mark.long
@pytest.mark.patient
def trial(dir):
    with Cluster(dir, lines=LINES, tls=True, timing="election_max_ms = 3000") as cluster:
        cluster.transfer("a1")
        for names in (["b2"], NAMES):
            with losing(cluster, names):
                wait_for(f"health names the links of {names}", lambda: lossy(cluster) >= {"a2", "b2"})
            becomes(cluster, SAFE)
            assert moves(cluster) == 0, names

        cluster.transfer("a1")
        with losing(cluster, ["a1"]):
            wait_for("a1 steps down", lambda: cluster.leader().name != "a1", patience=30)
            wait_for("health names the links of a1", lambda: "a1" in lossy(cluster))
        becomes(cluster, SAFE)


def setup_module():
    if not shutil.which("nft") or not shutil.which("ip") or not enter_namespace("-Urn"):
        skip("it needs a network namespace, ip and nft")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
