"""The clusters that releases have recorded in node/tests/fixtures, and what those releases have answered."""

import json
import tomllib
from pathlib import Path

from kit import ROOT, Cluster, Node, finished, json_lines, run_tercet

FIXTURES = ROOT / "node/tests/fixtures"


def has_values(answer: object, recorded: object) -> bool:
    """Whether an answer has all that was recorded. It may have further fields."""
    if isinstance(answer, dict) and isinstance(recorded, dict):
        return all(name in answer and has_values(answer[name], value) for name, value in recorded.items())
    if isinstance(answer, list) and isinstance(recorded, list):
        return len(answer) == len(recorded) and all(map(has_values, answer, recorded))
    return answer == recorded


class Recorded(Cluster):
    """The nodes of a recorded archive, on ports of this trial. Not started."""

    def __init__(self, dir: Path, archive: str) -> None:
        super().__init__(dir, start=False, tls=False)
        finished(["tar", "-xf", FIXTURES / f"{archive}.tar.zst", "-C", dir])
        self.transcript = json_lines((FIXTURES / f"{archive}.jsonl").read_text())
        text = (dir / "topology.template").read_text()
        self.nodes = {one["name"]: Node(self, one["name"], one["id"], one["zone"]) for one in tomllib.loads(text)["nodes"]}
        for port in (port for node in self for port in (node.peer, node.client_port, node.metrics)):
            text = text.replace("@address@", f"127.0.0.1:{port}", 1)
        for node in self:
            node.topology.write_text(text)

    def serve(self, *flags: str) -> Node:
        """Unlike `whole`, it accepts the warnings that the recorded state has."""
        self.start_all(*flags)
        for node in self:
            node.assert_starts()
        leader: Node = self.leader()
        return leader

    def expect_recorded(self, node: Node, *lines: str) -> None:
        """Makes a node the leader, so that its own index answers. Each command must answer as it did the first time in the transcript."""
        self.transfer(node.name)
        for line in lines:
            step = next(step for step in self.transcript if step.get("line") == line)
            done = run_tercet(*line.split(), "--endpoint", node.endpoint, code=step.get("exit", 0), cwd=self.dir)
            assert step.get("says", "") in done.stderr, (line, done.stderr)
            if "values" in step:
                recorded = json.loads((self.dir / step["values"]).read_text())
                assert has_values(json_lines(done.stdout), recorded), (line, done.stdout, recorded)
        assert self.leader() is node, f"{node.name} has not given these answers itself"
