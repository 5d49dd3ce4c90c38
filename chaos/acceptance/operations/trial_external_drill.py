"""Drills with real faults: the trial kills, freezes and cuts off nodes, and a drill passes only if exactly what it names has gone and returned.

The drill is given only the endpoint of a1, which most stories lose. The yearly exercise runs with TLS and approvals.
"""

import json
import re
import signal
import sys
import time

import pytest
from kit import CITY, NODES, ROOT, TERCET, Cluster, Line, set_cut, succeeded, wait_for
from kit.approvals import TABLE, People

NAMES = [name for name, _, _ in NODES]
PAIRS = [(a, b) for a in NAMES for b in NAMES if a[0] != b[0]]
ZONE_A = ["a1", "a2"]
# The drill measures a fault only for as long as it lasts.
HOLD_SECONDS = 4


def plan(dir, *places, within="90s"):
    steps = ", ".join(f'{{ do = "external", {place}, within = "{within}" }}' for place in places)
    file = dir / "drill.toml"
    file.write_text(f'name = "trial"\nmode = "live"\ntargets = {{ rto = "20s" }}\nmax_gap = "30s"\nsteps = [{steps}]\n')
    return file


class Drill:
    """A drill that has asked for its first fault. While the cluster settles it is refused, and run again."""

    def __init__(self, cluster, file, *arguments, port=None):
        self.cluster = cluster

        def attempt():
            self.out = file.parent / f"report-{time.monotonic_ns()}"
            self.log = self.out.with_suffix(".log")
            command = [TERCET, "drill", "run", file, "--out", self.out, "--endpoint", f"127.0.0.1:{port or cluster['a1'].client_port}"]
            self.process = cluster.spawn([*command, *arguments], log=self.log)
            wait_for("a request or a refusal", lambda: "tercet: switch off" in self.log.read_text() or self.process.poll() is not None)
            assert self.process.poll() in (None, 3), self.log.read_text()
            return self.process.poll() is None

        wait_for("a drill that is not refused", attempt, pause=1)

    def says(self, words):
        def has_said():
            has_ended, said = self.process.poll() is not None, self.log.read_text()
            assert words in said or not has_ended, said
            return words in said

        wait_for(f"the drill says {words!r}", has_said)

    def ends(self, verdict):
        """The report, whose verdict matches this pattern. Whatever the verdict, the cluster has its digest."""
        code, said = self.process.wait(timeout=180), self.log.read_text()
        report = json.loads((self.out / "report.json").read_text())
        has_reservation = report.get("not_tested") or report.get("salvage")
        assert re.fullmatch(verdict, report["verdict"]) and code == (5 if verdict != "passed" else 6 if has_reservation else 0), said
        assert "The fault was external" in said and "The fault was external" in (self.out / "report.html").read_text(), said
        who = "human-auditor" if (self.out.parent / "access.toml").exists() else "svc-trial"
        self.cluster["c1"].says("drill", "verify", str(self.out / "report.json"), certs=who)
        return report


def seen(step):
    """How the nodes of a step were gone."""
    return next(mark["who"] for mark in step["marks"] if mark["what"].endswith(": gone"))


def the_right_zone(cluster, dir):
    """Without zone a, class city needs the remote site, and the latency shows it."""
    remote = [line for pair, line in cluster.line.items() if "c1" in pair]
    for line in remote:
        line.delay = 0.05
    wait_for("zone a leads every group", lambda: sum(group.role == "leader" for name in ZONE_A for group in cluster[name].status().groups) == 2)
    drill = Drill(cluster, plan(dir, 'zone = "@leader"'))
    drill.says("switch off zone a")
    cluster.kill(*ZONE_A)
    drill.says("zone a: gone")
    time.sleep(HOLD_SECONDS)
    cluster.revive(*ZONE_A)
    report = drill.ends("passed")
    for line in remote:
        line.delay = 0.0
    (step,) = report["steps"]
    assert report["probed"]["missing"] == 0 and "a2 does not answer, and no leader hears it" in seen(step), report
    assert step["leader_zone"] == "a" != step["leadership"]["after"]["zone"], step
    stages = {stage["what"]: stage["lasts_ms"] for stage in step["external"]["stages"]}
    assert list(stages) == ["waiting for the fault", "fault", "catching up"] and stages["fault"] > HOLD_SECONDS * 1000, stages
    before, during, after = (step["external"]["latency"][when]["p50_ms"] for when in ("before", "during", "after"))
    assert during >= 100 and during > max(before, after), step["external"]
    return f"latency {before:.0f}, {during:.0f} and {after:.0f} ms"


