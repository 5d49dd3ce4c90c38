"""In a journal of class city, a look-up shows a payment that has asked for class geo only once the remote site has it."""

from functools import partial

import pytest
from kit import CITY, NEAR_RTT_MS, REMOTE_LINES, Cluster, eventually, expect_refusal, wait_for
from kit.protocol import GEO


@pytest.mark.long
def trial(dir):
    with Cluster(dir, lines=REMOTE_LINES, rtt_ms=NEAR_RTT_MS) as cluster:
        remote, client = cluster["c1"], cluster.leader().client
        look_up = partial(client.ask, "GetEntry", journal="j")
        client.create_journal("j")
        client.append("j", ["everywhere"], durability_class=GEO)
        cluster.cut_lines(True)
        expect_refusal(lambda: client.append("j", ["waiting"], durability_class=GEO, timeout=2))
        wait_for("the city has it", lambda: all(cluster[name].group().entries > remote.group().entries for name in CITY))
        client.append("j", ["here"])

        assert expect_refusal(lambda: look_up(key="waiting")).reason == "PLACEMENT_UNREACHABLE"
        for key in ("everywhere", "here"):
            assert look_up(key=key).entry.key == key
        cluster.cut_lines(False)
        assert eventually(lambda: look_up(key="waiting")).entry.key == "waiting"
