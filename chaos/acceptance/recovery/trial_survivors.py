"""Whatever is left can go on, and is told the truth: each line of the runbook's table "What is left, and what to run"."""

import json
import re
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

from kit import CITY, GEO, NEAR_RTT_MS, REMOTE_LINES, Cluster, Node, cases, eventually, json_lines, named_stories, run_tercet, wait_for
from kit.approvals import REASON, TABLE, People
from kit.runbooks import assert_shown
from kit.survivors import append, begin, fenced, holds, start, take_over


def keys_at(node: Node) -> list[str]:
    return [record.entry.key for record in eventually(lambda: node.client.read_appended("j"))]


def certificate(node: Node) -> dict[str, Any]:
    file = node.cluster.dir / "position.json"
    file.write_text(node.says("certificate", "show", "--json"))
    assert "as certified" in node.says("certificate", "verify", str(file))
    return dict(json.loads(file.read_text()))


def geo_is_proven(node: Node) -> bool:
    return any(one["certainty"] == "proven" and "geo" in one["what"] for one in certificate(node)["statements"])


def rejoin(cluster: Cluster, at: Node, *names: str) -> None:
    for node in (cluster[name] for name in names):
        if node.is_running():
            node.kill()
        at.says("rejoin", "--data-dir", str(node.dir))


def fail_back(cluster: Cluster, at: Node, *names: str) -> None:
    """The lost nodes return, are fenced, rejoin and vote. Afterwards no warning is left."""
    start(cluster, *(name for name in names if not cluster[name].is_running()))
    fenced(cluster, *names)
    rejoin(cluster, at, *names)
    for name in names:
        cluster[name].start("--join")
    at.says("failback")
    cluster.whole()
    assert not eventually(lambda: at.client.append("j", ["whole again"], durability_class=GEO))[0].attestation.degraded


def salvaged(at: Node, *dirs: Path) -> list[str]:
    """The keys that only these directories hold."""
    where = ["--certificate", at.cluster.dir / "position.json", "--endpoint", at.endpoint]
    lines = json_lines(run_tercet("salvage", *dirs, *where, timeout=60).stdout)
    return [line["entry"]["key"] for line in lines if line["salvage"]["now"] == "new"]


def one_zone(cluster: Cluster) -> None:
    """A majority needs no takeover. Two nodes of five are no majority, whichever site they are in."""
    cluster.kill("a1", "a2")
    assert "goes on by itself" in cluster["b1"].refuses("takeover", "--plan")
    cluster.kill("c1")
    plan = take_over(cluster["b1"])
    assert "b1, b2 go on together" in plan and "nothing is missing" not in plan, plan
    assert not geo_is_proven(cluster["b2"])
    append(cluster["b2"], "after")
    assert keys_at(cluster["b1"]) == ["geo", "after"]
    fail_back(cluster, cluster["b1"], "a1", "a2", "c1")


def both_sites(cluster: Cluster) -> None:
    """What only b2 holds is carried on."""
    cluster.cut_lines(True)
    append(cluster["a1"], "city")
    holds(cluster, ["b2"], ["geo", "city"])
    cluster.kill("a1", "a2", "b1", "b2")
    for (a, b), line in cluster.line.items():
        if {a, b} == {"b2", "c1"}:
            line.cut = {"to": False, "from": False}
    start(cluster, "b2")
    remote = cluster["c1"]
    wait_for("c1 reaches b2", lambda: "b2 holds more than c1" in remote.command("takeover", "--plan")[1])
    assert "that is given up" in remote.says("takeover", "--plan", "--without", "b2")
    plan = take_over(remote)
    assert "b2, c1 go on together" in plan and "class geo: nothing is missing" in plan, plan
    assert keys_at(remote) == ["geo", "city"] and geo_is_proven(remote)


def learners(cluster: Cluster) -> None:
    """The remote site is lost after the city has copied its log, and before the failback."""
    remote = cluster["c1"]
    cluster.kill(*CITY)
    take_over(remote)
    append(remote, "alone")
    start(cluster, "b2")
    fenced(cluster, "b2")
    rejoin(cluster, remote, *CITY[:3])
    start(cluster, *CITY[:3])
    holds(cluster, CITY[:3], ["geo", "alone"])
    assert "goes on by itself" in cluster["a1"].refuses("takeover", "--plan")
    cluster.kill(*CITY[:3])
    append(remote, "only on c1")
    remote.kill()
    start(cluster, *CITY[:3])
    assert "holds the later history" in cluster["b2"].refuses("takeover", "--plan")
    plan = take_over(cluster["a2"])
    assert "a1, a2, b1 go on together" in plan and "may be missing" in plan, plan
    assert keys_at(cluster["b1"]) == ["geo", "alone"] and not geo_is_proven(cluster["b1"])
    assert salvaged(cluster["a1"], remote.dir) == ["only on c1"]
    fail_back(cluster, cluster["a1"], "b2", "c1")


