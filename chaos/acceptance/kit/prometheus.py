"""A real Prometheus with the files of node/deploy/monitoring."""

import json
import re
import shutil
import urllib.error
import urllib.parse

from kit import ROOT, enter_namespace, free_port, skip, wait_for

FILES = ROOT / "node/deploy/monitoring"


def replaced(text, pattern, new):
    text, count = re.subn(pattern, new, text)
    assert count, f"no {pattern}"
    return text


class Prometheus:
    """The shipped configuration, with the cluster's addresses and certificates."""

    def __init__(self, cluster):
        dir, self.port = cluster.dir / "prometheus", free_port()
        dir.mkdir()
        config, rules = (FILES / "prometheus.yml").read_text(), (FILES / "alerts.yml").read_text()
        config = replaced(config, "/etc/prometheus/tercet", str(cluster.pki.client("svc/prometheus")))
        config = replaced(config, r"targets: \[.*\]", "targets: " + json.dumps([f"127.0.0.1:{node.metrics}" for node in cluster]))
        config = replaced(config, r"_interval: \w+", "_interval: 500ms")
        rules = replaced(replaced(rules, r"for: \w+", "for: 1s"), r"\[2m\]", "[4s]")
        # A service's certificate of one minute is then due after a few seconds.
        rules = replaced(rules, "lifetime_seconds / 3", "lifetime_seconds * 0.85")
        rules = replaced(rules, r'(?<="undelivered_seconds"\} > bool )900', "1")
        (dir / "prometheus.yml").write_text(config)
        (dir / "alerts.yml").write_text(rules)
        command = ["prometheus", f"--config.file={dir}/prometheus.yml", f"--storage.tsdb.path={dir}/data"]
        cluster.spawn([*command, f"--web.listen-address=127.0.0.1:{self.port}"], log=dir / "prometheus.log")
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def get(self, path, **arguments):
        with self.opener.open(f"http://127.0.0.1:{self.port}/api/v1/{path}?{urllib.parse.urlencode(arguments)}", timeout=30) as answer:
            return json.load(answer)["data"]

    def query(self, expression):
        return [(series["metric"], float(series["value"][1])) for series in self.get("query", query=expression)["result"]]

    def scrapes_all(self):
        try:
            return len(self.query("up == 1")) == 5
        except urllib.error.URLError:
            return False

    def firing(self, name=None):
        labels = [alert["labels"] for alert in self.get("alerts")["alerts"] if alert["state"] == "firing"]
        return [one for one in labels if name in (None, one["alertname"])]

    def fires(self, name, label, expected):
        """Waits until the alert fires for exactly these values of a label."""
        try:
            wait_for(f"{name} fires for {expected}", lambda: sorted(one[label] for one in self.firing(name)) == expected, pause=0.2)
        except AssertionError:
            print(self.firing())
            raise


def needs_prometheus():
    """The trial runs in a namespace for small file systems, if one can be made."""
    if not shutil.which("prometheus"):
        skip("prometheus is not installed")
    enter_namespace()
