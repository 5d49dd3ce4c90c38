"""`health` and `status` see a dead link between followers, and spare no nodes whose loss would need that link."""

import pytest
from kit import Cluster, wait_for

LINKS = [pair for node in ("b1", "b2") for pair in ((node, "c1"), ("c1", node))]


@pytest.mark.long
def trial(dir):
    with Cluster(dir, lines=LINKS) as cluster:
        cluster.transfer("a1")
        command = cluster["a1"].command
        wait_for("zone a can be spared", lambda: command("health", "--without", "a")[0])
        cluster.cut_lines(True)
        wait_for("health warns of the link", lambda: "dead_link" in command("health", "--output", "json")[1])
        wait_for("zone a is needed", lambda: "do not reach each other" in command("health", "--without", "a")[1])
        assert not command("health", "--without", "a")[0]
        assert command("health", "--without", "b1")[0]
        assert "does not reach" in command("status")[1]

        # Restarted nodes know nothing of their links yet.
        for name in ("b1", "b2", "c1"):
            cluster[name].restart()

        def is_dead_again():
            is_spared, said = command("health", "--without", "a")
            assert not is_spared, said
            return "do not reach each other" in said

        wait_for("the restarted nodes find the link dead", is_dead_again)

        cluster.cut_lines(False)
        cluster.transfer("a1")
        wait_for("zone a can be spared again", lambda: command("health", "--without", "a")[0])
        cluster.shape_lines(largest=1400)
        wait_for("a link for small packets only is not counted on", lambda: "do not reach each other" in command("health", "--without", "a")[1])
