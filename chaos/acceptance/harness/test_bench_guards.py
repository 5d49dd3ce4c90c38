"""`tercet-bench` on five real nodes: its exit code, the conditions that it reports, and what it must not harm.

No test asserts on speed.
"""

import contextlib
import json
import shutil
import subprocess
import sys

import pytest
from kit import GEO, LONG_RTT_MS, SETUP_SEQS, Cluster, eventually, wait_for
from kit.surroundings import BENCH

pytestmark = [pytest.mark.long, pytest.mark.stage("bench")]

BRIEF = "--warmup 0 --floor-seconds 0.1"
# No latency makes a rate too high, however busy the machine is.
ANY_LATENCY = "--p99-limit-ms 60000"
BUDGET = 300
# A busy machine must not make the cluster degrade while its remote site is there.
ADAPTIVE = f'[durability]\ngeo_regime = "adaptive"\ndegrade_after_ms = 8000\nbudget = {{ entries = {BUDGET}, seconds = 3600 }}'
MIB = 1 << 20
# The rules of a journal, and the declarations of a load's accounts.
SETUP = 1 + 1_000


def five_nodes(dir, **how):
    return Cluster(dir / "cluster", rtt_ms=LONG_RTT_MS, **how)


def start(cluster, line, cwd):
    command = [BENCH, *line.split(), "--endpoints", cluster.endpoints]
    return cluster.spawn(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, cwd=cwd)


def finish(process, code):
    out, said = process.communicate(timeout=240)
    assert process.returncode == code, f"{process.args}\n{out[-1500:]}\n{said}"
    return out, said


def bench(cluster, line, cwd, code=0):
    return finish(start(cluster, line, cwd), code)


def appended(cluster):
    """The number of entries in each of the benchmark's journals."""
    client = cluster.leader().client
    listed = eventually(lambda: client.ask("ListJournals"))
    return {journal.name: journal.head.seq for journal in listed.journals if journal.name.startswith("bench")}


def start_load(cluster, line, cwd):
    """Starts the benchmark, and waits until it appends."""
    before = sum(appended(cluster).values())
    process = start(cluster, line, cwd)
    wait_for("the load has begun", lambda: process.poll() is not None or sum(appended(cluster).values()) > before + SETUP + 5, pause=0.2)
    assert process.poll() is None, process.communicate()
    return process


def geo_status(cluster):
    return next(one for one in cluster.leader().group().classes if one.durability_class == GEO)


def pay(cluster, key, **how):
    """A real payment, which must get a receipt."""
    eventually(lambda: cluster.leader().client.create_journal("real"))
    return eventually(lambda: cluster.leader().client.append("real", [key], **how))[0]


def test_failed_requests_make_the_exit_code_1(dir):
    with five_nodes(dir) as cluster:
        running = start_load(cluster, f"cluster --rate 20 --seconds 8 {BRIEF} --json", dir)
        cluster.kill("b1", "b2", "c1")
        out, said = finish(running, code=1)
    report = json.loads(out)
    [case] = report["cases"]
    assert case["failed"] > 0 and case["latency"]["count"] > 0
    assert f"{case['failed']} requests failed" in said and "requests failed" in report["failure"]
    assert {"b1", "b2", "c1"} <= set(case["conditions"]["lost"])


def test_nvme_shows_no_round_trip_to_a_dead_node_and_warns_of_other_load(dir):
    with five_nodes(dir) as cluster:
        cluster.transfer("a1")
        wait_for("round trips are known", lambda: sum(one.HasField("clock") for one in cluster["a1"].group().replicas) >= 4)
        cluster.kill("b2", "c1")
        # At once, while the leader still remembers its round trips to the dead nodes.
        with subprocess.Popen([sys.executable, "-c", "while True: pass"]) as neighbour:
            try:
                _, said = bench(cluster, f"nvme --class city --rate 100 --max-rate 100 --seconds 1 {ANY_LATENCY} --out page", dir)
            finally:
                neighbour.kill()
        run = json.loads((dir / "page/report.json").read_text())
        dead = [node for case in run["measurements"] for node in case["nodes"] if node["node"] in ("b2", "c1")]
        assert dead and all(node["round_trip_ms"] is None and not node["counts"] for node in dead), dead
        assert "with 3 nodes (only 3 of 5 members" in (dir / "page/report.html").read_text()
        # One busy process is below the threshold of the warning on a large machine.
        assert "other processes used" in said or run["neighbours"]["others_percent"] <= 10, said


