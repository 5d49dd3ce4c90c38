"""Two halves of a cluster acknowledge different entries under one node's name; healed, it is said loudly and one history is left.

Was: b1's directory was copied and ran twice, one half of the cluster knowing the one address, the other half the other, while the halves
did not see each other. Both acknowledged, and after healing all was "up" with lag 0.
"""

import shutil

import pytest
from kit import EXIT_STOPPED, Cluster, Line, Node, first_answer, set_cut, wait_for

NEAR, FAR = ["a1", "a2"], ["b2", "c1"]


def appended(nodes, key):
    """The receipt of whichever node answers first."""
    return first_answer(filter(Node.is_running, nodes), lambda client: client.append("j", [key], timeout=6.0)[0])


def split(cluster):
    """b1 runs twice, once for each half. Gives the second process and the lines between the halves."""
    b1 = cluster["b1"]
    b1.kill()
    twin = Node(cluster, "b1", 3, "b")
    twin.dir, twin.log, twin.topology = b1.dir.with_name("b1-copy"), cluster.dir / "twin.log", cluster.dir / "twin.toml"
    shutil.copytree(b1.dir, twin.dir)
    ports = {b1.peer: twin.peer, b1.client_port: twin.client_port, b1.metrics: twin.metrics}
    ports |= {cluster.line["b1", name].port: cluster[name].peer for name in FAR}
    to_near = {cluster[name].peer: Line(cluster[name].peer) for name in NEAR}
    ports |= {port: line.port for port, line in to_near.items()}
    text = cluster.toml("b1")
    for old, new in ports.items():
        text = text.replace(f'127.0.0.1:{old}"', f'127.0.0.1:{new}"')
    twin.topology.write_text(text)
    for name in FAR:
        cluster.line[name, "b1"].target = twin.peer
    between = [line for (_, to), line in cluster.line.items() if to != "b1"] + list(to_near.values())
    set_cut(between, True)
    b1.start()
    twin.start()
    return twin, between


def describe(sides):
    """What each process says: its exit code, or its warnings."""
    for node in [node for side in sides for node in side]:
        status = node.status() if node.is_running() else None
        yield f"{node.name}: {list(status.warnings) if status else node.process.poll()}"


def settled(sides):
    """The side that is left, once all of the other one have stopped or gone silent; empty: nobody is right, and all who run say so."""
    for side, other in (sides, sides[::-1]):
        if all(node.process.poll() == EXIT_STOPPED for node in other):
            return side
    running = [node for side in sides for node in side if node.is_running()]
    said = [node.status() for node in running]
    if all(status and any("no majority of the voters holds the same" in w for w in status.warnings) for status in said):
        # Both processes of b1 have stopped: two are left on either side.
        return [] if len(running) == 4 else None
    return None


@pytest.mark.long
def trial(dir):
    lines = [(a, b) for a in [*NEAR, "b1"] for b in FAR] + [(b, a) for a in [*NEAR, "b1"] for b in FAR]
    with Cluster(dir, lines=lines) as cluster:
        cluster.leader().client.create_journal("j")
        for n in range(5):
            cluster.leader().client.append("j", [f"both-{n}"])
        twin, between = split(cluster)
        cluster.extra.append(twin.process)
        near = [cluster[name] for name in [*NEAR, "b1"]]
        far = [*(cluster[name] for name in FAR), twin]
        for n in range(3):
            one = wait_for("the near half acknowledges", lambda: appended(near, f"near-{n}"))
            other = wait_for("the far half acknowledges", lambda: appended(far, f"far-{n}"))
            assert one.seq == other.seq and one.chain_hash != other.chain_hash, (one, other)
        set_cut(between, False)
        try:
            left = wait_for("one history is left, or none", lambda: settled((near, far)))
        except AssertionError as unsettled:
            raise AssertionError("; ".join(describe((near, far)))) from unsettled
        if not left:
            return "nobody has a majority, and all say so"
        stopped = [node for node in (far if left is near else near) if node.name != "b1"]
        for node in stopped:
            assert "other entries here than on a majority of the voters" in node.said(), node.said()[-600:]
            assert f"member replace {node.name}" in node.said(), node.said()[-600:]
        names = ", ".join(node.name for node in stopped)
        for node in left:
            wait_for(
                f"{node.name} names {names}",
                lambda: (s := node.status()) and any(f"other entries on {names} than on a majority" in w for w in s.warnings),
            )
        wait_for("those who are left acknowledge", lambda: appended(left, "after"))
        keys = [stored.entry.key for stored in wait_for("a reader", lambda: first_answer(left, lambda client: client.read_appended("j")))]
        side, lost = ("near", "far") if left is near else ("far", "near")
        # A request that was under way when the other half came to its end is repeated in the half that is left.
        keys = [key for key in keys if not key.startswith(lost)]
        assert keys == [*(f"both-{n}" for n in range(5)), *(f"{side}-{n}" for n in range(3)), "after"], keys
        return f"the {side} half is left"
