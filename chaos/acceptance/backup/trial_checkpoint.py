"""Restores from checkpoints: with TLS, an access table, encryption, a takeover and cuts; with old units left offloaded; and past damage.

    python chaos/acceptance trial_checkpoint
    python chaos/acceptance trial_checkpoint --only damage    or `story`, or `hole`
    python chaos/acceptance trial_checkpoint --s3             the story in SeaweedFS; `weed` must be on the path

Invariant: what is restored is compared with the receipts that the clients got, and with a replay that uses no checkpoint.
"""

import argparse
import contextlib
import os
import shutil
from functools import partial

import pytest
from kit import ALONE, CITY, Refused, cases, eventually, expect_refusal, flip_bit, stop, wait_for
from kit.backups import ACCEPT_LOSS, Backup, cut, tercet
from kit.checkpoints import ACCESS, JOURNALS, Named, Restore, assert_known, checkpoint, heads_of, starts
from kit.stores import BUCKET, SeaweedFs, environment
from kit.takeover import take_over


def story(dir, url, env):
    node_key = dir / "node.key"
    tercet("keys", "new", node_key)
    with Named(dir, "original", groups=2, tls=True) as original:
        original.serve("--key-file", node_key)
        original.registered()
        node, certs = original["a1"], original.pki.client("svc/backup")
        original.pki.client("human/security")
        (dir / "access.toml").write_text(ACCESS + ALONE)
        node.says("access", "apply", str(dir / "access.toml"), certs="human-security")
        original.wait_for_first_access_table()
        backup = Backup(original, url, node, {**env, "TERCET_CERTS": str(certs)})
        backup.key = shutil.copy(backup.key, dir)
        for journal in JOURNALS:
            eventually(partial(node.client.create_journal, journal, 2))
        original.book(node, "oldest", JOURNALS)
        expect_refusal(lambda: node.client.admin("ReadCheckpoint"), "PERMISSION_DENIED")
        assert backup("run", "--once")["checkpoints"] == []
        cut(node)
        first = checkpoint(backup)
        original.book(node, "between")
        between, time_us = original.heads(), original.receipts["two"][-1].recorded_at_us
        original.book(node, "later")
        cut(node)
        second = checkpoint(backup)

        # The checkpoints of the former epoch serve until the new one has its own.
        original.kill(*CITY)
        node = backup.node = original["c1"]
        take_over(node)
        original.book(node, "alone")
        backup("run", "--once", "--checkpoint", "never")
        restore = Restore(backup, Named(dir, "restored", groups=2))
        plan = restore.same_as_replay()
        assert starts(plan) == second and heads_of(plan) == original.heads(), plan
        third = checkpoint(backup)
        original.book(node, "newest")
        backup("run", "--once", "--checkpoint", "never")
    (cluster,) = backup("verify", "--deep")["clusters"]
    assert [point["replayed"]["checkpoints"] for point in cluster["points"]] == [4, 6], cluster

    for cut_at in (["--until", time_us], ["--through", f"two:{between['two'][0]}"]):
        plan = restore.same_as_replay(*cut_at)
        assert starts(plan) == first and heads_of(plan) == between, plan
        plain = restore.new["a1"]
        assert "--unencrypted" in restore.run(plain, code=78) and not list(plain.dir.parent.glob(f"{plain.dir.name}*/"))
        assert not restore.run(plain, "--unencrypted")["encrypted"]
    assert starts(restore.same_as_replay("--through", "one:1")) == set()
    assert "new name" in tercet("restore", "plan", "--from", url, *restore.key, "--topology", node.topology, "--out", restore.file, code=2, env=env)
    assert backup("prune", "--keep", "0")["clusters"][0]["deleted_checkpoints"] == 2
    assert heads_of(restore.same_as_replay("--until", time_us)) == between
    assert all(start["old_objects_read"] for start in restore.plan()["checkpoints"])
    plan = restore.same_as_replay()
    assert starts(plan) == third and "NOT READ" in " ".join(plan["notes"]) and "svc/backup" in plan["access"], plan

    # The city leaves its old units in the original's backup, and c1 copies them.
    with restore.new as restored:
        restored.secure()
        for node in restored:
            restore.run(node, "--node-key-file", node_key, *(["--offload"] if node.name in CITY else []))
            assert {path.suffix for path in node.dir.glob("archive/*/*-*")} == ({".head"} if node.name in CITY else {".unit"})
        again = partial(restore.run_again, restored["a1"])
        assert not again("--node-key-file", node_key, "--offload")["created"]
        assert "Repeat --offload" in again("--node-key-file", node_key, code=2)
        assert "--node-key-file" in again("--offload", code=78)
        head = min(restored["a1"].dir.glob("archive/*/*.head"))
        flip_bit(head)
        assert head.name in again("--node-key-file", node_key, "--offload", code=5)
        flip_bit(head)
        os.environ.update(env)
        restored.serve("--key-file", node_key, "--offload", url, "--single-store", "--offload-key-file", backup.key, "--keep-local-days", "0")
        assert_known(restored["a1"], original.receipts)
        assert not any(restored["a1"].dir.glob("archive/*/*.unit")) and not any(restored["c1"].dir.glob("archive/*/*.head"))
        restored.receipts = original.receipts
        restored.book(restored["a1"], "new")

        # Its own backup needs nothing of the original's.
        again = Backup(restored, url, restored["a1"], {**env, "TERCET_CERTS": str(restored.pki.client("svc/backup"))})
        again.key = backup.key
        own = again("run", "--once", "--checkpoint", "always")["cluster_id"]
        again("verify", "--deep", "--cluster", own)
        if "://" not in url:
            shutil.rmtree(f"{url}/{plan['backup']['cluster_id']}")
        wait_for("c1 offloads to the new backup", lambda: any(restored["c1"].dir.glob("archive/*/*.head")))
        assert_known(restored["b1"], restored.receipts)
        assert heads_of(Restore(again, Named(dir, "third", groups=2)).same_as_replay("--cluster", own)) == restored.heads()


