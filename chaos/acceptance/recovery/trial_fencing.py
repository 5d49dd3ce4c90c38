"""Whatever keeps the old city from greeting the survivor, it is fenced; and where nothing gets through, an alarm says so."""

import os
import re
import shutil
from collections.abc import Callable
from pathlib import Path

from kit import ALONE, CITY, NEAR_RTT_MS, Client, Cluster, Node, Pki, cases, free_port, metrics_page, named_stories, wait_for
from kit.survivors import append, begin, fenced, start, take_over


def alarm_is(node: Node, names: list[str]) -> None:
    wait_for(f"the alarm names {names}", lambda: (status := node.status()) and list(status.unfenced) == names)
    assert any("NOT FENCED" in warning for warning in node.status().warnings) == bool(names)


def move(node: Node, known_to: list[Node]) -> None:
    """Gives a node another peer address, in its own file and in those of some others."""
    old, node.peer = node.peer, free_port()
    for other in [node, *known_to]:
        other.topology.write_text(other.topology.read_text().replace(f':{old}"', f':{node.peer}"'))


def deny_the_city(cluster: Cluster) -> None:
    grants = 'grants = [{ who = "svc/trial", roles = ["security-admin"] }]\n'
    denied = "".join(f'[[denied]]\nwho = "node/{cluster[name].id}"\n' for name in CITY)
    table = cluster.dir / "access.toml"
    table.write_text(grants + denied + ALONE)
    cluster["c1"].says("access", "apply", str(table))


def denied(cluster: Cluster) -> None:
    """The survivor denies the old nodes and has moved: it brings them the record."""
    deny_the_city(cluster)
    move(cluster["c1"], [])
    cluster["c1"].restart().wait_status()
    start(cluster, *CITY)


def denied_and_moved(cluster: Cluster) -> None:
    """The survivor denies the old nodes, and they have moved: their greeting is answered with the record."""
    deny_the_city(cluster)
    for name in CITY:
        move(cluster[name], [cluster[other] for other in CITY])
    start(cluster, *CITY)


def new_authority(cluster: Cluster) -> None:
    """Neither side trusts the other any more."""
    remote, old = cluster["c1"], cluster.pki
    assert old
    new = old.dir / "new"
    old.certs("init", "--ca", new / "ca", "--after", old.ca)
    for name in ("node-ca.pem", "client-ca.pem"):
        first = re.search(r"-----BEGIN.*?END CERTIFICATE-----\n", (new / "ca" / name).read_text(), re.DOTALL)
        assert first
        (new / "ca" / name).write_text(first.group(0))
    old.certs("node", "--ca", new / "ca", "--topology", remote.topology, "--out", new, "c1")
    old.certs("client", "--ca", new / "ca", "--out", new / "svc-trial", "svc/trial")
    remote.kill()
    shutil.rmtree(old.dir / "c1")
    (new / "c1").rename(old.dir / "c1")
    remote.client.close()
    remote._client = Client(remote.client_port, credentials=Pki.credentials(new / "svc-trial"))
    start(cluster, "c1", *CITY)
    fenced(cluster, *CITY)
    alarm_is(remote, [])
    wait_for("no copy of the key is left", lambda: not list(remote.dir.rglob("key.pem")))


def out_of_the_file(cluster: Cluster) -> None:
    """The survivor's file has lost a2 and b2, and the others are down: nobody can call the two that run."""
    remote = cluster["c1"]
    parts = remote.topology.read_text().split("\n\n")
    remote.topology.write_text("\n\n".join(part for part in parts if not re.search(r'name = "[ab]2"', part)))
    remote.restart().wait_status()
    start(cluster, "a2", "b2")
    fenced(cluster, "a2", "b2")
    alarm_is(remote, ["a1", "b1"])
    start(cluster, "a1", "b1")


def out_of_reach(cluster: Cluster) -> None:
    """Both sides have moved. The alarm stays until one old node hears of the takeover and tells the others, or they are destroyed."""
    remote, city = cluster["c1"], [cluster[name] for name in CITY]
    for node in city:
        move(node, city)
    known = remote.peer
    move(remote, [])
    remote.restart().wait_status()
    start(cluster, *CITY[:3])
    append(cluster["a1"], "in the old epoch")
    alarm_is(remote, CITY)
    assert re.search(r'what="unfenced_nodes".*\} 4\n', metrics_page(remote))
    status = remote.says("status")
    assert "a1: NOT FENCED" in status and "led by c1" in status, status
    assert "is a member" in remote.refuses("takeover", "--destroyed", "c1")
    for _ in range(2):
        remote.says("takeover", "--destroyed", "b2")
    alarm_is(remote, CITY[:3])
    city[0].topology.write_text(city[0].topology.read_text().replace(f':{known}"', f':{remote.peer}"'))
    city[0].restart().wait_status()
    fenced(cluster, *CITY[:3])
    alarm_is(remote, ["a2", "b1"])
    remote.says("takeover", "--destroyed", "a2", "--destroyed", "b1")
    start(cluster, "b2")


STORIES: list[Callable[[Cluster], None]] = [denied, denied_and_moved, new_authority, out_of_the_file, out_of_reach]


@cases(*(story.__name__ for story in STORIES))
def trial(dir: Path) -> str:
    stories = named_stories(*STORIES)
    for story in stories:
        # A cluster with TLS leaves it behind.
        os.environ.pop("TERCET_CERTS", None)
        with Cluster(dir / story.__name__, rtt_ms=NEAR_RTT_MS, tls=not story.__name__.startswith("out_of")) as cluster:
            begin(cluster)
            cluster.kill(*CITY)
            take_over(cluster["c1"])
            alarm_is(cluster["c1"], CITY)
            story(cluster)
            fenced(cluster, *CITY)
            alarm_is(cluster["c1"], [])
    return ", ".join(story.__name__ for story in stories)
