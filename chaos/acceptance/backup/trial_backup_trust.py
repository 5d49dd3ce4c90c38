"""A backup through a mount that comes late, a clock that is a year ahead, and two stores of which one is set back.

Invariants: every key opens every point; no point is dated by the backup machine's clock alone; each store is judged by its own reports.
"""

import os
import shutil
import time
from datetime import datetime

import pytest
from kit import LONG_RTT_MS, Cluster, eventually
from kit.backups import JOURNAL, Backup, append, endpoint, tercet

YEAR = 365 * 86_400


def a_mount_that_comes_late(cluster, backup, safe):
    disk = cluster.dir / "disk"
    backup("run", "--once", "--key-file", safe)
    backup.url.rename(disk)
    for how in ([], ["--once"], ["--repair"]):
        assert "mounted" in backup("run", *how, code=3) and not backup.url.exists()
    service = backup.start("--begin")
    backup.wait_for_points(1, service)
    backup.url.rename(cluster.dir / "mount-point")
    disk.rename(backup.url)
    append(backup.node, "after-the-mount")
    backup.wait_for_points(3, service)
    service.terminate()
    assert service.wait(30) == 0 and "was exchanged" in (cluster.dir / "backup.log").read_text()
    backup("prune", "--keep", "0")
    (found,) = backup("verify", "--deep", *endpoint(backup.node), key=safe)["clusters"]
    assert [key["opens_every_point"] for key in found["keys"]] == [True, True], found


def a_clock_that_is_ahead(cluster, backup):
    """The nodes agree that it is a year earlier than this machine says."""
    warned = []
    point = backup("run", "--once", warnings=warned)["point"]
    assert abs(datetime.fromisoformat(point["time"]).timestamp() + YEAR - time.time()) < 600, point
    assert any("clock" in warning for warning in warned), warned
    assert backup("prune")["clusters"][0]["deleted_points"] == 0
    append(backup.node, "not-backed-up", 25)
    drill = ["restore", "drill", "--from", backup.url, "--key-file", backup.key, "--out"]
    report = tercet(*drill, cluster.dir / "live", *endpoint(backup.node))
    assert report["missing"] == 25 and 0 < report["rpo_ms"] < 600_000, report
    assert tercet(*drill, cluster.dir / "young", "--rpo", "10h", *endpoint(backup.node), code=6)["not_tested"]["rpo"]
    assert "not measured" in str(tercet(*drill, cluster.dir / "alone")["checks"])


def one_of_two_stores_is_set_back(cluster, north):
    south, copy, ask = Backup(cluster, cluster.dir / "south", north.node), cluster.dir / "copy", endpoint(north.node)
    shutil.copytree(north.url, copy)
    north("run", "--once")
    south("run", "--once")
    shutil.rmtree(north.url)
    copy.rename(north.url)
    verify, env = ["backup", "verify", "--from", north.url, "--key-file", north.key], {**os.environ, "TERCET_ENDPOINT": north.node.endpoint}
    (problem,) = tercet(*verify, env=env, code=5)["clusters"][0]["problems"]
    assert "set back" in problem, problem
    assert not tercet(*verify, "--offline", env=env)["compared"]
    south("verify", *ask)
    shutil.copytree(north.url, copy)
    north("run", "--once")
    north("verify", *ask)
    north.url.rename(cluster.dir / "north-disk")
    copy.rename(north.url)
    drill = ["restore", "drill", "--from", north.url, "--key-file", north.key, "--out", cluster.dir / "drill", *ask]
    assert "set back" in tercet(*drill, code=5)["verdict"]
    north("run", "--once")
    # The cluster knows a store that is not its youngest, too, and under other names.
    south.url.rename(cluster.dir / "south-disk")
    (cluster.dir / "link").symlink_to(cluster.dir)
    for url in (south.url, f"file://{south.url}/", cluster.dir / "link/south"):
        assert "--begin" in Backup(cluster, url, north.node)("run", "--once", code=3) and not south.url.exists()
    assert tercet("backup", "forget", "--store", north.url, *ask)["forgotten_by"] == 5
    assert tercet("status", *ask)["backup"]["url"] == str(south.url)
    assert "no node knows" in tercet("backup", "forget", "--store", north.url, *ask, code=2)


@pytest.mark.patient
@pytest.mark.covers("backup verify", "backup prune")
def trial(dir):
    with Cluster(dir, rtt_ms=LONG_RTT_MS, start=False) as cluster:
        cluster.start(env={"TERCET_TEST_CLOCK_SKEW_MS": str(-1_000 * YEAR)})
        backup, safe = Backup(cluster, dir / "north", cluster["a1"]), dir / "safe.key"
        tercet("keys", "new", safe)
        eventually(lambda: backup.node.client.create_journal(JOURNAL))
        append(backup.node, "first")
        a_mount_that_comes_late(cluster, backup, safe)
        a_clock_that_is_ahead(cluster, backup)
        one_of_two_stores_is_set_back(cluster, backup)
    return "both keys open every point, the nodes' clocks date them, and each store is judged alone"