def damage(dir):
    with Named(dir, "damaged") as cluster:
        cluster.serve()
        cluster.registered()
        node = cluster["a1"]
        backup = Backup(cluster, str(dir / "damaged-store"), node)
        eventually(partial(node.client.create_journal, "one"))
        taken = []
        for name in ("oldest", "later"):
            for number in range(8):
                cluster.book(node, f"{name}-{number}", ["one"], 4, os.urandom(8000))
            cut(node)
            taken.append(checkpoint(backup))
        beside = Backup(cluster, str(dir / "running-store"), node)
        running = beside.start("--checkpoint", "always")
        wait_for("a running backup takes a checkpoint", lambda: '"checkpoints/' in (cluster.dir / "points.log").read_text())
        beside.wait_for_points(1, running)
        running.kill()
        assert beside("verify", "--deep")["clusters"][0]["points"][0]["replayed"]["checkpoints"] == 1
        restore, store = Restore(backup, Named(dir, "mended")), dir / "damaged-store"

        # Any damage to a checkpoint costs time, and nothing else. A plan that has not read it leaves that to the run.
        newest = next(iter(taken[1])).rsplit("/", 1)[1]
        for path in [*store.glob(f"*/checkpoints/*/0/{newest}"), *store.glob(f"*/state/*/0/{newest}-*")]:
            intact, warnings = path.read_bytes(), []
            assert starts(restore.plan("--quick")) == taken[1]
            flip_bit(path, 70)
            restore.run(restore.new["a1"], warnings=warnings)
            assert any("passed over" in warning for warning in warnings), warnings
            plan = restore.plan()
            assert starts(plan) == taken[0] and heads_of(plan) == cluster.heads(), plan
            assert [name for name, _ in backup.damage()] == [str(path.relative_to(store))]
            backup("prune", "--keep", "0", code=5)
            path.write_bytes(intact)
        flip_bit(path, 70)
        assert backup("run", "--repair")["checkpoints"]
        backup("verify", "--deep")
        cluster.book(node, "last", ["one"])
        checkpoint(backup)

    # A lost tail shows in a quick plan, and a checkpoint tells what a rebuilt point lacks.
    copy = shutil.copytree(store, dir / "tailless")
    for tail in copy.glob("*/tails/*/0/*"):
        tail.unlink()
    restore.plan("--quick", url=copy, code=5)
    shutil.rmtree(next(copy.glob("*/points")))
    assert "A checkpoint shows" in " ".join(restore.plan("--rebuild", url=copy)["notes"])

    # With the cluster gone, a block of an old unit costs only its own records, and never goes unsaid.
    unit = min(store.glob("*/units/0/*"))
    flip_bit(unit)
    assert unit.name in restore.plan(code=5)
    restore.plan("--quick")
    assert "--partial" in restore.run(restore.new["a1"], code=5) and not restore.new["a1"].dir.exists()
    serves_around_a_hole(restore, cluster)
    unit.unlink()
    restore.plan("--quick", code=5)
    assert heads_of(restore.plan("--partial")) == cluster.heads()
    restore.run(restore.new["a1"])


