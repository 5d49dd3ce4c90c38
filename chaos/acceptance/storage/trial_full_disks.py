"""A full leader hands over. With all disks full, appends are refused, and everything else goes on: reads, elections, restarts.

Each node's directory is a small file system of its own, in a namespace of the trial's own; where none can be made it is skipped.
"""

from pathlib import Path

from kit import Cluster, enter_namespace, reason_of, skip, wait_for, wait_for_each
from kit.disks import fill, mount, wait_until_noticed


def trial(dir):
    cluster = Cluster(dir, start=False)
    disks = {node.name: Path(dir) / f"disk-{node.name}" for node in cluster}
    for node in cluster:
        mount(disks[node.name])
        node.dir = disks[node.name] / "data"
    with cluster:
        cluster.start()
        follower = cluster.followers()[0]
        follower.client.create_journal("j")
        follower.client.append("j", [f"k{n}" for n in range(49)])
        wait_for_each(cluster, "has its ballast", lambda node: (node.dir / "BALLAST").exists())

        full = cluster.leader()
        fill(disks[full.name])
        wait_until_noticed([full])
        wait_for("a leader with room takes appends", lambda: reason_of(lambda: follower.client.append("j", ["k49"])) is None)

        for disk in disks.values():
            fill(disk)
        wait_until_noticed(cluster)
        wait_for(
            "appends are refused for want of room",
            lambda: reason_of(lambda: cluster.leader().client.append("j", ["full"])) == "DISK_FULL",
        )

        # A change of the topology is taken, though no node can write its copy.
        changed = Path(dir) / "changed.toml"
        changed.write_text(cluster.toml("a1").replace("leader_preference = 3", "leader_preference = 9"))
        cluster.leader().says("topology", "apply", str(changed))
        for node in cluster:
            not_kept = f"{node.name} says that it cannot keep the topology"
            wait_for(not_kept, lambda node=node: any("TOPOLOGY" in warning for warning in node.status().warnings))

        # A new leader's first entry finds room on full disks, so that reads go on.
        old = cluster.leader()
        old.kill()
        rest = [node for node in cluster if node is not old]
        for node in rest:
            wait_for(f"{node.name} reads", lambda node=node: reason_of(lambda: node.client.read_appended("j")) is None)
            assert len(node.client.read_appended("j")) == 50
            assert reason_of(lambda node=node: node.client.append("j", ["full"])) == "DISK_FULL"

        # Every node starts without a byte free, one after the other, and once more.
        for node in [old, *rest] * 2:
            node.restart()
            node.assert_starts()
            wait_for(f"{node.name} reads", lambda node=node: reason_of(lambda: node.client.read_appended("j")) is None)
        assert reason_of(lambda: cluster.leader().client.append("j", ["full"])) == "DISK_FULL"

        for disk in disks.values():
            (disk / "filling").unlink()
        for node in cluster:
            kept = f"{node.name} has kept the topology"
            wait_for(kept, lambda node=node: not any("TOPOLOGY" in warning for warning in node.status().warnings))
        wait_for("appends are taken again", lambda: reason_of(lambda: cluster.leader().client.append("j", ["room"])) is None)
        for node in cluster:
            keys = [entry.entry.key for entry in node.client.read_appended("j")]
            assert keys == [f"k{n}" for n in range(50)] + ["room"], keys


def setup_module():
    if not enter_namespace():
        skip("no namespace for small file systems here")
