"""The console's slow checks in Chromium: two of the shipped drills, a journal of many pages, a hold's deadline, and restarts without a quorum.

    python chaos/acceptance console_outages [PICTURES]

It needs the tools of console_browser.py. PICTURES/console.png is the picture of docs/console.png.
"""

import subprocess
import time
from pathlib import Path

import pytest
from kit import DAY, EXIT_REFUSED, ROOT, SIX_NODES, TERCET, Cluster, run_tercet, wait_for
from kit.console import Browser, append, declaration, payment, start_console


class Steps(Browser):
    def __init__(self, cluster: Cluster):
        self.cluster = cluster
        self.drill: subprocess.Popen[bytes] | None = None
        self.began_us = 0

    def begin_drill(self, name: str) -> None:
        command = [TERCET, "drill", "run", ROOT / f"node/drills/{name}.toml", "--out", self.cluster.dir / name, "--endpoint", self.cluster.endpoints]
        self.began_us = time.time_ns() // 1_000
        self.drill = self.cluster.spawn(command, log=self.cluster.dir / f"{name}.log")

    def lose_the_leaders_zone(self) -> str:
        zone: str = self.cluster.whole().leader().zone
        self.begin_drill("leader-zone-loss")
        return zone

    def cut_the_city_link(self) -> None:
        self.begin_drill("city-link-cut")

    def end_drill(self) -> int:
        """Returns when its fault began to end, in milliseconds. A busy machine may miss the drill's target."""
        assert self.drill
        self.drill.wait(120)
        ends = ([event.at_us for event in node.client.admin("ListEvents").events if event.kind == "fault_ended"] for node in self.cluster.whole())
        return min(at_us for own in ends for at_us in own if at_us > self.began_us) // 1_000

    def pay_and_undo(self) -> None:
        """A statement of two pages, a returned payment, and a hold."""
        node, journal = self.cluster["a1"], ("--journal", "paged")
        node.says("journal", "create", "paged", "--currency", "CNY", "--business-date", DAY, "--class", "city")
        append(node.client, "paged", [declaration("SENDER", 10**9), declaration("RECEIVER", 10**9)])
        append(node.client, "paged", [payment(f"k-{n}", "SENDER", "RECEIVER", n, references={"transaction_id": f"TX-{n}"}) for n in range(1, 511)])
        append(node.client, "paged", [payment("held", "SENDER", "RECEIVER", 700, kind="HOLD")])
        node.says("reverse", *journal, "--key", "k-1", "--return")

    def place_a_brief_hold(self) -> None:
        node = self.cluster["a1"]
        node.says("journal", "create", "switch", "--currency", "CNY", "--business-date", DAY)
        node.says("journal", "amend", "--journal", "switch", "--own-hold-timeouts")
        hold = payment("brief", "PAYER-BANK", "PAYEE-BANK", 100, kind="HOLD", hold={"timeout_seconds": 10})
        append(node.client, "switch", [declaration("PAYER-BANK", 10_000), declaration("PAYEE-BANK", 0), hold])

    def leave_two_and_restart_one(self) -> None:
        survivors = [self.cluster["c1"], self.cluster["c2"]]
        read = ("read", "--journal", "switch", "--local")
        wait_for("the remote site has the hold", lambda: all("brief" in node.command(*read)[1] for node in survivors))
        self.cluster.kill("a1", "a2", "b1", "b2")
        wait_for("c1 has long been without a quorum", lambda: self.cluster["c1"].group().without_quorum_ms > 5_000)
        self.cluster["c2"].restart().wait_status()

    def leave_the_restarted_one(self) -> None:
        self.cluster.kill("c1")
        done = run_tercet("read", "--journal", "switch", "--local", "--timeout", "1", "--endpoint", self.cluster["c2"].endpoint, code=EXIT_REFUSED)
        assert "RECOVERING" in done.stderr, done.stderr

    def bring_a_majority_back(self) -> None:
        self.cluster.revive("a1", "b1", "c1")


@pytest.mark.long
@pytest.mark.stage("console-outages")
def trial(dir: Path) -> str:
    with Cluster(dir, tls=False, name="tercet", nodes=SIX_NODES, tail="[drills]\nallow = true\n") as cluster:
        Steps(cluster).look("outages", {"auditor": start_console(cluster), "endpoint": cluster.endpoints})
    return "the headline throughout two drills, pages and vouchers, a hold that times out, and restarted nodes without a quorum, in two languages"