def serves_around_a_hole(restore, original):
    plan = restore.plan("--partial")
    assert heads_of(plan) == original.heads() and "PARTIAL RESTORE" in " ".join(plan["notes"]), plan
    ((first, last),) = plan["checkpoints"][0]["lost_records"]
    assert last - first < 4, plan
    with restore.new as restored:
        for node in restored:
            restore.run(node)
        restored.serve()
        node, receipts = restored["a1"], original.receipts["one"]
        for one in (receipts[0], receipts[-1]):
            (found,) = eventually(partial(node.client.read, "one", from_seq=one.seq, to_seq=one.seq))
            assert found.chain_hash == one.chain_hash
        (new,) = eventually(partial(node.client.append, "one", ["new"]))
        assert new.seq == receipts[-1].seq + 1
        done, said = node.command("balance", "--journal", "one", "BANK-B")
        assert done and f"{len(receipts) + 1}.00" in said, said
        node.kill()
        assert not restore.run_again(node)["created"], "planned holes, and what the node has added, are no damage"


def hole(dir):
    """A block is lost on every node and in the store. That store and a new one both get a backup that restores."""
    with Named(dir, "holed") as cluster:
        cluster.serve()
        cluster.registered()
        node = cluster["a1"]
        old, new = (Backup(cluster, str(dir / name), node) for name in ("old-store", "new-store"))
        eventually(partial(node.client.create_journal, "one"))
        for number in range(12):
            cluster.book(node, f"oldest-{number}", ["one"], 4, os.urandom(8000))
        cut(node)
        cluster.book(node, "later", ["one"])
        old("run", "--once")
        for one in cluster:
            wait_for(f"{one.name} has compressed", lambda one=one: (group := one.group()) and group.archive.purged_records and not group.archive.uncompressed_units)
        # A clean stop writes a checkpoint, so the next start reads no unit.
        stop(*cluster)
        for unit in [*cluster.dir.glob("*/archive/0/0-*.unit"), *(dir / "old-store").glob("*/units/0/0-*")]:
            flip_bit(unit)
        cluster.serve()
        for one in cluster:
            with contextlib.suppress(Refused):
                one.client.read("one", consistency=1)
        wait_for("every node has a hole", lambda: all((group := one.group()) and group.archive.holes for one in cluster), patience=180)
        cluster.book(node, "newest", ["one"])
        new("run", "--once", "--checkpoint", "never", code=5)
        new("verify", code=5)
        for backup in (old, new):
            assert backup("run", "--once", code=6)["checkpoints"]
            assert backup("verify", "--deep", code=6)["clusters"][0]["lost_records"]
            backup("prune", "--keep", "0")
            assert not backup("run", "--once", *ACCEPT_LOSS)["repaired"]
    restore = Restore(old, Named(dir, "bridged"))
    assert "--partial" in restore.plan("--quick", code=5)
    assert heads_of(restore.plan("--partial", url=new.url)) == cluster.heads()
    serves_around_a_hole(restore, cluster)


@pytest.mark.long
@cases("damage", "hole", "story", flag="--only")
def trial(dir):
    parser = argparse.ArgumentParser()
    parser.add_argument("--only", choices=["story", "damage", "hole"])
    parser.add_argument("--s3", action="store_true")
    args = parser.parse_args()
    if args.s3:
        with SeaweedFs(shutil.which("weed"), dir / "weed") as store:
            store.wait_until_writable()
            return story(dir, f"s3://{BUCKET}/ledger", environment(store.port))
    for part in (damage, hole):
        if args.only in (None, part.__name__):
            part(dir)
    if args.only in (None, "story"):
        story(dir, str(dir / "store"), dict(os.environ))
