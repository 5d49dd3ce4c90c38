"""A backup in SeaweedFS, behind a proxy that is slow, answers 503, cuts transfers and pages listings. `weed` must be on the path.

Invariants: appends go on and the backup resumes; without credentials no request is made; a lost or flipped object is named and mended.
"""

import os
import shutil

import pytest
from kit import LONG_RTT_MS, Cluster, Load, eventually, wait_for
from kit.backups import JOURNAL, PLANTED, Backup, append, cut
from kit.stores import BUCKET, FaultyStore, InstanceMetadata, SeaweedFs, environment

PREFIX = "city/ledger"
FAULTS = {"slow": 0.05, "503": 0.15, "cut": 0.1, "unanswered": 0.05}


def credentials(backup, proxy):
    metadata = InstanceMetadata()
    mock = f"http://127.0.0.1:{metadata.port}"
    none = environment(proxy.port, AWS_ACCESS_KEY_ID=None, AWS_SECRET_ACCESS_KEY=None, AWS_METADATA_ENDPOINT=mock, AWS_EC2_METADATA_SERVICE_ENDPOINT=mock)
    for verb in ("run", "verify", "list", "prune"):
        assert "--instance-credentials" in backup(verb, env=none, code=2)
    assert (proxy.seen["requests"], metadata.asked) == (0, [])
    wrong = environment(proxy.store.port, AWS_SECRET_ACCESS_KEY="wrong")
    assert "403" in backup("run", "--once", "--timeout", "2", env=wrong, code=1)
    backup("run", "--once", "--instance-credentials", env=none)
    assert metadata.asked[-1].endswith("/role"), metadata.asked


def through_faults(cluster, backup, proxy):
    load, writer = Load(cluster, JOURNAL, clients=2, payload=PLANTED), backup.start()
    proxy.faults = FAULTS
    while min(proxy.seen[fault] for fault in (*FAULTS, "cut uploads")) < 2:
        cut(backup.node)
        backup.wait_for_points(1, writer)
    proxy.faults = {"503": 1}
    before = load.acknowledged
    assert "503" in backup("run", "--once", "--timeout", "2", code=1)
    proxy.faults = {"stall": 1}
    writer.kill()
    assert "no answer" in backup("run", "--once", "--timeout", "2", code=1)
    proxy.faults = {"503": 1}
    writer, refused = backup.start(), proxy.seen["503"]
    wait_for("the store is away for many requests", lambda: proxy.seen["503"] > refused + 10 and load.acknowledged > before)
    proxy.faults = {}
    backup.wait_for_points(1, writer)
    writer.terminate()
    assert writer.wait(30) == 0
    backup.kill_often(20, lambda number: number % 7 or cut(backup.node))
    load.stop()
    proxy.faults = FAULTS
    backup("prune", "--keep", "0")
    entries = backup.assert_has_everything()
    proxy.faults = {}
    assert proxy.seen["further pages"] > 0
    return entries


def damage_is_named_and_mended(backup, store):
    append(backup.node, "tail")
    backup("run", "--once")
    names = store.names(PREFIX)
    assert not any(PLANTED in store.get(name) for name in names)
    unit, tail = (max(name for name in names if kind in name) for kind in ("/units/", "/tails/"))
    content = store.get(tail)
    store.put(tail, content[:-1] + bytes([content[-1] ^ 1]))
    store.delete(unit)
    expected = [(tail.removeprefix(f"{PREFIX}/"), "damaged"), (unit.removeprefix(f"{PREFIX}/"), "missing")]
    assert backup.damage() == expected
    assert sorted(backup("run", "--repair")["repaired"]) == [name for name, _ in expected]
    store.put(unit, b"")
    assert backup.damage() == [(expected[1][0], "damaged")]
    assert backup("run", "--once")["repaired"] == [expected[1][0]]
    backup("verify")
    append(backup.node, "unconditional")
    backup("run", "--once", env={**backup.env, "AWS_CONDITIONAL_PUT": "disabled"})
    assert len(backup("list", "--limit", "1000")["clusters"][0]["epochs"][0]["points"]) == sum("/points/" in name for name in store.names(PREFIX))


@pytest.mark.stage("store")
def trial(dir):
    with SeaweedFs(shutil.which("weed"), dir / "weed") as store, Cluster(dir, rtt_ms=LONG_RTT_MS) as cluster:
        a1, proxy = cluster["a1"], FaultyStore(store)
        eventually(lambda: a1.client.create_journal(JOURNAL))
        append(a1, "large", 16, os.urandom(30_000))
        store.wait_until_writable()
        backup = Backup(cluster, f"s3://{BUCKET}/{PREFIX}", a1, environment(proxy.port))
        credentials(backup, proxy)
        entries = through_faults(cluster, backup, proxy)
        damage_is_named_and_mended(backup, store)
    return f"{entries} entries; the proxy saw {dict(proxy.seen)}"
