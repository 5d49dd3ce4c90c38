"""`health` and `status` see a dead link between followers, and spare no nodes whose loss would need that link."""

import pytest
from harness import Cluster, run, wait_for

LINKS = [pair for node in ("b1", "b2") for pair in ((node, "c1"), ("c1", node))]


@pytest.mark.long
def trial(dir):
    with Cluster(dir, lines=LINKS) as cluster:
        cluster.transfer("a1")
        command = cluster["a1"].command
        wait_for("zone a can be spared", lambda: command("health", "--without", "a")[0])
        for line in cluster.line.values():
            line.cut = {"to": True, "from": True}
        wait_for("health warns of the link", lambda: "dead_link" in command("health", "--output", "json")[1])
        wait_for("zone a is needed", lambda: "do not reach each other" in command("health", "--without", "a")[1])
        assert not command("health", "--without", "a")[0]
        assert command("health", "--without", "b1")[0]
        assert "does not reach" in command("status")[1]


if __name__ == "__main__":
    run(trial)
