"""`tercet-bench nvme` against five node processes with TLS, whose link between zones a and b takes 80 ms instead of the declared 1.

TERCET_BENCH names the program; by default it is the one beside TERCET_BIN.
"""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "chaos/acceptance"))
from kit import LONG_RTT_MS, PATIENCE, TERCET, Cluster, eventually, run, wait_for

BENCH = Path(os.environ.get("TERCET_BENCH", TERCET.with_name("tercet-bench"))).resolve()
# One way, in seconds.
DELAYS = {"b1": 0.040, "b2": 0.040, "c1": 0.075}


def bench(*arguments, code=0):
    done = subprocess.run([BENCH, *map(str, arguments)], capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == code, f"{arguments}: {done.returncode}\n{done.stderr}"
    return done


def nvme(cluster, out, *more):
    endpoints = ",".join(f"127.0.0.1:{node.client_port}" for node in cluster)
    return ["nvme", "--endpoints", endpoints, "--rate", 400, "--seconds", 1, "--class", "city", "--out", cluster.dir / out, *more]


def report(cluster, out):
    return json.loads((cluster.dir / out / "report.json").read_text()), (cluster.dir / out / "report.html").read_text()


def journals(cluster):
    client = cluster.leader().client
    listed = eventually(lambda: client.call("ListJournals", client.type("ListJournalsRequest")()))
    return {journal.name: journal.head.seq for journal in listed.journals if not journal.name.startswith("_")}


def host_files(cluster):
    """Of three nodes, and two that must not be used."""
    hosts = {}
    for name in ("a1", "b1", "b2"):
        hosts[name] = json.loads(bench("host", "--data-dir", cluster[name].dir, "--seconds", 0.1).stdout)
        # The link is the planted bottleneck, whatever the disk of this machine does.
        hosts[name]["write"]["latency"].update(p50_us=100, p99_us=200)
        hosts[name]["findings"] = [{"what": "disk", "found": "<script>", "level": "warning", "why": "It is odd."}]
    hosts["foreign"] = {**hosts["a1"], "node": "a2", "cluster_id": "0" * 32}
    hosts["old"] = {**hosts["a1"], "measured_at_s": 1}
    for name, host in hosts.items():
        (cluster.dir / f"{name}.json").write_text(json.dumps(host))
    assert not list(cluster.dir.rglob("tercet-bench-*")), "the floor has left something"
    return [cluster.dir / f"{name}.json" for name in hosts]


def wrong_arguments_change_nothing(cluster):
    data, topology = cluster["a1"].dir, cluster["a1"].topology
    other = cluster.dir / "other.toml"
    other.write_text(topology.read_text().replace('"outside"', '"other"'))
    for arguments, said in [
        (["host", "--data-dir", data, "--dir", data / "log"], "is the data directory of a node"),
        (nvme(cluster, "a1/report"), "is the data directory of a node"),
        (nvme(cluster, "refused", "--hosts", topology), "is no output of `tercet-bench host`"),
        (nvme(cluster, "refused", "--topology", other), 'describes the cluster "other"'),
    ]:
        assert said in bench(*arguments, code=2).stderr, arguments
    assert not (data / "report").exists() and journals(cluster) == {}


def the_link_is_named(cluster):
    processes = [node.status().start for node in cluster]
    said = bench(*nvme(cluster, "first", "--topology", cluster["a1"].topology, "--hosts", *host_files(cluster))).stderr
    run, page = report(cluster, "first")
    cause = run["bottleneck"]["cause"]
    assert (cause["kind"], cause.get("from"), cause.get("to", "")[:1]) == ("round_trip", "a1", "b"), run["bottleneck"]
    link = next(evidence for evidence in run["bottleneck"]["evidence"] if evidence["kind"] == "round_trip")
    assert 80 <= link["ms"] < 150 and link["declared_ms"] == 1, link
    assert sorted(doubt["kind"] for doubt in run["doubts"]) == ["missing", "old", "other_cluster"], run["doubts"]
    for words in ("The bottleneck is the round trip of the link from a1 to b", "for ever", "within 30 ms: no."):
        assert words in said and words in page, words
    assert "SLOWER than declared" in page and "&lt;script&gt;" in page and "<script" not in page
    assert [case["class"] for case in run["measurements"][:2]] == ["city", "geo"]
    for case in run["measurements"]:
        assert all(node["metrics"]["flushes_per_second"] > 0 for node in case["nodes"]), case["nodes"]
    found, appended = journals(cluster), sum(case["appended"] for case in run["measurements"])
    # The rules, and the declarations of the load's accounts.
    assert found == {"bench-nvme": 1 + 1_000 + appended}, (found, appended)
    assert [node.status().start for node in cluster] == processes


def a_context_serves_without_any_file(cluster):
    config = cluster.dir / "config.toml"
    config.write_text(f'[contexts.it]\nendpoints = ["127.0.0.1:{cluster["b1"].client_port}"]\ncerts = "certs/svc-trial"\njournal = "real"\n')
    os.environ["TERCET_CONFIG"] = str(config)
    bench("nvme", "--context", "it", "--class", "city", "--rate", 400, "--seconds", 1, "--out", cluster.dir / "second")
    run, page = report(cluster, "second")
    assert run["bottleneck"]["cause"]["kind"] == "round_trip", run["bottleneck"]
    assert "Without --topology" in page and "No disk floor is known of a1, a2, b1, b2, c1" in page
    assert list(journals(cluster)) == ["bench-nvme"]
    compared = bench("diff", cluster.dir / "first/report.json", cluster.dir / "second/report.json").stdout
    for words in ("round trip from a1 to b1", "1 client, class geo, p50", "B: The bottleneck is the round trip"):
        assert words in compared, compared


def events_are_told(cluster):
    """The remote site is down from the start. During the run a node restarts, the leader changes, and then the run is interrupted."""
    cluster["c1"].kill()
    wait_for("class geo is out of reach", lambda: any(one.unreachable for one in cluster["a1"].group().classes))
    arguments = nvme(cluster, "third", "--topology", cluster["a1"].topology, "--p99-limit-ms", 60000, "--max-rate", 1e6)
    running = subprocess.Popen([BENCH, *map(str, arguments)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    cluster.extra.append(running)

    def cases():
        assert running.poll() is None, "the run has ended"
        return report(cluster, "third")[0]["measurements"] if (cluster.dir / "third/report.html").exists() else []

    wait_for("a first case", lambda: bool(cases()))
    # Held, so that its rates do not run ahead on a slow machine.
    running.send_signal(signal.SIGSTOP)
    cluster["b2"].kill()
    cluster["b2"].start()
    wait_for("b2 follows", lambda: bool((group := cluster["b2"].group()) and group.leader_id))
    cluster.transfer("a2")
    running.send_signal(signal.SIGCONT)
    expected = [{"kind": "leader_changed"}, {"kind": "restarted", "node": "b2"}]
    wait_for("the events", lambda: all(any(event in case["events"] for case in cases()) for event in expected))
    running.terminate()
    assert running.wait(PATIENCE) == 1
    run, page = report(cluster, "third")
    assert run["state"] == "interrupted" and {case["class"] for case in run["measurements"]} == {"city"}
    for words in ("b2 was started again", "a leader was elected", "The leader had no answers from c1", "Class geo was not measured"):
        assert words in page, words


def trial(dir):
    lines = [(near, far) for near in ("a1", "a2") for far in DELAYS]
    with Cluster(dir, lines=lines, rtt_ms=LONG_RTT_MS, tls=True, start=False) as cluster:
        for (_, far), line in cluster.line.items():
            line.delay = DELAYS[far]
        cluster.start()
        cluster.transfer("a1")
        wrong_arguments_change_nothing(cluster)
        the_link_is_named(cluster)
        a_context_serves_without_any_file(cluster)
        events_are_told(cluster)


if __name__ == "__main__":
    run(trial)
