"""Loses the city, and takes over at the remote site."""

import json
import re
from functools import partial

from kit import CITY, GEO, Client, Refused, Workers, run_tercet, wait_for

# Without the remote site, class geo is soon acknowledged as city.
ADAPTIVE = """
[durability]
geo_regime = "adaptive"
degrade_after_ms = 500
budget = { entries = 100000, seconds = 600 }
"""


def plan_of(node):
    return json.loads(node.says("takeover", "--plan", "--json"))


def take_over(node, *how):
    """Confirms until nothing speaks against it: right after the loss the city is not known to be silent yet."""
    plan = plan_of(node)["plan_hash"]
    refused = []

    def attempt():
        done, said = node.command("takeover", "--confirm", plan, *how)
        refused.append(said)
        return done or None

    wait_for(f"the takeover: {refused[-1:]}", attempt)


def refused_takeover(node, *arguments):
    return node.refuses("takeover", *arguments)


def accept(node, last):
    """Confirms that everything after this entry is given up. Returns the plan, and the answer to the confirmation."""
    accepted = ["--accept-loss", f"0:{last}"]
    said = node.says("takeover", "--plan", *accepted)
    confirm = re.search(r"tercet takeover (--confirm .*)", said).group(1).split()
    assert confirm[2:] == accepted, said
    return said, wait_for("the city is silent for long enough", lambda: "restart it" in (answer := refused_takeover(node, *confirm)) and answer)


def rejoin(node, endpoint):
    return run_tercet("rejoin", "--data-dir", node.dir, "--endpoint", endpoint, code=None, timeout=60)


class Writers(Workers):
    """Clients that append one entry after the other until the city is gone, and remember what they were promised."""

    def __init__(self, cluster, journal, clients=8):
        self.geo, self.city = {}, {}
        super().__init__(partial(self._run, cluster, journal), clients, patience=30)

    def _run(self, cluster, journal, n, stopped):
        client, count, own = Client(cluster["a1"].client_port), 0, self.geo if n % 2 else self.city
        while not stopped.is_set():
            count += 1
            try:
                receipt = client.append(journal, [f"{n}-{count}"], durability_class=GEO if n % 2 else 0, timeout=5.0)[0]
            except Refused:
                stopped.wait(0.01)
                continue
            if own is self.city or not receipt.attestation.degraded:
                own[receipt.key] = (receipt.seq, receipt.chain_hash)
        client.close()


def lose_the_city(cluster):
    """Kills the city, starts the remote node if it is down, and lets it take over. Returns that node."""
    cluster.kill(*CITY)
    remote = cluster["c1"]
    if not remote.is_running():
        remote.start().wait_status()
    take_over(remote)
    return remote
