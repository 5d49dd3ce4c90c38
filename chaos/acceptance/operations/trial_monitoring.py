"""A real Prometheus scrapes a TLS cluster with the files of node/deploy/monitoring: what fires when, and what the dashboard shows.

`prometheus` has to be in PATH. It scrapes twice a second, and the rules wait a second and look back four; alerts_test.yml has their real times.
One node's directory is a small file system, in a namespace of the trial's own; where none can be made, the full disk is skipped.
"""

import itertools
import json
import math
import os
import re
import subprocess
import time

import pytest
from kit import INSIDE, PATIENCE, ROOT, TERCET, Cluster, eventually, reason_of, skip_part, wait_for
from kit.delivery import A, B, C, House
from kit.disks import fill, mount
from kit.prometheus import FILES, Prometheus, needs_prometheus

QUIET_SECONDS = 6
TYPES = {
    "node_info": "gauge",
    "payments_accepted": "gauge",
    "leader_changes_total": "counter",
    "refusals_total": "counter",
    "replica_lag_records": "gauge",
    "loss_rpo_entries": "gauge",
    "disk_free_bytes": "gauge",
    "backup_age_seconds": "gauge",
}


def runbooks_exist():
    rules = (FILES / "alerts.yml").read_text()
    links = re.findall(r"runbook_url: (\S+)#(\S+)", rules)
    assert len(links) == rules.count("- alert: ")
    for page, anchor in links:
        headings = re.findall(r"(?m)^#+ (.*)", (ROOT / page).read_text())
        assert anchor in [re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings], f"{page}#{anchor}"
    manual, tests = (ROOT / "docs/operate/monitoring.md").read_text(), (FILES / "alerts_test.yml").read_text()
    for name in re.findall(r"- alert: (\w+)", rules):
        assert f"`{name}`" in manual and f'"{name}"' in tests, f"{name} is not documented or not tested"
    return len(links)


def a_stale_backup(cluster, prometheus):
    """A point of two hours ago raises the alert, and a running backup ends it."""
    assert not prometheus.query("tercet_backup_age_seconds"), "there was no backup"
    for node in cluster:
        head = eventually(lambda node=node: node.client.admin("ReadLog"))
        history = {"cluster_id": head.cluster_id, "epoch": head.epoch, "epoch_id": head.epoch_id}
        node.client.admin("ReportBackup", age_ms=7_200_000, interval_ms=10_000, **history)
    prometheus.fires("TercetBackupStale", "job", ["tercet"])
    key = cluster.dir / "backup.key"
    subprocess.run([TERCET, "keys", "new", key], check=True, capture_output=True)
    command = [TERCET, "backup", "run", "--to", cluster.dir / "backup", "--key-file", key, "--interval", "2"]
    cluster.spawn([*command, "--endpoint", cluster["b1"].endpoint], log=cluster.dir / "backup.log")
    prometheus.fires("TercetBackupStale", "job", [])


def all_is_well(cluster, prometheus):
    """Half of all appends are refused, and no alert fires. A busy machine may disturb the cluster, so the time begins again after an alert."""
    client, quiet_since, deadline = cluster["b1"].client, time.monotonic(), time.monotonic() + PATIENCE + QUIET_SECONDS
    eventually(lambda: client.create_journal("j"))
    for number in itertools.count():
        eventually(lambda number=number: client.append("j", [f"k{number}"]))
        wait_for("a refusal", lambda number=number: reason_of(lambda: client.append("j", [f"k{number}"], amount=7)) == "KEY_CONFLICT")
        # Nobody delivers this journal.
        if firing := [alert for alert in prometheus.firing() if alert["alertname"] != "TercetDeliveryAbsent"]:
            quiet_since = time.monotonic()
            assert quiet_since < deadline, f"all is well, but {firing}"
        if time.monotonic() > quiet_since + QUIET_SECONDS:
            break
    for answer in client.stub("Ledger", "AppendStream")(iter([client.entries("j", ["k0"], amount=7)]), timeout=20):
        number += answer.refused.reason == "KEY_CONFLICT"
    # The node that was asked counts, and not the leader.
    counted = lambda: [(labels["node"], value) for labels, value in prometheus.query('tercet_refusals_total{reason="KEY_CONFLICT"} > 0')]
    wait_for(f"{number + 1} refusals are counted", lambda: counted() == [("b1", number + 1)], pause=0.2)


def a_service_certificate_expires(cluster, prometheus):
    """The alert names the service, and ends when it calls with a new certificate."""
    for valid, expected in [("1m", ["svc/gateway"]), ("30d", [])]:
        calls = lambda valid=valid: cluster["b1"].command("journal", "list", certs=cluster.pki.client("svc/gateway", valid).name)[0]
        wait_for("the service is answered", calls)
        prometheus.fires("TercetServiceCertificateExpiring", "who", expected)