def frozen_cut_off_and_rebooted(cluster, dir):
    drill = Drill(cluster, plan(dir, 'site = "west"', 'zone = "a"', 'nodes = ["b2"]'))
    cluster["c1"].pause()
    drill.says("site west: gone")
    cluster["c1"].resume()
    drill.says("switch off zone a")
    lines = [line for (a, b), line in cluster.line.items() if "a" in (a[0], b[0])]
    set_cut(lines, True)
    drill.says("zone a: gone")
    set_cut(lines, False)
    drill.says("switch off node b2")
    cluster["b2"].restart()
    frozen, cut_off, _ = drill.ends("passed")["steps"]
    assert "c1 does not answer" in seen(frozen) and "a1 answers, and no leader hears it" in seen(cut_off), (frozen, cut_off)
    assert "the fault missed the leader" in frozen["rto_not_tested"], frozen


def nothing(cluster, dir):
    Drill(cluster, plan(dir, 'zone = "a"', within="3s")).ends("failed: zone a was not seen to go within 3s: a1 is in contact.*")


def the_wrong_zone(cluster, dir):
    drill = Drill(cluster, plan(dir, 'zone = "a"'))
    cluster.kill("b1", "b2")
    drill.ends("aborted: a fault that is not the drill's: b1 does not answer.*; b2 does not answer.*")
    cluster.revive("b1", "b2")


def half_a_zone(cluster, dir):
    drill = Drill(cluster, plan(dir, 'zone = "a"', within="8s"))
    cluster["a1"].kill()
    drill.ends("failed: zone a was not seen to go within 8s: a2 is in contact with the leader")
    cluster["a1"].start()


def one_more(cluster, dir):
    drill = Drill(cluster, plan(dir, 'zone = "a"'))
    cluster.kill(*ZONE_A)
    drill.says("zone a: gone")
    cluster["b1"].pause()
    drill.says("the drill is aborted")
    cluster["b1"].resume()
    cluster.revive(*ZONE_A)
    drill.ends("aborted: a fault that is not the drill's: b1 does not answer[^;]*")


def never_returns(cluster, dir):
    drill = Drill(cluster, plan(dir, 'zone = "a"', within="10s"))
    cluster.pause(*ZONE_A)
    latency = drill.ends("failed: zone a did not come back within 10s.*")["steps"][0]["external"]["latency"]
    assert latency["during"] and not latency["after"], latency
    cluster.resume(*ZONE_A)


def interrupted(cluster, dir):
    drill = Drill(cluster, plan(dir, 'zone = "a"'))
    cluster.kill(*ZONE_A)
    drill.says("zone a: gone")
    drill.process.send_signal(signal.SIGINT)
    drill.ends("aborted: it was interrupted")
    drill.says("cannot heal an external fault")
    assert not cluster.leader().status().HasField("operation"), "the next operation would have to wait"
    cluster.revive(*ZONE_A)


