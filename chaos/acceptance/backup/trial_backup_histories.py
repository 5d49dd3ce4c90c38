"""The verdicts on a backup whose store was replaced, whose history was abandoned or cloned, or that has lost records.

Invariant: each number that a tool reports is compared with what the clients have booked, or with what the nodes still give them.
"""

import argparse
import json
import os
import shutil
from functools import partial

import pytest
from kit import (
    ALONE,
    SETUP_SEQS,
    Client,
    Pki,
    cases,
    eventually,
    flip_bit,
    grant,
    metrics_page,
    run_tercet,
    stop,
    tercet_says,
    unless_refused,
    wait_for,
)
from kit.backups import ACCEPT_LOSS, Backup, cut, endpoint, tercet
from kit.checkpoints import ACCESS, Named, Restore, checkpoint, heads_of
from kit.takeover import lose_the_city


def begin(cluster, journals, *flags):
    cluster.serve(*flags)
    cluster.registered()
    for journal in journals:
        eventually(partial(cluster["a1"].client.create_journal, journal))
    return cluster["a1"], Backup(cluster, cluster.dir.parent / "store", cluster["a1"])


def start_restored(restore, *more):
    """Returns the restored cluster's backup, at the original's URL."""
    restore.plan(*more)
    for node in restore.new:
        restore.run(node)
    restore.new.serve()
    backup = Backup(restore.new, restore.backup.url, restore.new["a1"])
    backup.key = restore.backup.key
    return backup


def drill(backup, *more, code=0):
    out = backup.cluster.dir / "drill"
    shutil.rmtree(out, ignore_errors=True)
    return tercet("restore", "drill", "--from", backup.url, "--key-file", backup.key, *endpoint(backup.node), "--out", out, *more, code=code)


def wait_for_remote(cluster):
    applied = cluster.leader().group().applied_index
    wait_for("c1 has everything", lambda: (group := cluster["c1"].group()) and group.applied_index >= applied)


def is_replaced(node):
    return any("was replaced" in warning for warning in wait_for("a status", node.status).warnings)


def mount(dir):
    with Named(dir, "bank") as cluster:
        node, backup = begin(cluster, ["one"])
        backup("run", "--once")
        assert not is_replaced(node)
        backup.url.rename(dir / "first-disk")
        backup("run", "--once", "--begin")
        assert all(map(is_replaced, cluster))
        cluster["c1"].kill()
        assert is_replaced(cluster["c1"].start())
        assert '\ntercet_backup_replaced{node="a1"} 1\n' in metrics_page(node)
        backup("run", "--once")
        wait_for_remote(cluster)
        acknowledge = ["backup", "forget", "--replaced", "--store", backup.url, *endpoint(node)]
        assert tercet(*acknowledge)["forgotten_by"] == 5 and node.status().backup.url == str(backup.url)
        tercet(*acknowledge, code=2)

        service = backup.start()
        backup.wait_for_points(1, service)
        backup.url.rename(dir / "disk")
        cluster.book(node, "unmounted", ["one"], 3)
        wait_for("the service misses its store", lambda: "tries again" in (cluster.dir / "backup.log").read_text())
        for how in ([], ["--once"], ["--repair"]):
            assert "mounted" in backup("run", "--existing", *how, code=3)
        assert not backup.url.exists()
        (dir / "disk").rename(backup.url)
        backup.wait_for_points(2, service)
        service.kill()
        backup.assert_has_everything()
        assert not any(map(is_replaced, cluster))

        # A store that has lost only its keys gets them back, and that is a replacement, too.
        backup.wait_for_points(1, backup.start())
        next(backup.url.glob("*/keys")).rename(dir / "keys")
        wait_for("the warning", lambda: is_replaced(node))


def roles(dir):
    with Named(dir, "bank", tls=True) as cluster:
        node, backup = begin(cluster, ["one"])
        certs, reader, auditor = (cluster.pki.client(who) for who in ("svc/backup", "svc/reader", "human/auditor"))
        cluster.pki.client("human/security")
        more = grant("svc/reader", "backup") + grant("human/auditor", "auditor")
        (dir / "access.toml").write_text(ACCESS + more + ALONE)
        assert node.command("access", "apply", str(dir / "access.toml"), certs="human-security")[0]
        node.cluster.wait_for_first_access_table()
        cut(node)
        backup("run", "--once", "--certs", certs)
        forget = ["backup", "forget", "--store", backup.url, *endpoint(node)]
        refusal = tercet(*forget, code=3)
        tercet(*forget, "--certs", certs)
        audit = partial(tercet_says, "audit", "export", *endpoint(node), "--certs", auditor)
        assert audit().count("forget") == 5, audit()
        assert "role backup" in refusal

        client = Client(node.client_port, credentials=Pki.credentials(reader))
        request = client.type("ReadCheckpointRequest")(step="READ", name=next(node.dir.glob("archive/0/*.unit")).name, offset=1)
        assert eventually(lambda: client.call("ReadCheckpoint", request, service="Admin")).piece
        wait_for("the read is audited", lambda: any("ReadLog" in line and "svc/reader" in line for line in audit().splitlines()), pause=1)
        run_tercet("audit", "verify", *endpoint(node), "--certs", auditor)


