"""Below level 6, a look-up may have shown a payment that still waited for the remote site. Salvage asks about it."""

import pytest
from kit import CITY, NEAR_RTT_MS, REMOTE_LINES, Cluster, expect_refusal, wait_for
from kit.protocol import GEO
from kit.takeover import take_over


@pytest.mark.long
def trial(dir):
    with Cluster(dir, lines=REMOTE_LINES, rtt_ms=NEAR_RTT_MS, start=False) as cluster:
        cluster.start_all("--form-level", "5").whole()
        remote, leader = cluster["c1"], cluster.leader()
        leader.client.create_journal("j")
        leader.client.append("j", ["everywhere"], durability_class=GEO)
        cluster.cut_lines(True)
        expect_refusal(lambda: leader.client.append("j", ["shown"], durability_class=GEO, timeout=2))
        wait_for("the city has it", lambda: all(cluster[name].group().entries > remote.group().entries for name in CITY))
        cluster.kill(*CITY)
        take_over(remote)
        salvage = ("salvage", *(str(cluster[name].dir) for name in CITY), "--book", "--final")
        said = remote.refuses(*salvage)
        assert "j:shown" in said and "may have shown it" in said, said
        remote.refuses(*salvage, "--accept", "j:shown")
        assert remote.client.read("j")[-1].entry.key == "shown"
