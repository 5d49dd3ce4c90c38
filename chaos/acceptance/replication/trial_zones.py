"""Zones and sites are added and retired as docs/operate/routine.md says, and nothing depends on the first day's topology afterwards.

c1 is replaced by d1 in a new site, under a load of class geo. The preferred zone is replaced by a new one, whose nodes have never heard of
c1. Then the city is lost, d1 takes over, and the failback brings back today's voters.
"""

import json
import subprocess
from pathlib import Path

import pytest
from kit import GEO, Cluster, Load, Node, eventually, run_tercet, wait_for
from kit.takeover import rejoin, take_over

# Declared long, so that seven nodes on a busy machine do not keep electing.
RTT_MS = 100.0
DRILL = """name = "zones"
mode = "live"
expect_outage = true
targets = { rto = "15s" }
steps = [{ do = "fault", kind = "cut", site = "north", for = "1s" }]
"""


class Operator:
    """Edits the files, and runs the commands."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.sites = {"a": "east", "b": "east", "c": "west"}
        self.learners: set[str] = set()

    def tercet(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return run_tercet(*arguments, "--endpoint", ",".join(node.endpoint for node in self.cluster.running()), code=None, timeout=120)

    def do(self, *arguments: str) -> str:
        """Repeats a command while a busy cluster refuses it, or its outcome is unknown."""

        def attempt() -> list[str] | None:
            done = self.tercet(*arguments)
            print(f"tercet {' '.join(arguments)}: {done.returncode} {(done.stdout + done.stderr).splitlines()[-1:]}")
            assert done.returncode in (0, 3, 4), done
            return [done.stdout] if done.returncode == 0 else None

        return str(wait_for(" ".join(arguments), attempt, pause=0.5)[0])

    def write_files(self) -> str:
        zones = list(self.sites)
        rtt = {f"{one}-{other}": RTT_MS for at, one in enumerate(zones) for other in zones[at + 1 :]}
        for node in self.cluster:
            tables = self.cluster.toml(node.name, sites=self.sites, rtt_ms=rtt).split("\n\n")
            for name in self.learners:
                tables = [one.replace('"voter"', '"learner"') if f'name = "{name}"' in one else one for one in tables]
            node.topology.write_text("\n\n".join(tables))
        return str(self.cluster["b1"].topology)

    def restart_all(self) -> None:
        for node in [node for node in self.cluster if node.is_running()]:
            assert node.stop() == 0
            node.start()
            wait_for(f"{node.name} follows", lambda node=node: (s := node.status()) and all(g.leader_id for g in s.groups))

    def add(self, zone: str, site: str, ids: dict[str, int]) -> None:
        """Steps 1 to 3."""
        self.sites[zone] = site
        self.learners = set(ids)
        self.cluster.nodes |= {name: Node(self.cluster, name, number, zone) for name, number in ids.items()}
        self.do("topology", "apply", self.write_files())
        self.restart_all()
        for name in ids:
            self.cluster[name].start("--join")
            self.do("member", "add", name)
            self.do("member", "promote", name)

    def remove(self, zone: str) -> list[Node]:
        """Step 4."""
        gone = [node for node in self.cluster if node.zone == zone]
        for node in gone:
            self.do("member", "remove", node.name)
            assert node.stop() == 0
        return gone

    def retire(self, gone: list[Node]) -> None:
        """Steps 5 and 6."""
        zone = gone[0].zone
        del self.sites[zone]
        self.learners = set()
        for node in gone:
            del self.cluster.nodes[node.name]
        self.do("topology", "apply", self.write_files())
        assert "holds this already" in self.do("topology", "apply", self.write_files())
        self.restart_all()
        self.cluster.whole()
        status = self.do("status")
        assert not any(word in status for word in (f"zone {zone}", gone[0].name, "warning")), status
        self.do("member", "remove", gone[0].name)


@pytest.mark.long
def trial(dir: Path) -> str:
    with Cluster(dir, groups=2, rtt_ms=dict.fromkeys(("a-b", "a-c", "b-c"), RTT_MS), tail="[drills]\nallow = true") as cluster:
        operator = Operator(cluster)
        for journal in "jk":
            cluster["b1"].client.create_journal(journal, durability_class=GEO)
        operator.add("d", "north", {"d1": 6})
        loads = [Load(cluster, journal, clients=1, through="b1") for journal in "jk"]
        wait_for("load", lambda: all(load.acknowledged > 5 for load in loads))
        gone = operator.remove("c")
        at = [load.acknowledged for load in loads]
        wait_for("class geo goes on", lambda: all(load.acknowledged > n + 5 for load, n in zip(loads, at, strict=True)))
        for load in loads:
            load.stop()
        # c1 is still in the files, and nobody waits for it.
        assert "nothing is left" in operator.do("failback", "--plan")
        (dir / "drill.toml").write_text(DRILL)
        assert operator.do("drill", "check", str(dir / "drill.toml")).endswith("during step 1, class geo is refused\n")
        # No leader is lost, so the targets are not tested.
        done = operator.tercet("drill", "run", str(dir / "drill.toml"), "--out", str(dir / "report"))
        assert done.returncode == 6 and "drill zones: passed" in done.stderr, done
        operator.do("drill", "heal")
        operator.retire(gone)

        operator.add("e", "east", {"e1": 7, "e2": 8})
        operator.do("evacuate", "a")
        operator.retire(operator.remove("a"))
        operator.do("switchover", "--to", "e")
        operator.do("switchover", "--to", "b")
        assert not cluster.leader().status().HasField("leader_preference"), "b is the preferred zone"
        operator.do("policy", "set", "--budget-seconds", "77")
        receipt = eventually(lambda: cluster["b1"].client.append("j", ["last"]))[0]
        assert "d" in receipt.attestation.zones and not receipt.attestation.degraded, receipt

        city = [node for node in cluster if node.zone != "d"]
        cluster.kill(*city)
        assert json.loads(operator.do("takeover", "--plan", "--json"))["lost_zones"] == ["b", "e"]
        take_over(cluster["d1"])
        assert cluster["d1"].client.read("j")[-1].entry.key == "last"
        missing = operator.tercet("failback")
        assert missing.returncode == 1 and "not back yet: b1, b2, e1, e2;" in missing.stderr, missing
        for node in city:
            done = rejoin(node, cluster["d1"].endpoint)
            assert done.returncode == 0, done
            # The first voter by preference must not form a group anew, with or without --join.
            node.start(*([] if node.name == "b1" else ["--join"]))
        assert "votes again" in operator.do("failback")
        cluster.whole()
        for journal in "jk":
            receipt = eventually(lambda journal=journal: cluster["b1"].client.append(journal, ["back"]))[0]
            assert "d" in receipt.attestation.zones and not receipt.attestation.alone, receipt
            operator.do("verify", "--journal", journal)
        return f"errors of class geo while c1 was removed: {[load.errors for load in loads]}"