def abandoned(dir):
    with Named(dir, "bank") as cluster:
        node, backup = begin(cluster, ["one"])
        for number in range(5):
            cluster.book(node, f"both-{number}", ["one"], 3)
        earlier = Backup(cluster, dir / "earlier", node)
        earlier("run", "--once")
        wait_for_remote(cluster)
        cluster["c1"].kill()
        for number in range(5):
            cluster.book(node, f"city-{number}", ["one"], 2)
        eventually(partial(node.client.create_journal, "two"))
        cluster.book(node, "city", ["two"], 1)
        backup("run", "--once")
        remote = backup.node = earlier.node = lose_the_city(cluster)
        # The cluster has fewer entries than the backup, as many, and more.
        for count, missing in ((8, 8), (2, 10), (3, 13)):
            cluster.book(remote, f"remote-{count}", ["one"], count)
            report = drill(backup, code=5)
            assert report["missing"] == missing and f"it has {11 + SETUP_SEQS} entries" in report["verdict"], report
        assert drill(earlier)["missing"] == 13
        backup("run", "--once")
        assert drill(backup)["missing"] == 0


def clone(dir):
    with Named(dir, "production") as production, Named(dir, "clone") as copy:
        node, backup = begin(production, ["one"])
        production.book(node, "archived", ["one"], 3)
        cut(node)
        production.book(node, "both", ["one"], 3)
        original = backup("run", "--once")["cluster_id"]
        cloned = start_restored(Restore(backup, copy))
        copy.book(cloned.node, "rehearsal", ["one"], 5)

        def marks():
            cloned("run", "--once")
            backup("prune", "--keep", "0")
            return {one["cluster_id"]: (one["superseded_by"], one.get("forks", [])) for one in backup("list")["clusters"]}

        restored = cloned.node.status().cluster_id
        assert marks() == {original: (restored, []), restored: (None, [])}, "so far it looks like a real restore"
        forked = {original: (None, [restored]), restored: (None, [original])}
        backup("run", "--once")
        assert marks() == forked, "production is idle, but runs"
        production.book(node, "real", ["one"], 1)
        backup("run", "--once")
        assert marks() == forked
        shutil.rmtree(backup.url / restored)
        assert original in cloned("run", "--once", "--existing", code=3)


def is_readable(node, journal, seq):
    return bool(unless_refused(lambda: node.client.read(journal, from_seq=seq, to_seq=seq, consistency="LOCAL")))


def rollback(dir):
    """The cluster is started from older copies of its directories, so its epoch is the backup's."""
    with Named(dir, "bank") as cluster:
        node, backup = begin(cluster, ["one"])
        cluster.book(node, "both", ["one"], 3)
        for one in cluster:
            one.kill()
            shutil.copytree(one.dir, f"{one.dir}.copy")
        cluster.serve()
        cluster.book(node, "old", ["one"], 10)
        eventually(partial(node.client.create_journal, "two"))
        backup("run", "--once")
        for one in cluster:
            one.kill()
            shutil.rmtree(one.dir)
            os.rename(f"{one.dir}.copy", one.dir)
        cluster.serve()
        drill(backup, code=5)
        cluster.book(node, "new", ["one"], 8)
        assert drill(backup, code=5)["missing"] == 8


