"""One node of this build cannot stop a loaded cluster below level 5. That cluster is migrated when all its nodes start with `--migrate`.

    TERCET_RELEASED_BIN=... [TERCET_OLDER_BIN=...] python -m pytest --with-tools chaos/acceptance/upgrades/release_older_cluster.py

The old nodes run the last release with `--form-level 4`. TERCET_OLDER_BIN may name the `tercet` of an earlier release, which is then
tried as well, at its own level.

Invariants: without `--migrate` this build changes nothing in an old directory; the old nodes go on serving at their level, and their
directories stay at it; in the end every replica holds exactly the acknowledged entries.
"""

import json
import os
import tomllib
from pathlib import Path

import pytest
from kit import DAY, EXIT_DIRECTORY, EXIT_REFUSED, TERCET, Cluster, files_of, finished, run_tercet, stop, wait_for
from kit.mixed import JOURNAL, MixedCluster
from kit.settlement import pay
from kit.versions import RELEASED, needs_release, speaks

MIGRATED_LEVEL = 5
PROGRAMS = {"released": RELEASED} | ({"older": Path(older)} if (older := os.environ.get("TERCET_OLDER_BIN")) else {})
# It is in the preferred zone, so it would lead if it could.
NEW_NODE = "a1"


def with_its_directory(mixed, node):
    """This build refuses the directory, and the old program goes on with it. Then it is migrated. Returns the flags of further starts."""
    stop(node)
    files, before = files_of(node.dir), len(node.said())
    code = node.start().wait_exit()
    said = node.said()[before:]
    assert code == EXIT_DIRECTORY and "--migrate" in said and "0.5.0" in said, (code, said)
    assert files_of(node.dir) == files, "the refusal has changed the directory"
    mixed.start(node)
    mixed.wait_until_caught_up(node)
    mixed.writers.wait_for_more(50)
    stop(node)
    node.start("--migrate")
    return []


def with_an_empty_directory(mixed, node):
    """The node is replaced. Returns the flags of further starts."""
    stop(node)
    replace = [mixed.programs[node.name], "member", "replace", node.name, "--endpoint", mixed.cluster["a2"].endpoint]
    # Refused until the leader has missed the node.
    wait_for(f"{node.name} is replaced", lambda: finished(replace, None).returncode == 0)
    node.dir = node.dir.with_name("empty")
    node.start("--join")
    return ["--join"]


def expect_unharmed(mixed, old_nodes, level):
    """The new node has greeted the old ones at its start. An old node that starts greets it in turn, and so does each new leader."""
    mixed.writers.wait_for_more(200)
    mixed.replace("b1", mixed.programs["b1"])
    for name in ("b1", "a2"):
        mixed.cluster.transfer(name)
        mixed.writers.wait_for_more(200)
    for node in old_nodes:
        mixed.wait_until_caught_up(node)
        kept = tomllib.loads((node.dir / "TOPOLOGY").read_text(encoding="utf-8"))["level"]
        assert node.levels().level == level and kept <= level, f"{node.name} is at level {node.levels().level}, and its directory at {kept}"


def migrate_all(mixed, flags_of_new_node):
    cluster = mixed.cluster

    def start_all(*flags):
        stop(*cluster)
        for node in cluster:
            mixed.programs[node.name] = TERCET
            mixed.start(node, *flags, *(flags_of_new_node if node.name == NEW_NODE else []))
        for node in cluster:
            mixed.wait_until_caught_up(node)

    mixed.writers.stop()
    start_all("--migrate")
    # A node states level 5 at once, but answers this only when the ledger has been raised.
    cluster["b2"].insist("recovery", "status")
    mixed.expect_level(MIGRATED_LEVEL)
    mixed.expect_first_receipts("a2", "b1")
    start_all()
    mixed.writers.start()
    mixed.writers.wait_for_more(100)
    mixed.compare_with_receipts()
    mixed.expect_level(MIGRATED_LEVEL)
    cluster["c1"].says("verify", "--journal", JOURNAL)


@pytest.mark.long
@pytest.mark.stage("upgrade")
@pytest.mark.parametrize("program", PROGRAMS.values(), ids=PROGRAMS)
@pytest.mark.parametrize("start_new_node", [with_its_directory, with_an_empty_directory])
def trial(dir, program, start_new_node):
    level = min(speaks(program), MIGRATED_LEVEL - 1)
    with Cluster(dir, start=False) as cluster:
        node = cluster[NEW_NODE]
        old_nodes = [other for other in cluster if other is not node]
        mixed = MixedCluster(cluster, program, level, through=old_nodes)
        flags = start_new_node(mixed, node)
        node.assert_starts()
        expect_unharmed(mixed, old_nodes, level)
        assert node.is_running(), node.said()[-600:]
        migrate_all(mixed, flags)
    return f"from level {level}, {len(mixed.writers.receipts)} acknowledged entries, each once on every replica"


@pytest.mark.long
@pytest.mark.stage("upgrade")
def trial_migrated_remote_node(dir):
    """The city takes none of its messages, and yet is not lost: a takeover would split the ledger. Clients learn the city's level."""
    level = MIGRATED_LEVEL - 1
    with Cluster(dir, start=False) as cluster:
        remote = cluster["c1"]
        city = [node for node in cluster if node is not remote]
        mixed = MixedCluster(cluster, RELEASED, level, through=city)
        stop(remote)
        remote.start("--migrate").assert_starts()
        wait_for("the remote node states the city's level", lambda: remote.levels().level == level)

        said = remote.refuses("takeover", "--plan")
        assert "TAKEOVER_REFUSED" in said and f"level {level}" in said and all(node.name in said for node in city), said

        endpoints = ",".join(node.endpoint for node in (remote, *city))
        entry = json.dumps(pay("A", "B", 100, key="refused", businessDate=DAY))
        said = run_tercet("append", "--journal", JOURNAL, "--file", "-", "--endpoint", endpoints, stdin=entry, code=EXIT_REFUSED).stderr
        assert "LEVEL_REFUSED" in said, said

        expect_unharmed(mixed, city, level)
        assert remote.is_running(), remote.said()[-600:]
        migrate_all(mixed, [])


setup_module = needs_release