def its_own_network(dir):
    """The drill loses its lines to zone a, which goes on serving. That is no fault of the zone."""
    with Cluster(dir, start=False) as cluster:
        # A node listens where its own file says, and tells clients to reach the others through lines.
        lines = {node.name: Line(node.client_port) for node in cluster}
        for node in cluster:
            text = node.topology.read_text()
            for other in cluster:
                if other is not node:
                    text = text.replace(f'client = "127.0.0.1:{other.client_port}"', f'client = "127.0.0.1:{lines[other.name].port}"')
            node.topology.write_text(text)
        cluster.start()
        drill = Drill(cluster, plan(dir, 'zone = "a"', within="6s"), port=cluster["c1"].client_port)
        set_cut([lines[name] for name in ZONE_A], True)
        drill.says("cannot heal an external fault")
        set_cut(lines.values(), False)
        drill.ends("failed: zone a was not seen to go within 6s: a1 does not answer the drill, and no node misses it.*")


def names_the_people(report, page):
    """The auditor has signed the takeover too, but is no operator, and so no approver."""
    common = {"operator": "human/li.wei", "approval_checked": True, "reason": "the disk has died, ticket 4711"}
    assert report["people"] == common | {"approvers": ["human/wang.fang"]}, report["people"]
    assert report["takeover"]["people"] == common | {"approvers": ["human/wang.fang", "human/zhao.min"]}, report["takeover"]
    for words in (f"outside ({report['cluster_id']})", "human/li.wei", "human/zhao.min", "ticket 4711", "salvage is not done"):
        assert words in page, words


def wait_for_a_geo_receipt(remote):
    """Every 14th entry of the probe has class geo. The remote node hears of its placement after the caller does."""
    entries = lambda: sum(group.entries for group in remote.status().groups)
    enough = entries() + 28
    wait_for("the probe appends", lambda: entries() >= enough)
    ends = {group.group: group.applied_index for group in remote.status().groups}
    wait_for("its entries are placed", lambda: all(group.geo_watermark >= ends[group.group] for group in remote.status().groups))


