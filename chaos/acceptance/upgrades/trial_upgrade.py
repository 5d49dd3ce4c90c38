"""A rolling upgrade: five nodes are replaced one by one, under load, by a version that speaks one level more.

TERCET_NEXT_BIN is that version (`cargo build -p tercet-node --features next-level`); without it the trial is skipped.
"""

import os

import pytest
from kit import EXIT_DIRECTORY, TERCET, Cluster, Load, on_a_steady_disk, skip, wait_for
from kit.versions import speaks

NEXT = os.environ.get("TERCET_NEXT_BIN")
LEVEL = speaks(TERCET) if NEXT else 0
RAISED = LEVEL + 1
# What a client may hear of a node that is being replaced. Each says that nothing was done, and the next node does it.
RETRIED = {"NO_LEADER", "RECOVERING", "UNAVAILABLE"}


def replace(node, program):
    assert node.stop() == 0, node.said()[-600:]
    node.start(**({"program": program} if program else {}))
    node.cluster.whole([node.name])


def raise_level(node):
    return node.command("level", "raise", "--to", str(RAISED))


def refused_raise(node):
    done, said = raise_level(node)
    assert not done, said
    return said


@pytest.mark.long
@pytest.mark.stage("next-level")
@on_a_steady_disk
def trial(dir):
    with Cluster(dir) as cluster:
        nodes = list(cluster)
        nodes[0].client.create_journal("j")
        load = Load(cluster, "j", clients=4)
        wait_for("the first appends", lambda: load.acknowledged > 100)

        for replaced, node in enumerate(nodes):
            done, said = raise_level(nodes[-1])
            assert not done and "LEVEL_REFUSED" in said and f"{node.name} speaks level {LEVEL}" in said, said
            replace(node, NEXT)
            before = load.acknowledged
            wait_for(f"appends go on with {replaced + 1} replaced", lambda: load.acknowledged > before + 100)

        # Until the level is raised there is a way back, and then none.
        # Regression: a raise right after the node's start still found the new version in the registry, and stopped the node for good.
        assert nodes[1].stop() == 0
        starts = nodes[1].said().count("takes part")
        nodes[1].start()
        wait_for("a2 takes part", lambda: nodes[1].said().count("takes part") > starts, pause=0.002)
        wait_for("the old version is registered", lambda: f"a2 speaks level {LEVEL}" in refused_raise(nodes[0]))
        cluster.whole(["a2"])
        replace(nodes[1], NEXT)
        sleeper = nodes[3]
        assert sleeper.stop() == 0
        said = wait_for("the level is raised", lambda: (r := raise_level(nodes[2])) and r[0] and r[1])
        assert f"level {RAISED}" in said, said
        wait_for("every node knows", lambda: all(f"at level {RAISED}" in n.command("level", "show")[1] for n in nodes if n is not sleeper))
        load.stop()
        assert set(load.errors) <= RETRIED, load.errors

        # It has slept, and hears of the level from the others; a node that knows of it refuses by itself.
        sleeper.start()
        assert sleeper.wait_exit() == EXIT_DIRECTORY and f"the cluster is at level {RAISED}" in sleeper.said(), sleeper.said()[-600:]
        knows = nodes[0]
        assert knows.stop() == 0
        knows.start()
        assert knows.wait_exit() == EXIT_DIRECTORY and f"the cluster is at level {RAISED}" in knows.said(), knows.said()[-600:]
        for node in (sleeper, knows):
            node.start(program=NEXT)
        cluster.whole()
        seqs = [record.seq for record in nodes[4].client.read("j")]
        assert seqs == list(range(1, len(seqs) + 1)) and len(seqs) >= load.acknowledged
        return f"{load.acknowledged} appends, retried {load.errors or 'never'}, longest pause {load.longest_gap():.2f} s"


def setup_module():
    if not NEXT:
        skip("TERCET_NEXT_BIN names no binary")
