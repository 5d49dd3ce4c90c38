"""A drill: its report is what another client has seen, its faults end by themselves, and what stands against it is said."""

import json
import subprocess
import time

import pytest
from kit import GEO, TERCET, Cluster, Load, expect_refusal, wait_for

# The report and another client see the same gap, each at its own appends: 15 ms apart on two idle cores. The machine may be busy.
APART = 0.1
ATTEMPTS = 4
CUT = '{ do = "fault", kind = "cut", zone = "a", for = "%s" }'
TO_B = '{ do = "switchover", to = "b" }'


class Drill:
    def __init__(self, cluster, dir, steps, more="", rto="10s"):
        self.out = dir / f"report-{time.monotonic_ns()}"
        file = dir / "drill.toml"
        file.write_text(f'name = "trial"\nmode = "live"\ntargets = {{ rto = "{rto}" }}\nmax_gap = "20s"\n{more}\nsteps = [{", ".join(steps)}]\n')
        self.endpoints = ",".join(cluster[name].endpoint for name in ("c1", "b1", "b2"))
        self.process = self.tercet("run", str(file), "--out", str(self.out))

    def tercet(self, *arguments):
        command = [str(TERCET), "drill", *arguments, "--endpoint", self.endpoints]
        return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def finish(self):
        """The exit code, the report, and what was printed."""
        said, _ = self.process.communicate(timeout=120)
        report = self.out / "report.json"
        return self.process.returncode, json.loads(report.read_text()) if report.exists() else None, said

    def verify(self):
        process = self.tercet("verify", str(self.out / "report.json"))
        said, _ = process.communicate(timeout=60)
        return process.returncode, said


def is_cut(cluster):
    return [node.name for node in cluster if (s := node.status()) and s.fault]


def begun(cluster, dir, steps):
    """A drill whose fault is in force. While the cluster settles after a node's return, it is refused, and asked for again."""

    def attempt():
        drill = Drill(cluster, dir, steps)
        wait_for("the fault or a refusal", lambda: len(is_cut(cluster)) == 5 or drill.process.poll() is not None)
        if drill.process.poll() is None:
            return drill
        code, _, said = drill.finish()
        assert code == 3, said
        print(said)
        return None

    return wait_for("a drill that is not refused", attempt)


def a_report_is_true(cluster, dir):
    """A cut and a switchover under load. The measure is repeated: on a busy machine either client may be late."""
    apart = []
    for _ in range(ATTEMPTS):
        wait_for("zone a leads", lambda: cluster.leader().zone == "a")
        load = Load(cluster, "j", clients=12, through="c1")
        wait_for("load", lambda: load.acknowledged > 100)
        began = time.monotonic()
        drill = Drill(cluster, dir, [CUT % "4s", TO_B])
        code, report, said = drill.finish()
        # The fault ends within the target, so that is not tested.
        assert code == 6 and report["verdict"] == "passed" and report["probed"]["missing"] == 0, said
        load.stop()
        apart.append(abs(load.longest_gap(began) - report["rto_ms"] / 1000))
        print(f"another client: {load.longest_gap(began) * 1000:.0f} ms, the report: {report['rto_ms']:.0f} ms")
        cluster.whole()
        if apart[-1] <= APART:
            break
    assert min(apart) <= APART, f"another client has seen other gaps: {apart}"
    steps = [{mark["what"] for mark in step["marks"]} for step in report["steps"]]
    assert {"a leader is elected", "its first entry is placed", "the fault is in force"} <= steps[0], report["steps"]
    page = (drill.out / "report.html").read_text()
    assert page.count("<svg") == 2 and "http" not in page, "a page that needs nothing else"

    code, said = drill.verify()
    assert code == 0 and "entry" in said, said
    file = drill.out / "report.json"
    file.write_text(file.read_text().replace('"verdict": "passed"', '"verdict": "passed" '))
    code, said = drill.verify()
    assert code == 5 and "SHA-256" in said, said
    return min(apart), report["rto_ms"]


def passed(cluster, dir, steps, expected=0):
    """A drill that begins while zone a leads, and whose faults of 6 s outlast its target."""
    cluster.whole()
    wait_for("zone a leads", lambda: cluster.leader().zone == "a")
    drill = Drill(cluster, dir, steps, rto="5s")
    code, report, said = drill.finish()
    assert code == expected and report["verdict"] == "passed" and not is_cut(cluster), said
    assert drill.verify()[0] == 0
    return report, said, (drill.out / "report.html").read_text()