def yearly(dir):
    """The plan that comes with Tercet, and the runbook. The remote site lags, so that the takeover does lose entries."""
    with Cluster(dir, tls=True, groups=2, lines=[(name, "c1") for name in CITY]) as cluster:
        people, remote = People(cluster, dir), cluster["c1"]
        probe = '    { who = "human/li.wei", roles = ["clearing-operator"], journals = ["drill_probe"] },\n]\n'
        (dir / "access.toml").write_text(TABLE.removesuffix("]\n") + probe)
        people.succeeds("a1", "sun", "access", "apply", str(dir / "access.toml"))
        cluster.wait_for_first_access_table()
        file = dir / "city-off.toml"
        file.write_text((ROOT / "node/drills/city-off.toml").read_text())
        wait_for("the drill could run", lambda: people.may("a1", "li.wei", "drill", "check", str(file))[0])
        done, said = people.may("a1", "li.wei", "drill", "run", str(file), "--out", str(dir / "unapproved"))
        assert not done and "APPROVAL_NEEDED" in said and "switch off" not in said, said

        def approved(node, *command, by=("wang.fang",)):
            asked = people.asks(node, "li.wei", *command)
            return ["--approved", str(asked), *(part for who in by for part in ("--sig", people.signs(asked, who)))]

        cluster.shape_lines(delay=0.2)
        drill = Drill(cluster, file, "--certs", cluster.pki.dir / "human-li.wei", *approved("a1", "drill", "run", str(file)))
        wait_for_a_geo_receipt(remote)
        # Waiting for the processes to end can take longer than the line needs to deliver the entries that are to be lost.
        cluster.cut_lines(True)
        cluster.kill(*CITY)
        drill.says("take over now")
        said = people.succeeds("c1", "li.wei", "takeover", "--plan", "--json")
        confirm = ("takeover", "--confirm", json.loads(said)["plan_hash"])
        approval = approved("c1", *confirm, by=("wang.fang", "zhao.min", "auditor"))
        wait_for("the takeover", lambda: people.may("c1", "li.wei", *confirm, *approval)[0])
        drill.says("the takeover is done")
        cluster.shape_lines(delay=0.0)
        cluster.cut_lines(False)
        cluster.revive(*CITY)
        drill.says("`tercet rejoin` each of")
        wait_for("the city is fenced", lambda: all((s := cluster[name].status()) and s.standing == "fenced" for name in CITY))
        cluster.kill(*CITY)
        approval = approved("c1", "rejoin", "--site", "east")
        for name in CITY:
            people.succeeds("c1", "li.wei", "rejoin", "--data-dir", str(cluster[name].dir), *approval)
            cluster[name].start("--join")
        drill.says("run `tercet failback`")
        people.succeeds("c1", "li.wei", "failback")
        report = drill.ends("passed")
        assert "passed: but salvage is not done" in drill.log.read_text() and report["salvage"][0]["state"] == "open"
        names_the_people(report, (drill.out / "report.html").read_text())

        stages = {stage["what"]: stage["lasts_ms"] for stage in report["steps"][0]["external"]["stages"]}
        assert list(stages) == ["waiting for the fault", "takeover", "running alone", "rejoin", "failback", "return of leadership"], stages
        assert all(report["steps"][0]["external"]["latency"].values()) and report["rto_ms"] > stages["takeover"] - 1000, report
        taken, missing = report["takeover"], report["probed"]["missing"]
        loss = taken["loss"]
        assert taken["epoch"] == remote.status().epoch and any("proven" in line for line in taken["certificate"]), taken
        assert loss["city_missing"] == missing > 0 and loss["geo_acknowledged"] > 0 == loss["geo_missing"], taken
        # The city's disks are the second opinion. They also hold what was under way, and that has no receipt.
        position = dir / "position.json"
        position.write_text(people.may("c1", "auditor", "certificate", "show", "--json")[1])
        _, said = remote.command("salvage", *(f"{cluster[name].dir}.epoch-1" for name in CITY), "--certificate", str(position))
        lines = [json.loads(line) for line in said.splitlines() if line.startswith("{")]
        salvaged = sum(line["salvage"]["now"] == "new" for line in lines if line["salvage"]["journal"] == "drill_probe")
        assert missing <= salvaged <= missing + 20, (missing, salvaged, said[-2000:])
        assert f"{missing} of {loss['city_acknowledged']} of class city" in (drill.out / "report.html").read_text()
        assert bool(report.get("not_tested", {}).get("rpo")) == (loss["city_acknowledged"] <= 200), report

        verify = lambda: people.may("c1", "auditor", "drill", "verify", str(drill.out / "report.json"))
        assert "now: salvage is not done" in succeeded(verify())
        write_off = ("recovery", "write-off", report["salvage"][0]["history"])
        approval = approved("c1", *write_off, by=("wang.fang", "zhao.min"))
        people.succeeds("c1", "li.wei", *write_off, "--reason", report["people"]["reason"], *approval)
        done, said = verify()
        assert done and "now: salvage was written off" in said and "by human/li.wei: the disk has died" in said, said
        old = [f"{cluster[name].dir}.epoch-1" for name in CITY]
        remote.says("salvage", *old, "--history", write_off[-1], "--book")
        assert "now: salvage is done" in succeeded(verify())
        return f"the yearly exercise lost {missing} entries in {loss['window_ms']:.0f} ms, and salvage lists {salvaged}"


@pytest.mark.long
def trial(dir):
    is_wanted = lambda story: story.__name__ in sys.argv[1:] or not sys.argv[1:]
    stories = [the_right_zone, frozen_cut_off_and_rebooted, nothing, the_wrong_zone, half_a_zone, one_more, never_returns, interrupted]
    said = []
    if stories := list(filter(is_wanted, stories)):
        with Cluster(dir / "zones", groups=2, lines=PAIRS) as cluster:
            for story in stories:
                said.append(story(cluster, dir))
                print(story.__name__, flush=True)
                cluster.whole()
    said += [story(dir / story.__name__) for story in (its_own_network, yearly) if is_wanted(story)]
    return "; ".join(filter(None, said))
