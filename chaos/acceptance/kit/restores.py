"""Clusters with names of their own, and restores of one from the backup of another."""

import shutil
from pathlib import Path
from typing import Any

from kit import NEAR_RTT_MS, Cluster, Line, Node, run_tercet


def tercet(*arguments: Any, code: int = 0) -> str:
    done = run_tercet(*arguments, code=code, timeout=120)
    return done.stdout if code == 0 else done.stderr


def ask(node: Node, *verb: Any, code: int = 0) -> str:
    return tercet(*verb, "--endpoint", node.endpoint, code=code)


class Named(Cluster):
    """A cluster with a name and nodes of its own. What voters send to a learner goes through a line."""

    def __init__(self, dir: Path, name: str, voters: list[tuple[str, int, str]], learners: tuple[tuple[str, int, str], ...] = ()) -> None:
        self.voters = []
        super().__init__(dir / name, groups=2, rtt_ms=NEAR_RTT_MS, start=False, tls=False, name=name)
        self.nodes = {one[0]: Node(self, *one) for one in [*voters, *learners]}
        self.voters = [self[one[0]] for one in voters]
        self.line = {(voter[0], learner[0]): Line(self[learner[0]].peer) for voter in voters for learner in learners}
        self.write()

    def toml(self, seen_by: str, *_: Any) -> str:
        text = super().toml(seen_by)
        for node in self:
            if node not in self.voters:
                text = text.replace(f'{node.metrics}"\nrole = "voter"', f'{node.metrics}"\nrole = "learner"')
        return text

    def write(self) -> None:
        for node in self:
            node.topology.write_text(self.toml(node.name))

    def run_voters(self, *arguments: str) -> None:
        for node in self.voters:
            if not node.is_running():
                node.start(*arguments)
        self.whole([node.name for node in self.voters])


class Backups:
    """One key, and a store for each cluster."""

    def __init__(self, dir: Path) -> None:
        self.dir, self.key = dir, ["--key-file", dir / "key"]
        dir.mkdir(parents=True, exist_ok=True)
        tercet("keys", "new", dir / "key")

    def take(self, cluster: Named, node: Node, *more: Any) -> None:
        ask(node, "backup", "run", "--once", "--to", self.dir / cluster.name, *self.key, *more)

    def plan(self, source: Named, target: Named, name: str, *more: Any) -> Path:
        plan, topology = self.dir / f"{name}.plan", target.voters[0].topology
        tercet("restore", "plan", "--from", self.dir / source.name, "--topology", topology, "--out", plan, *self.key, *more)
        return plan

    def restore(self, plan: Path, *nodes: Node, more: tuple[Any, ...] = ()) -> None:
        for node in nodes:
            shutil.rmtree(node.dir, ignore_errors=True)
            tercet("restore", "run", plan, "--node", node.name, "--data-dir", node.dir, *self.key, *more)
