"""A backup in a directory, through kills, a second writer, pruning, damage, a store that is set back, and a takeover.

    python chaos/acceptance trial_backup [--mib 200]    so much payload before the first backup

Invariants: `--once` holds everything that was acknowledged; every damaged object is named and can be written again; a wrong key changes
nothing; after a prune the backup is at most 1.1 times the nodes' compressed units.
"""

import json
import os
import shutil

import pytest
from kit import LONG_RTT_MS, Cluster, Load, eventually, wait_for
from kit.backups import JOURNAL, PLANTED, Backup, append, cut, endpoint, tercet


def files(dir):
    return {str(path.relative_to(dir)): path.read_bytes() for path in dir.rglob("*") if path.is_file()}


def first_backup(cluster, backup, store, mib):
    a1 = cluster["a1"]
    eventually(lambda: a1.client.create_journal(JOURNAL))
    for batch in range(2 * mib):
        append(a1, f"old-{batch}", 16, PLANTED + os.urandom(16_000) + bytes(16_000))
        if batch in (0, 1):
            cut(a1)
    assert "holds no backup" in backup("verify", code=2) and not store.exists()
    assert not a1.status().HasField("backup")
    append(a1, "last")
    applied = [cluster.leader(group).group(group).applied_index for group in range(2)]
    warned = []
    first = backup("run", "--once", warnings=warned)
    assert all(group["last_index"] >= applied[group["group"]] for group in first["point"]["groups"]), first
    assert all(node.status().backup.url == str(store) for node in cluster)
    assert tercet("status", *endpoint(a1))["backup"]["url"] == str(store)
    # An idle leader adds a record, so the log may grow between two backups.
    for _ in range(5):
        again = backup("run", "--once", warnings=warned)
        if all(old["last_index"] == new["last_index"] for old, new in zip(first["point"]["groups"], again["point"]["groups"], strict=True)):
            break
        first = again
    assert again["written"] == {"units": 0, "tails": 0, "bytes": 0}
    assert [sum(words in warning for warning in warned) for words in ("a new backup begins", "only the key")] == [1, 1], warned
    assert not any(secret in content for content in files(store).values() for secret in (PLANTED, "工商银行".encode(), b"BANK-B"))


def wrong_keys_change_nothing(cluster, backup, store):
    before, wrong = files(store), cluster.dir / "wrong.key"
    tercet("keys", "new", wrong)
    for verb in (["run", "--once"], ["run"], ["run", "--repair"], ["verify"], ["list"], ["prune", "--keep", "0"]):
        assert "wrong key" in backup(*verb, key=wrong, code=78)
    assert "--key-file" in tercet("backup", "run", "--to", store, *endpoint(backup.node), code=78)
    assert "none.key" in backup("run", key=cluster.dir / "none.key", code=78)
    assert files(store) == before
    backup("run", "--repair", "--key-file", wrong)
    assert len(list(store.glob("*/keys/*/*"))) == 1, "a repair adds no key"


def kills_and_company(cluster, backup):
    load = Load(cluster, JOURNAL, clients=2, payload=PLANTED)
    backup.kill_often(20, lambda number: number % 5 or cut(backup.node))
    writers = [backup.start(), backup.start()]
    for _ in range(3):
        backup.wait_for_points(2, writers[0])
        cut(backup.node)
        backup("prune", "--keep", "0")
    load.stop()
    backup.wait_for_points(2, writers[1])
    for writer in writers:
        writer.terminate()
    assert [writer.wait(30) for writer in writers] == [0, 0]
    backup("prune", "--keep", "0")
    return backup.assert_has_everything()


def size_after_a_prune(cluster, backup, store):
    def compressed():
        groups = tercet("archive", "show", "--units", *endpoint(backup.node))["nodes"][-1]["groups"]
        return not any(group["uncompressed_units"] for group in groups) and [unit for group in groups for unit in group["files"]]

    cut(backup.node)
    backup("run", "--once")
    backup("prune", "--keep", "0")
    units, objects = wait_for("all units are compressed", compressed, patience=180, pause=0.5), files(store)
    assert {name.rsplit("-", 1)[1] for name in objects if "/units/" in name} == {unit["id"] for unit in units}
    assert [name.split("/")[1] for name in objects if "/units/" not in name and "/keys/" not in name] == ["points"], list(objects)
    ratio = sum(map(len, objects.values())) / sum(path.stat().st_size for path in cluster["c1"].dir.glob("archive/*/*.unit"))
    assert ratio <= 1.1, ratio
    return ratio


