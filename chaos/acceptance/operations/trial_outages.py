"""Each way of stopping payments fires a critical alert in a real Prometheus, while nobody pays; and in between none fires.

It needs what trial_monitoring needs. Every node's directory is a small file system; where none can be made, the full disks are skipped.
"""

import os
import uuid

import pytest
from kit import CITY, INSIDE, PATIENCE, REMOTE_LINES, Cluster, eventually, reason_of, skip_part, wait_for
from kit.disks import fill, mount
from kit.prometheus import Prometheus, needs_prometheus
from kit.survivors import fenced, start, take_over
from kit.verdicts import CLASSES, DEGRADED, REFUSED, SAFE, UNKNOWN, becomes


def pay(node, name):
    return node.client.append("j", [uuid.uuid4().hex], durability_class=CLASSES[name], timeout=10)


def is_refused(node, name, reason):
    wait_for(f"class {name} is refused with {reason}", lambda: reason_of(lambda: pay(node, name)) == reason)


def is_quiet(cluster, prometheus, code=SAFE):
    becomes(cluster, code)
    eventually(lambda: pay(cluster["b1"], "geo"))
    wait_for("Prometheus scrapes all nodes", prometheus.scrapes_all, pause=0.2)
    wait_for("no critical alert is firing or pending", lambda: not prometheus.query('ALERTS{severity="critical"}'), pause=0.2)


def is_critical(prometheus, name, label="job", expected=("tercet",)):
    prometheus.fires(name, label, list(expected))
    assert {alert["severity"] for alert in prometheus.firing(name)} <= {"critical"}


def the_remote_site_is_cut_off(cluster, prometheus):
    cluster.cut_lines(True)
    is_critical(prometheus, "TercetPaymentsRefused", "class", ["geo"])
    assert becomes(cluster, REFUSED, geo="unreachable")["findings"][0]["kind"] == "cut_off"
    wait_for("refusals are counted", lambda: bool(reason_of(lambda: pay(cluster["b1"], "geo")) and prometheus.firing("TercetAppendsRefused")), pause=0.2)
    cluster.cut_lines(False)


def the_budget_is_spent(cluster, prometheus):
    cluster["b1"].says("policy", "set", "--geo", "adaptive", "--budget-entries", "3")
    cluster.cut_lines(True)
    is_quiet(cluster, prometheus, DEGRADED)
    assert "not in force until the remote site has it" in cluster["b1"].refuses("policy", "set", "--geo", "required")
    is_refused(cluster["b1"], "geo", "PLACEMENT_UNREACHABLE")
    is_critical(prometheus, "TercetPaymentsRefused", "class", ["geo"])
    becomes(cluster, REFUSED, geo="budget_spent")
    cluster.cut_lines(False)


def disks_are_full(cluster, prometheus):
    if INSIDE not in os.environ:
        skip_part("the full disks: no namespace for small file systems here")
        return
    for names, state in [(["b1", "b2", "c1"], "unreachable"), (["a1", "a2"], "leader_disk")]:
        for name in names:
            fill(cluster[name].dir.parent)
        becomes(cluster, REFUSED, geo=state)
        is_critical(prometheus, "TercetPaymentsRefused", "class", ["city", "geo"])
    is_refused(cluster["b1"], "city", "DISK_FULL")
    for node in cluster:
        (node.dir.parent / "filling").unlink()


def there_is_no_quorum(cluster, prometheus):
    cluster.kill("a1", "a2", "b1")
    is_critical(prometheus, "TercetNoQuorum")
    cluster.kill("b2", "c1")
    is_critical(prometheus, "TercetClusterDown")
    start(cluster, *cluster.nodes)


def certificates_expire(cluster, prometheus):
    cluster.pki.nodes(valid="1m")
    for node in cluster:
        node.client.admin("ReloadCertificates")
    wait_for("the certificates expire", lambda: not prometheus.query("up == 1"), patience=60 + PATIENCE, pause=1)
    is_critical(prometheus, "TercetClusterDown")
    becomes(cluster, UNKNOWN, "--timeout", "1")
    cluster.pki.nodes(valid="90d")


def the_nodes_are_fenced(cluster, prometheus):
    cluster.kill(*CITY)
    take_over(cluster["c1"])
    start(cluster, *CITY)
    fenced(cluster, *CITY)
    wait_for("a cluster that goes on alone is quiet", lambda: not prometheus.query('ALERTS{severity="critical"}'), pause=0.2)
    cluster.kill("c1")
    is_critical(prometheus, "TercetGroupStopped")


@pytest.mark.long
def trial(dir):
    cluster = Cluster(dir, tls=True, start=False, lines=REMOTE_LINES)
    cluster.pki.nodes(valid="90d")
    for node in cluster if INSIDE in os.environ else []:
        mount(dir / f"disk-{node.name}")
        node.dir = dir / f"disk-{node.name}/data"
    stories = [the_remote_site_is_cut_off, the_budget_is_spent, disks_are_full, there_is_no_quorum, certificates_expire, the_nodes_are_fenced]
    with cluster:
        prometheus = Prometheus(cluster)
        cluster.start()
        eventually(lambda: cluster["a1"].client.create_journal("j"))
        for story in stories:
            is_quiet(cluster, prometheus)
            story(cluster, prometheus)
            print(story.__name__, flush=True)
    return f"{len(stories)} ways of stopping payments"


setup_module = needs_prometheus