def fenced_nodes(cluster: Cluster) -> None:
    """The remote site is lost before the city has copied anything. One node was emptied already, and gets its old directory back."""
    remote, emptied = cluster["c1"], cluster["b2"]
    remote.kill()
    append(cluster["a1"], "city")
    cluster.kill(*CITY)
    start(cluster, "c1")
    take_over(remote)
    append(remote, "alone")
    start(cluster, *CITY)
    fenced(cluster, *CITY)
    assert re.search(r"a1 +a +fenced .* fenced", remote.says("status"))
    assert "holds the later history" in cluster["a1"].refuses("takeover", "--plan")
    rejoin(cluster, remote, "b2")
    remote.kill()
    emptied.dir.rmdir()
    emptied.dir.with_name("b2.epoch-1").rename(emptied.dir)
    start(cluster, "b2")
    plan = take_over(cluster["b1"])
    assert "a1, a2, b1, b2 go on together" in plan and "since epoch 2 began" in plan, plan
    assert keys_at(emptied) == ["geo", "city"]
    assert any("epoch 2: all of it is missing" in one["what"] for one in certificate(emptied)["statements"])
    assert salvaged(cluster["a1"], remote.dir) == ["alone"]
    fail_back(cluster, cluster["a1"], "c1")


def older_copy(cluster: Cluster) -> None:
    """c1 is put back to an earlier state, which nothing on its disk shows."""
    remote, copy = cluster["c1"], cluster.dir / "copy"
    wait_for("c1 has a proof", lambda: "class geo: nothing is missing" in remote.says("takeover", "--plan"))
    remote.kill()
    shutil.copytree(remote.dir, copy)
    start(cluster, "c1")
    append(cluster["a1"], "gone", durability_class=GEO)
    cluster.kill(*cluster.nodes)
    shutil.rmtree(remote.dir)
    copy.rename(remote.dir)
    start(cluster, "c1")
    plan = take_over(remote)
    assert "UNEXPLAINED" in plan and "last contact with a leader was at 20" in plan and "nothing is missing" not in plan, plan
    assert keys_at(remote) == ["geo"] and not geo_is_proven(remote)
    assert "UNEXPLAINED" in remote.says("certificate", "show")
    assert_shown("c1:7201 --plan", plan)
    assert_shown("certificate verify", remote.says("certificate", "verify", str(cluster.dir / "position.json")), {"journal j": "journal interbank"})


def fork(cluster: Cluster) -> None:
    """Two zones take over without knowing of each other. The later takeover prevails, and the other zone's entries can be salvaged."""
    cluster.kill("b1", "b2", "c1")
    first = take_over(cluster["a1"])
    append(cluster["a1"], "in a")
    cluster.kill("a1", "a2")
    start(cluster, "b1", "b2")
    assert take_over(cluster["b1"]).split()[1] == first.split()[1], "the same number"
    start(cluster, "a1", "a2")
    fenced(cluster, "a1", "a2")
    assert keys_at(cluster["b1"]) == ["geo"]
    cluster.kill("a1", "a2")
    certificate(cluster["b1"])
    assert salvaged(cluster["b1"], cluster["a1"].dir, cluster["a2"].dir) == ["in a"]


def approved(cluster: Cluster) -> None:
    """With an access table, fenced nodes take over like any others: when two more people have signed."""
    people = People(cluster, cluster.dir)
    table = cluster.dir / "access.toml"
    table.write_text(TABLE)
    assert people.may("a1", "sun", "access", "apply", str(table))[0]
    for name in cluster.nodes:
        wait_for(f"{name} has the table", lambda name=name: not people.may(name, "sun", "read", "--journal", "j")[0])

    def take_over_at(name: str) -> str:
        plan = wait_for("a plan", lambda: (said := people.may(name, "li.wei", "takeover", "--plan", "--json"))[0] and said[1])
        confirm = ("takeover", "--confirm", json.loads(plan)["plan_hash"])
        wait_for("it needs an approval", lambda: "APPROVAL_NEEDED" in people.may(name, "li.wei", *confirm)[1])
        file = people.asks(name, "li.wei", *confirm)
        names = {str(file): "takeover", REASON: "the city has no power"}
        assert_shown("--ask takeover", people.printed, names)
        signatures = [people.signs(file, who) for who in ("wang.fang", "zhao.min")]
        assert_shown("approval sign takeover", people.printed, names)
        return str(wait_for(f"{name} takes over", lambda: (said := people.does(name, "li.wei", file, signatures, *confirm))[0] and said[1]))

    cluster.kill(*CITY)
    assert_shown("--approved takeover", take_over_at("c1"))
    start(cluster, *CITY)
    fenced(cluster, *CITY)
    cluster.kill("c1")
    take_over_at("b1")
    assert keys_at(cluster["a2"]) == ["geo"]


STORIES: list[Callable[[Cluster], None]] = [one_zone, both_sites, learners, fenced_nodes, older_copy, fork, approved]


@cases(*(story.__name__ for story in STORIES))
def trial(dir: Path) -> str:
    stories = named_stories(*STORIES)
    for story in stories:
        lines = REMOTE_LINES if story is both_sites else []
        with Cluster(dir / story.__name__, lines=lines, rtt_ms=NEAR_RTT_MS, tls=story is approved) as cluster:
            begin(cluster)
            story(cluster)
    return ", ".join(story.__name__ for story in stories)