def damage_is_named_and_mended(backup, store):
    for name in ("one", "two"):
        append(backup.node, name)
        backup("run", "--once")
    for kind, at in (("units/0", 1), ("tails", 0), ("points", -2)):
        name = sorted(name for name in files(store) if f"/{kind}/" in name)[at]
        content = (store / name).read_bytes()
        (store / name).unlink()
        assert backup.damage() == [(name, "missing")]
        (store / name).write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
        assert backup.damage() == [(name, "damaged")]
        assert backup("run", "--repair")["repaired"] == [name]
        backup("verify")
    oldest = min(name for name in files(store) if "/units/0/" in name)
    for cut_short in (1, (store / oldest).stat().st_size):
        (store / oldest).write_bytes((store / oldest).read_bytes()[:-cut_short])
        assert backup("run", "--once")["repaired"] == [oldest]
    lost = [name for name in files(store) if "/units/0/" in name]
    for name in lost:
        (store / name).unlink()
    backup("prune", "--keep", "0", code=5)
    assert sorted(backup("run", "--once")["repaired"]) == sorted(lost)
    backup("verify")


def a_store_that_is_set_back(cluster, backup, store):
    shutil.copytree(store, cluster.dir / "copy")
    append(backup.node, "after-the-copy")
    backup("run", "--once")
    copy = Backup(cluster, f"file://{cluster.dir}/copy", backup.node)
    copy("verify")
    (problem,) = copy("verify", *endpoint(backup.node), code=5)["clusters"][0]["problems"]
    assert "set back" in problem, problem


def a_node_is_repaired_from_the_backup(cluster, backup):
    node = cluster["b2"]
    wait_for("b2 has units", lambda: node.group(0).archive.purged_records == backup.node.group(0).archive.purged_records)
    node.stop()
    units = sorted(node.dir.glob("archive/0/*.unit"))
    units[0].write_bytes(units[0].read_bytes()[:200])
    repair = ["archive", "repair", "--data-dir", node.dir, "--from", backup.url]
    assert "--key-file" in tercet(*repair, code=78)
    assert len(tercet(*repair, "--key-file", backup.key)["repaired"]) == 1
    shutil.rmtree(node.dir / "archive")
    assert len(tercet(*repair, "--key-file", backup.key)["repaired"]) >= len(units)
    tercet("archive", "verify", node.dir)
    node.start()


def takeover(cluster, backup):
    """The running backup knows only a node of the city, and follows the survivor."""
    c1, city = cluster["c1"], [node for node in cluster if node.name != "c1"]
    backup.node = cluster["a2"]
    writer = backup.start()
    backup.wait_for_points(1, writer)
    cluster.kill(*city)
    backup.node = c1
    assert "no leader" in backup("run", "--once", "--timeout", "3", code=1)

    def has_begun():
        is_planned, plan = c1.command("takeover", "--plan", "--json")
        return is_planned and c1.command("takeover", "--confirm", json.loads(plan)["plan_hash"])[0]

    wait_for("the takeover", has_begun, pause=0.5)
    append(c1, "new-epoch")
    wait_for("a point of the new epoch", lambda: backup.points()[-1]["epoch"] > 1)
    writer.terminate()
    assert writer.wait(30) == 0
    cut(c1)
    backup("run", "--once")
    backup("prune", "--keep", "0")
    assert [epoch["point_count"] for epoch in backup("list")["clusters"][0]["epochs"]] == [1, 1]
    backup("verify", "--deep", *endpoint(c1))
    # An ended epoch is checked, too, and can be given up.
    (ended,) = backup.url.glob("*/points/1-*")
    (point,) = ended.iterdir()
    point.write_bytes(point.read_bytes()[:-1])
    assert [found["object"] for found in backup("run", "--once", code=5)["damage"]] == [str(point.relative_to(backup.url))]
    for dir in backup.url.glob(f"*/*/{ended.name}"):
        shutil.rmtree(dir)
    backup("run", "--once")
    backup("verify", "--deep")
    # The old city goes on by itself, and must not be taken for the cluster.
    c1.kill()
    cluster.revive(*city)
    append(city[0], "old-epoch")
    backup.node = city[0]
    assert "has seen a takeover" in backup("run", "--once", "--timeout", "3", code=1)


@pytest.mark.long
def trial(dir, mib=3):
    with Cluster(dir, groups=2, rtt_ms=LONG_RTT_MS) as cluster:
        store = dir / "store" / "ledger"
        backup = Backup(cluster, store, cluster["c1"])
        first_backup(cluster, backup, store, mib)
        wrong_keys_change_nothing(cluster, backup, store)
        entries = kills_and_company(cluster, backup)
        ratio = size_after_a_prune(cluster, backup, store)
        damage_is_named_and_mended(backup, store)
        a_store_that_is_set_back(cluster, backup, store)
        a_node_is_repaired_from_the_backup(cluster, backup)
        takeover(cluster, backup)
    return f"{entries} entries through twenty kills; {ratio:.3f} times the compressed units"
