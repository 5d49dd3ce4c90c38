"""The city is lost, and the log of the only node that is left is damaged: what follows the damage is given up, but only by name.

Was: the disk lost more before the restart, and the node gave up more than anybody had accepted.
"""

import json
import re

from kit import CITY, NEAR_RTT_MS, SETUP_SEQS, Cluster, wait_for
from kit.damage import flip_in_log
from kit.runbooks import assert_shown
from kit.takeover import accept, plan_of, refused_takeover

ENTRIES = 300
DAMAGED, DAMAGED_LATER = "before-200", "before-100"


def trial(dir):
    with Cluster(dir / "loss", rtt_ms=NEAR_RTT_MS) as cluster:
        remote, leader = cluster["c1"], cluster.leader()
        leader.client.create_journal("j")
        for n in range(ENTRIES):
            leader.client.append("j", [f"before-{n}"])
        wait_for("c1 has all", lambda: (g := remote.group()) and g.entries == SETUP_SEQS + ENTRIES)
        cluster.kill(*CITY, "c1")
        flip_in_log(remote.dir, DAMAGED)
        remote.start().wait_status()

        plan = plan_of(remote)
        last = plan["groups"][0]["intact_index"]
        assert last and "entry" in plan["groups"][0]["damaged"], plan
        # Nothing is given up unless somebody says so, and nobody can say more than is necessary.
        assert f"--accept-loss 0:{last}" in refused_takeover(remote, "--confirm", plan["plan_hash"])
        assert f"--accept-loss 0:{last}" in refused_takeover(remote, "--plan", "--accept-loss", f"0:{last - 10}")
        assert remote.status().standing == "member"
        planned, confirmed = accept(remote, last)
        assert_shown("--accept-loss 0:214 --plan", planned)
        assert_shown("--accept-loss 0:214 --confirm", confirmed)
        assert "given up for this takeover" in refused_takeover(remote, "--abort")

        remote.stop()
        flip_in_log(remote.dir, DAMAGED_LATER)
        remote.start().wait_status()
        said = refused_takeover(remote, "--resume")
        last = int(re.search(r"--accept-loss 0:(\d+)", said).group(1))
        assert not list(remote.dir.glob("given-up-*")), "entries are given up that nobody has named"
        accept(remote, last)

        remote.stop()
        for _ in range(2):  # a second start finds it done
            remote.start().wait_status()
            remote.kill()
        remote.start().wait_status()
        assert_shown("--resume", remote.says("takeover", "--resume"))
        keys = [record.entry.key for record in remote.client.read_appended("j")]
        assert keys == [f"before-{n}" for n in range(100)], (len(keys), keys[-1:])
        remote.client.append("j", [DAMAGED], timeout=20)
        assert list((remote.dir / "given-up-2" / "log").glob("*.seg")), "the old log is kept"
        said = remote.says("certificate", "show", "--json")
        unknown = [one["what"] for one in json.loads(said)["statements"] if one["certainty"] == "unknown"]
        assert f"receipts of any class after entry {last} of the log" in unknown, unknown
        remote.stop()
        remote.start()
        wait_for("it leads again", lambda: (g := remote.group()) and g.role == "leader")
        assert len(remote.client.read_appended("j")) == 101
        return f"200 of {ENTRIES} entries were given up by name, and {last} log entries are kept"
