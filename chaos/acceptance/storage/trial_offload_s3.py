"""Encrypted nodes offload to one S3 store, which is slow, refuses, hangs and loses the only copy. Then the cluster is restored.

The backup is a directory, which a small server offers to the nodes as a bucket that can only be read. It counts their requests.
"""

import os
import random
import shutil
import time

import pytest
from kit import LOCAL, Cluster, Load, eventually, run_tercet, wait_for, wait_for_each
from kit.offload import PATIENT, files, history, refusal, warnings
from kit.stores import BUCKET, Bucket, environment

GROUPS = 2


class Bank(Cluster):
    def __init__(self, dir, bucket, key, name="outside"):
        self.bucket, self.key = bucket, key
        # Without the scrubber, every request is a reader's.
        super().__init__(dir, groups=GROUPS, storage="scrub_mib_per_second = 0", start=False, name=name, timing=PATIENT)

    def serve(self, node, key_flag="--key-file"):
        if node.is_running():
            node.kill()
        url = f"s3://{BUCKET}/ledger?endpoint=http://127.0.0.1:{self.bucket.port}&env=SOUTH"
        flags = ["--offload", url, "--single-store", "--keep-local-days", "0", key_flag, str(self.key)]
        node.start(*flags, env={f"SOUTH_{name}": value for name, value in environment(self.bucket.port, AWS_ENDPOINT=None).items()}).wait_status()
        return node

    def back_up(self):
        command = ["backup", "run", "--once", "--to", str(self.bucket.root / "ledger"), "--key-file", str(self.key)]
        wait_for("a backup", lambda: self.leader().command(*command)[0])

    def until_offloaded(self):
        wait_for_each(self, "offloads all", lambda node: len(files(node, "head")) >= GROUPS and not files(node, "unit"))


def entry(node, seq):
    return node.client.ask("GetEntry", journal="j", seq=seq, consistency=LOCAL)


def requests_are_few(bank, entries):
    node = bank["c1"]
    for seq in (entries // 2, 5, entries - 1):
        for most in (2, 0):
            before = bank.bucket.gets
            eventually(lambda seq=seq: entry(node, seq))
            assert bank.bucket.gets - before <= most, (seq, bank.bucket.gets - before)
    before = bank.bucket.gets
    assert len(wait_for("all entries", lambda: history(node))) == entries
    assert bank.bucket.gets - before < entries / 10, "a reader in order gets several blocks with each request"


def faults_pass(bank, entries):
    for fault, node in [("503", bank["a2"]), ("slow", bank["b1"])]:
        bank.bucket.fault = fault
        eventually(lambda node=node: entry(node, 1))
    bank.bucket.fault = "hang"
    group = bank["a1"].client.ask("GetJournal", name="j").group
    load = Load(bank, "j", clients=2)
    assert refusal(lambda: entry(bank["b2"], entries // 2), "answer") == "RECOVERING"
    killed = bank.leader(group)
    killed.kill()
    before = load.acknowledged
    wait_for("appends after an election", lambda: load.acknowledged > before + 10)
    load.stop()
    bank.serve(killed)
    wait_for("the node runs its groups", lambda: all(killed.group(number) for number in range(GROUPS)))
    bank.bucket.fault = None
    eventually(lambda: entry(bank["b2"], entries // 2))


def the_only_copy_is_lost(bank, expected):
    """Putting the object back restores every record."""
    largest = max(bank.bucket.root.glob("ledger/*/units/*/*"), key=lambda path: path.stat().st_size)
    # All at once, or a node would be repaired from another's cache.
    bank.kill(*bank)
    largest.rename(bank.dir / "object")
    for node in bank:
        bank.serve(node)
    for node in bank:
        wait_for("the loss is named", lambda node=node: history(node) is None and "in every store" in warnings(node))
    wait_for("a repair was tried", lambda: "is not repaired yet" in bank["c1"].said())
    (bank.dir / "object").rename(largest)
    bank.whole()
    bank.until_offloaded()
    assert wait_for("all entries", lambda: history(bank["c1"]))[: len(expected)] == expected


def every_index_is_lost(bank, expected):
    """The nodes start without the store, and replay when it is back."""
    bank.bucket.fault = "hang"
    for node in bank:
        node.kill()
        shutil.rmtree(node.dir / "index")
    for node in bank:
        bank.serve(node)
    wait_for("status names the store", lambda: "a store with its offloaded units" in str(bank["c1"].status()))
    bank.bucket.fault = None
    bank.whole()
    assert wait_for("all entries", lambda: history(bank["c1"]))[: len(expected)] == expected


def restored(bank, expected):
    """The original's objects have the same ids, and do not count."""
    bank.stop()
    with Bank(bank.dir / "again", bank.bucket, bank.key, name="again") as again:
        plan = again.dir / "plan.json"
        commands = [["plan", "--from", bank.bucket.root / "ledger", "--topology", again["a1"].topology, "--out", plan]]
        for command in commands + [["run", plan, "--node", node.name, "--data-dir", node.dir, "--unencrypted"] for node in again]:
            run_tercet("restore", *command, "--key-file", bank.key)
        for node in again:
            again.serve(node, "--offload-key-file")
        for node in again:
            wait_for("the store is of no use yet", lambda node=node: "cannot be used" in warnings(node))
        assert wait_for("all entries", lambda: history(again["c1"])) == expected
        assert not any(files(node, "head") for node in again)
        again.back_up()
        again.until_offloaded()
        assert wait_for("all entries", lambda: history(again["a2"])) == expected


@pytest.mark.long
def trial(dir, entries=100):
    """Each entry has 32 kB."""
    key = dir / "backup.key"
    key.write_text(os.urandom(32).hex())
    with Bank(dir, Bucket(dir / "bucket"), key) as bank:
        for node in bank:
            bank.serve(node)
        bank.registered()
        eventually(lambda: bank["a1"].client.create_journal("j"))
        append = lambda n: bank["a1"].client.append("j", [str(n)], payload=random.Random(n).randbytes(32_000))[0].chain_hash
        expected = [eventually(lambda n=n: append(n)) for n in range(entries)]
        wait_for("a cut", lambda: bank.leader().command("archive", "cut")[0])
        bank.back_up()
        bank.until_offloaded()
        stories = [(requests_are_few, entries), (faults_pass, entries)]
        for story, given in [*stories, *((story, expected) for story in (the_only_copy_is_lost, every_index_is_lost, restored))]:
            began = time.monotonic()
            story(bank, given)
            print(f"{story.__name__}: {time.monotonic() - began:.1f} s", flush=True)
        assert bank.bucket.methods <= {"GET", "HEAD"}, bank.bucket.methods
