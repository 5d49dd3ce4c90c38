"""A cluster whose old units leave the nodes for a backup."""

import os
import random
import shutil
import time

from kit import LOCAL, Cluster, Refused, eventually, run_tercet, unless_refused, wait_for, wait_for_each
from kit.protocol import REVERSAL, REVERSES

# What a caller may have to wait for a refusal, on a slow machine.
BOUND_SECONDS = 15
PATIENT = "heartbeat_ms = 100\nelection_min_ms = 800\nelection_max_ms = 1400"


def files(node, kind):
    return sorted(node.dir.glob(f"archive/*/*.{kind}"))


def offloaded(node):
    group = node.group()
    return group.archive.offloaded_units if group else None


def warnings(node):
    status = node.status()
    return " | ".join(status.warnings) if status else ""


def history(node):
    """The chain hashes that a node reads by itself, or None."""
    return unless_refused(lambda: [one.chain_hash for one in node.client.read_appended("j", consistency=LOCAL)], never=["INTERNAL"])


def refusal(call, cause):
    """The reason with which a call ends, once it names this cause."""

    def tried():
        began = time.monotonic()
        try:
            answer = call()
        except Refused as refused:
            assert time.monotonic() - began < BOUND_SECONDS, refused
            return refused.reason if "offloaded" in refused.details and cause in refused.details else None
        raise AssertionError(f"it is answered without a store: {answer}")

    return wait_for("a refusal that names the cause", tried)


class Bank(Cluster):
    def __init__(self, dir):
        super().__init__(dir, timing=PATIENT)
        self.key, self.stores = dir / "backup.key", [dir / "north", dir / "south"]
        self.key.write_text(os.urandom(32).hex())
        self.urls = ["--offload", str(self.stores[0]), "--offload", f"file://{self.stores[1]}"]
        self.flags = [*self.urls, "--key-file", str(self.key), "--keep-local-days", "0"]
        self.receipts, self.units = {}, 0
        eventually(lambda: self["a1"].client.create_journal("j"))

    def append(self, key, through=None):
        payload = random.Random(key).randbytes(20_000) * 2
        return (through or self.leader()).client.append("j", [key], payload=payload)[0]

    def add_units(self, count):
        for _ in range(count):
            self.units += 1
            for key in (f"{self.units}-{n}" for n in range(5)):
                self.receipts[key] = eventually(lambda key=key: self.append(key))
            wait_for("a cut", lambda: self.leader().command("archive", "cut")[0])

    def back_up(self, store, *how):
        run_tercet("backup", "run", "--once", "--to", store, "--key-file", self.key, "--endpoint", self.leader().endpoint, *how)

    def object(self, store, number):
        return sorted(store.glob("*/units/0/*"), key=lambda path: int(path.name.split("-")[0]))[number]

    def restart(self, node, *flags):
        """Kills a node, so that it has no cache and no fresh checkpoint."""
        node.restart(*flags)
        wait_for(f"{node.name} runs its group: {node.said()[-400:]}", lambda: (g := node.group()) and g.leader_id > 0)
        return node

    def offloading(self):
        return [node for node in self if node.name != "b1" and node.is_running()]

    def until_offloaded(self, nodes=None):
        wait_for_each(nodes or self.offloading(), "offloads all", lambda node: offloaded(node) == self.units and not files(node, "unit"))

    def entry(self, node, key):
        return node.client.ask("GetEntry", journal="j", key=key, consistency=LOCAL)

    def reverse(self, key):
        client = self.leader().client
        request = client.entries("j", [f"undo-{key}"])
        entry = request.entries[0]
        entry.kind, entry.postings[0].side, entry.postings[1].side = REVERSAL, 2, 1
        entry.link.relation, entry.link.key = REVERSES, key
        entry.link.content_hash = self.receipts[key].content_hash
        return client.call("Append", request).receipts[0]

    def assert_reads_all(self, node):
        expected = [receipt.chain_hash for receipt in self.receipts.values()]
        wait_for(f"{node.name} reads every entry", lambda: set(expected) <= set(history(node) or []))

    def unmount(self):
        for store in self.stores:
            store.rename(store.with_suffix(".away"))

    def mount(self):
        for store in self.stores:
            store.with_suffix(".away").rename(store)

    def replace(self, node, *flags):
        node.kill()
        shutil.rmtree(node.dir)
        wait_for(f"{node.name} is replaced", lambda: self.leader().command("member", "replace", node.name)[0])
        node.start("--join", *flags)
        wait_for(f"{node.name} is added", lambda: self.leader().command("member", "add", node.name, "--wait")[0])
        wait_for(f"{node.name} votes", lambda: self.leader().command("member", "promote", node.name)[0])