def a_delivery_stops(cluster, prometheus):
    """Only a payment that waits for a delivery raises the alert. One that has waited for a second does so here."""
    never, idle, stopped, stuck, blocked = houses = [House(cluster["b1"], cluster.dir, name) for name in ("never", "idle", "stopped", "stuck", "blocked")]
    pay = lambda house, *flags: house.tercet("import", house.table((A, B)), *flags)
    pay(never)
    for house in houses[1:]:
        pay(house)
        house.deliver()
    idle.append({"kind": "NOTE"})
    idle.close(1)
    pay(stopped)
    # This run records a plan after the payment that it cannot deliver.
    pay(stuck)
    stuck.tercet("import", stuck.message("FIToFICstmrCdtTrf", [stuck.payment(A, B)]), "--payload", "hash")
    stuck.deliver(code=6)
    # This one records its whole plan, but cannot make a bank's folder.
    (blocked.dir / "out" / C).touch()
    blocked.tercet("import", blocked.table((A, C)))
    blocked.tercet("deliver", "--out", "out", code=1)
    prometheus.fires("TercetDeliveryStopped", "journal", ["blocked", "stopped", "stuck"])
    (blocked.dir / "out" / C).unlink()
    blocked.deliver()
    stopped.deliver()
    stuck.deliver("--originals", "inbox")
    prometheus.fires("TercetDeliveryStopped", "journal", [])
    ages = lambda: {labels["journal"]: age for labels, age in prometheus.query('max by (journal) (tercet_journal{what="undelivered_seconds"})')}
    absent = lambda: {alert["journal"] for alert in prometheus.firing("TercetDeliveryAbsent")} - {"j"}
    wait_for("the delivery that never began is named", lambda: absent() == {"never"}, pause=0.2)
    wait_for("nothing waits", lambda: ages() == {house.name: 0 for house in houses[1:]}, pause=0.2)


def metrics_and_dashboard(prometheus):
    for name, kind in TYPES.items():
        assert prometheus.get("metadata", metric=f"tercet_{name}")[f"tercet_{name}"][0]["type"] == kind, name
    # A scrape that times out on a busy machine hides that node's series until the next one.
    ((info, _),) = wait_for("c1's labels", lambda: prometheus.query('tercet_node_info{node="c1"}') or None, pause=0.2)
    assert (info["cluster"], info["site"], info["zone"]) == ("outside", "west", "c") and info["version"], info
    losses = lambda: {(one["kind"], one["name"], one["class"]) for one, _ in prometheus.query("tercet_loss_rpo_entries")}
    wait_for("the losses of a zone and a site", lambda: {("zone", "a", "city"), ("site", "east", "geo")} <= losses(), pause=0.2)
    panels = json.loads((FILES / "dashboard.json").read_text())["panels"]
    assert [panel["title"] for panel in panels if panel["type"] == "row"] == ["Service", "Recovery", "Disks", "Callers"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    for query in queries:
        # What stands in for missing data would hide a misspelt name.
        query = re.sub(r" or vector\(-?\d\)$", "", query)
        wait_for(f"{query} has data", lambda query=query: any(not math.isnan(value) for _, value in prometheus.query(query)), pause=0.5)
    rules = [rule for group in prometheus.get("rules")["groups"] for rule in group["rules"]]
    for rule in rules:
        assert rule["health"] == "ok", rule
        # This cluster offloads nothing, no site is away yet, and trial_calendar looks for the selectors of clearing.
        for selector in re.findall(r"tercet_(?!offload|journal|calendar|site_away)\w+(?:\{[^}]*\})?", rule["query"]):
            wait_for(f"{rule['name']} has its {selector}", lambda selector=selector: prometheus.query(selector) or None, pause=0.2)
    return len(queries)


@pytest.mark.stage("monitoring")
def trial(dir):
    alerts = runbooks_exist()
    cluster = Cluster(dir, tls=True, start=False)
    cluster.pki.nodes(valid="90d")
    if INSIDE in os.environ:
        mount(dir / "disk")
        cluster["b2"].dir = dir / "disk/data"
    with cluster:
        prometheus = Prometheus(cluster)
        cluster.start()
        wait_for("Prometheus scrapes all nodes", prometheus.scrapes_all, pause=0.2)
        a_stale_backup(cluster, prometheus)
        all_is_well(cluster, prometheus)
        queries = metrics_and_dashboard(prometheus)

        a_delivery_stops(cluster, prometheus)
        a_service_certificate_expires(cluster, prometheus)
        cluster.pki.nodes("c1", valid="3d")
        cluster["c1"].client.admin("ReloadCertificates")
        prometheus.fires("TercetCertificateExpiring", "node", ["c1"])

        if INSIDE in os.environ:
            fill(dir / "disk")
            prometheus.fires("TercetDiskFull", "node", ["b2"])
            # A scrape that times out leaves a gap in every series.
            wait_for("b2 shows a full disk", lambda: prometheus.query('tercet_disk_free_bytes{node="b2"} < 64 * 2^20') or None, pause=0.2)
            (dir / "disk/filling").unlink()
            prometheus.fires("TercetDiskFull", "node", [])
        else:
            skip_part("the full disk: no namespace for small file systems here")

        cluster["c1"].pause()
        prometheus.fires("TercetPaymentsRefused", "class", ["geo"])
        prometheus.fires("TercetRemoteSiteAway", "site", ["west"])
        cluster["c1"].resume()
        prometheus.fires("TercetPaymentsRefused", "class", [])

        cluster.transfer("a1")
        changes = lambda: wait_for("b1 is scraped", lambda: prometheus.query('tercet_leader_changes_total{node="b1"}') or None, pause=0.2)[0][1]
        before = changes()
        cluster.kill("a1", "a2")
        prometheus.fires("TercetZoneDown", "zone", ["a"])
        prometheus.fires("TercetNodeDown", "instance", sorted(f"127.0.0.1:{cluster[name].metrics}" for name in ("a1", "a2")))
        wait_for("the new leader is counted", lambda: changes() > before, pause=0.2)
        wait_for("a1 lags", lambda: bool(prometheus.query('tercet_replica_lag_records{peer="a1"} > 0')), pause=0.2)
        cluster.kill("b1", "b2")
        prometheus.fires("TercetNoQuorum", "group", ["0"])
        cluster["c1"].kill()
        prometheus.fires("TercetClusterDown", "job", ["tercet"])
        return f"{alerts} alerts with their runbooks, {queries} queries of the dashboard"


setup_module = needs_prometheus