def test_results_name_the_nodes_that_answered(dir):
    with five_nodes(dir) as cluster:
        cluster.transfer("a1")
        out, _ = bench(cluster, f"cluster --rate 10 --seconds 1 {BRIEF}", dir)
        assert "cluster outside of 5 nodes elsewhere" in out
        cluster.kill("b2", "c1")
        out, _ = bench(cluster, f"sweep --class city --from 10 --to 10 --seconds 2 {BRIEF} {ANY_LATENCY}", dir)
        assert "of 3 nodes" in out and "b2, c1 did not" in out and "of 5 nodes" not in out
        report = json.loads(bench(cluster, f"cluster --class city --rate 10 --seconds 2 {BRIEF} --json", dir)[0])
    seen = report["cases"][0]["conditions"]
    assert (seen["answering"], seen["absent"], seen["lost"]) == (["a1", "a2", "b1"], ["b2", "c1"], [])
    assert "of 3 nodes" in report["nodes"] and seen["receipts"] == {"city": 20, "geo": 0, "degraded": 0, "alone": 0}


def test_no_load_of_class_geo_begins_without_the_remote_site(dir):
    with five_nodes(dir, tail=ADAPTIVE) as cluster:
        cluster["c1"].kill()
        assert pay(cluster, "first", durability_class=GEO).attestation.degraded
        for line in (f"sweep --from 50 --to 100 --seconds 3 {BRIEF}", f"cluster --seconds 3 {BRIEF}", "nvme --rate 100 --seconds 1"):
            out, said = bench(cluster, f"{line} --class geo", dir, code=1)
            assert "class geo is degraded" in said and "class geo" not in out, said
            assert geo_status(cluster).spent_entries == 1
        assert "bench-1" not in appended(cluster)
        assert pay(cluster, "second", durability_class=GEO).attestation.degraded


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_a_load_of_class_geo_stops_when_the_remote_site_is_lost(dir, fault):
    with five_nodes(dir, tail=ADAPTIVE) as cluster:
        running = start_load(cluster, f"cluster --class geo --rate 15 --seconds 40 {BRIEF} --json", dir)
        getattr(cluster["c1"], fault)()
        out, said = finish(running, code=1)
        [case] = json.loads(out)["cases"]
        assert "budget" in case["stopped"] and "was stopped" in said
        assert case["conditions"]["receipts"]["geo"] > 0
        assert pay(cluster, "real", durability_class=GEO).attestation.degraded
        assert geo_status(cluster).spent_entries < BUDGET / 2


@contextlib.contextmanager
def small_disk(dir):
    dir.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1g", "tmpfs", dir], check=True)
    try:
        yield dir
    finally:
        subprocess.run(["umount", "--lazy", dir], check=True)


@pytest.mark.root
def test_no_load_fills_the_disks(dir):
    with small_disk(dir / "disk") as disk, five_nodes(disk) as cluster:
        pay(cluster, "before")
        subprocess.run(["mount", "-o", f"remount,size={shutil.disk_usage(disk).used + 278 * MIB}", disk], check=True)
        for line in (
            f"cluster --clients 0 --batch 100 --payload 8000 --seconds 60 {BRIEF}",
            f"sweep --from 200 --entries 100 --payload 8000 {BRIEF}",
            "nvme --rate 100 --seconds 1",
        ):
            _, said = bench(cluster, line, dir, code=1)
            assert "is not tried: the disk is too full" in said, said
        assert appended(cluster) == {}
        # A small run still works, and one that begins small is stopped in time.
        bench(cluster, f"cluster --rate 10 --seconds 2 {BRIEF}", dir)
        _, said = bench(cluster, f"cluster --clients 0 --batch 20 --batch-clients 1 --payload 8000 --seconds 200 {BRIEF}", dir, code=1)
        assert "was stopped: the disk is too full" in said, said
        assert pay(cluster, "after").seq == SETUP_SEQS + 2
        assert not any("DISK_FULL" in node.said() for node in cluster)


def test_only_files_of_an_earlier_run_are_replaced(dir):
    sweep = f"sweep --from 4 --to 8 --seconds 5 {BRIEF} {ANY_LATENCY} --plot"
    for name in ("report.html", "mine.svg"):
        (dir / name).write_text("mine")
    with five_nodes(dir) as cluster:
        for line, name in (("nvme --rate 100 --max-rate 100 --seconds 1 --out .", "report.html"), (f"{sweep} mine.svg", "mine.svg")):
            _, said = bench(cluster, line, dir, code=1)
            assert (dir / name).read_text() == "mine" and "was not written by tercet-bench" in said
        assert appended(cluster) == {} and not (dir / "report.json").exists()
        curves = []
        for limit in (50_000, 60_000):
            bench(cluster, f"sweep --from 10 --to 10 --seconds 2 {BRIEF} --p99-limit-ms {limit} --plot own.svg", dir)
            curves.append((dir / "own.svg").read_text())
    assert "50000 ms" in curves[0] and "60000 ms" in curves[1]