def a_fault_that_misses_the_leader_tests_nothing(cluster, dir):
    """Regression: it passed without a reservation, and its chart did not show the wait that the caption explained."""
    report, said, page = passed(cluster, dir, [TO_B, CUT % "6s"], expected=6)
    for target in ("rto", "rpo"):
        why = report.get("not_tested", {}).get(target) or ""
        assert why.startswith("no failover took place") and "in zone b" in why, said
        assert all(f"The {target.upper()} target was not tested: {why}" in text for text in (said, page))
    assert "passed: but the RTO and RPO targets were not tested" in said, said
    for step in report["steps"]:
        chart = step["acknowledged"]
        assert step["gap_ms"][1] < chart["from_ms"] + chart["part_ms"] * len(chart["counts"]), step


def the_leaders_zone_is_found_when_its_step_begins(cluster, dir):
    report, said, page = passed(cluster, dir, [TO_B, '{ do = "fault", kind = "cut", zone = "@leader", for = "6s" }'])
    assert "now zone a" in said and "not_tested" not in report and "not tested" not in said + page, said
    step = report["steps"][1]
    assert step["leader_zone"] == step["leadership"]["before"]["zone"] == "b" != step["leadership"]["after"]["zone"], step
    assert "the leader's zone b: cut for 6s" in said, said


def what_is_against_it_is_said(cluster, dir):
    code, report, said = Drill(cluster, dir, [CUT % "2s"], 'blocked = ["Mon-Sun 00:00-24:00 UTC"]').finish()
    assert code == 3 and report["verdict"].startswith("refused") and "blocked: Mon-Sun" in said, said

    first = begun(cluster, dir, [CUT % "60s"])
    code, _, said = Drill(cluster, dir, [CUT % "2s"]).finish()
    assert code == 3 and "drill trial sha256:" in said and "a drill has made the lines" in said, said
    cluster["c1"].kill()
    code, report, said = first.finish()
    assert code == 5 and "a fault that is not the drill's: c1" in report["verdict"], said
    wait_for("no fault is left", lambda: not is_cut(cluster))

    code, _, said = Drill(cluster, dir, [CUT % "2s"]).finish()
    assert code == 3 and "c1" in said, said
    cluster["c1"].start()
    cluster.whole()

    code, _, said = Drill(cluster, dir, [CUT % "2s"], 'probe = "j"').finish()
    assert code == 3 and "holds payments" in said and not is_cut(cluster), said
    drill = begun(cluster, dir, [CUT % "60s"])
    healed = drill.tercet("heal")
    said, _ = healed.communicate(timeout=60)
    assert healed.returncode == 0 and said.count("have ended") == 5, said
    code, report, said = drill.finish()
    assert code == 5 and "an operator has ended the drill" in report["verdict"] and not is_cut(cluster), said


def nobody_reads_it(cluster, dir):
    """Regression: a drill whose reader had gone ended with code 0 in any case, and without its digest in the cluster."""
    drill = begun(cluster, dir, [CUT % "4s"])
    drill.process.stdout.close()
    assert drill.process.wait(timeout=120) == 6
    code, said = drill.verify()
    assert code == 0, said


def a_dead_drill_leaves_nothing(cluster, dir):
    drill = begun(cluster, dir, [CUT % "60s"])
    drill.process.kill()
    killed = time.monotonic()
    wait_for("the nodes end it", lambda: not is_cut(cluster))
    return time.monotonic() - killed


def payments_of_class_geo_are_not_stopped_unasked(cluster, dir):
    cluster.whole()
    cluster.leader().client.create_journal("far", GEO)
    code, _, said = Drill(cluster, dir, ['{ do = "fault", kind = "cut", site = "west", for = "2s" }']).finish()
    assert code == 3 and "class geo is refused, so their payments would stop" in said and not is_cut(cluster), said


def nobody_else_may(cluster):
    """Neither without a drill under way, nor at a node whose own file does not allow it."""
    node = cluster["a1"]
    expect_refusal(lambda: node.client.admin("InjectFault", operation=7, nodes=["b1"], lasts_ms=1000), "DRILL_REFUSED")


@pytest.mark.long
def trial(dir):
    with Cluster(dir / "cluster", tail="[drills]\nallow = true") as cluster:
        cluster.leader().client.create_journal("j")
        nobody_else_may(cluster)
        apart, rto_ms = a_report_is_true(cluster, dir)
        a_fault_that_misses_the_leader_tests_nothing(cluster, dir)
        the_leaders_zone_is_found_when_its_step_begins(cluster, dir)
        cluster.whole()
        what_is_against_it_is_said(cluster, dir)
        nobody_reads_it(cluster, dir)
        left = a_dead_drill_leaves_nothing(cluster, dir)
        payments_of_class_geo_are_not_stopped_unasked(cluster, dir)
        assert left < 10, f"the faults of a dead drill lasted for {left:.1f} s"
        return f"RTO {rto_ms:.0f} ms, {apart * 1000:.0f} ms from another client's; a dead drill's faults ended after {left:.1f} s"