def hole(dir):
    """Journal `one` has two holes, `idle` ends in one, and `two` has none."""
    with Named(dir, "original") as original:
        node, first = begin(original, ["one", "two", "idle"])
        for number in range(12):
            original.book(node, f"old-{number}", ["one"], 4, os.urandom(8000))
        cut(node)
        original.book(node, "gone", ["one", "idle"], 5)
        cut(node)
        original.book(node, "later", ["one", "two"], 5)
        checkpoint(first)
    damaged, missing = sorted(first.url.glob("*/units/0/*"))
    flip_bit(damaged)
    missing.unlink()
    with Named(dir, "restored") as cluster:
        backup = start_restored(Restore(first, cluster), "--partial")
        cluster.book(backup.node, "new", ["one"], 2)
        backup("run", "--once", code=6)
        wait_for_remote(cluster)
        node = backup.node = lose_the_city(cluster)
        lost = sum(not is_readable(node, "one", seq) for seq in range(1, 61 + SETUP_SEQS))
        assert 5 < lost < 30
        backup("run", "--once", *ACCEPT_LOSS)
        refused = backup("verify", *endpoint(node), code=6)
        assert not refused["ok"]
        # An acceptance stays in a timer, so it must not cover one record more.
        records = sum(hole["last_index"] - hole["first_index"] + 1 for hole in refused["clusters"][0]["lost_records"])
        assert not backup("verify", *endpoint(node), "--accept-loss", str(records - 1), code=6)["ok"]
        assert backup("verify", "--deep", *endpoint(node), "--accept-loss", str(records))["ok"]
        cluster.book(node, "newest", ["one", "idle"], 1)
        assert drill(backup, "--accept-loss", str(records - 1), code=6)["verdict"].startswith("failed: lost on every node")
        report = drill(backup, "--accept-loss", str(records))
        assert (report["unreadable"], report["missing"]) == (lost + 5, 2), report
        run_tercet("drill", "verify", cluster.dir / "drill/report.json", *endpoint(node))

        file, certificate = dir / "position.json", tercet("certificate", "show", *endpoint(node))
        file.write_text(json.dumps(certificate))
        text = tercet_says("certificate", "verify", file, *endpoint(node), code=6)
        run_tercet("certificate", "verify", file, *endpoint(node), "--anyway=lost-records", "--reason", "no copy is left")
        assert f"one: {lost} entries (seq" in text and f"idle: 5 entries (seq {SETUP_SEQS + 1} to {SETUP_SEQS + 5})" in text, text
        for journal in certificate["journals"]:
            file.write_text(json.dumps(certificate | {"journals": [journal | {"chain_hash": "00" * 32}]}))
            run_tercet("certificate", "verify", file, *endpoint(node), code=5)
        verify = ["verify", *endpoint(node), "--allow-unreachable", "--journal"]
        assert f"{lost} entries (seq" in tercet_says(*verify, "one", code=1)
        run_tercet(*verify, "two", "--resume", dir / "two.json")
        assert f"0 entries after seq {SETUP_SEQS + 5}" in tercet_says(*verify, "two", "--resume", dir / "two.json")

        # A known hole excuses no other damage.
        unit = next((backup.url / report["cluster_id"]).glob("units/0/0-*"))
        flip_bit(unit, unit.stat().st_size // 3)
        assert "damaged" in drill(backup, code=5)["verdict"]


def offloaded(dir):
    with Named(dir, "bank") as cluster:
        key = cluster.dir / "backup.key"
        tercet("keys", "new", key)
        flags = ["--offload", dir / "store", "--single-store", "--offload-key-file", key, "--keep-local-days", "0"]
        node, backup = begin(cluster, ["one"], *flags)
        for count, payload in ((10, b""), (20, os.urandom(30_000))):
            cluster.book(node, f"unit-{count}", ["one"], count, payload)
            cut(node)
        from_the_hole = ["verify", *endpoint(node), "--journal", "one", "--resume", dir / "early.json"]
        run_tercet(*from_the_hole)
        cluster.book(node, "later", ["one"], 1000)
        verify = ["verify", *endpoint(node), "--journal", "one", "--resume", dir / "one.json"]
        run_tercet(*verify)
        backup("run", "--once", "--checkpoint", "never")
        wait_for("every node offloads", lambda: len(list(cluster.dir.glob("*/archive/0/*.head"))) == 10)
        # A restart empties the nodes' caches, from which the backup would repair the unit.
        stop(*cluster)
        unit = max(backup.url.glob("*/units/0/*"))
        intact = unit.read_bytes()
        flip_bit(unit, len(intact) // 2)
        cluster.serve(*flags)
        for _ in range(2):
            (damage,) = backup("run", "--once", code=5)["damage"]
            assert unit.name in damage["object"]
        assert heads_of(Restore(backup, Named(dir, "restored")).plan("--partial")) == cluster.heads()
        assert "not verified" in tercet_says(*verify, "--wait", "1", code=1)
        assert "not verified" in tercet_says(*from_the_hole, "--wait", "1", "--timeout", "5", code=1)
        unit.write_bytes(intact)
        backup("run", "--once")


STORIES = {story.__name__: story for story in (mount, abandoned, clone, rollback, hole, offloaded, roles)}


@pytest.mark.long
@cases(*STORIES, flag="--only")
def trial(dir):
    parser = argparse.ArgumentParser()
    parser.add_argument("--only", choices=STORIES)
    only = parser.parse_args().only
    for name in [only] if only else STORIES:
        (dir / name).mkdir()
        STORIES[name](dir / name)
