"""Encrypted nodes keep planted names out of every file, work beside plain ones, and are not changed by a wrong key.

    python chaos/acceptance trial_encryption [--entries N] [STORY...]

mixed     Three encrypted nodes and two plain ones: refusals, rewrapping, rot and tampering, repair, and replacing nodes both ways.
city      The encrypted city is lost: salvage, rejoin, and a takeover that gives up the end of an encrypted log.
keyless   A node of an encrypted cluster that is replaced or rejoined refuses, until it has a key or `--unencrypted`.
late      A new encrypted cluster forms, and a node that could not take part in that joins it.
"""

import argparse
import base64
import contextlib
import hashlib
import json
import os
import random
import shutil
import subprocess
import time
import zlib
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from kit import CITY, DAY, LONG_RTT_MS, NEXT_DAY, TERCET, Cluster, Node, cases, eventually, stop, unless_refused, wait_for, wait_for_each
from kit.commands import finished, run_tercet, tercet_says
from kit.damage import flip
from kit.metrics import gauge
from kit.takeover import accept, plan_of, take_over
from kit.verdicts import health

JOURNAL, ACCOUNT, KEY, PAYLOAD = "planted-journal", "PLANTED-ACCOUNT", "planted-key", "planted payload"
BLOCK, LOCAL, LOCKED = 4160, 1, 78


def content(dir: Path) -> dict[Path, bytes]:
    return {path: hashlib.sha256(path.read_bytes()).digest() for path in dir.rglob("*") if path.is_file()}


def planted(dir: Path) -> set[str]:
    """The parts of a directory that show something planted, in a name or in a file."""
    found = set()
    for path in dir.rglob("*"):
        try:
            held = os.fsencode(path.name) + (path.read_bytes() if path.is_file() else b"")
        except FileNotFoundError:
            continue
        if any(word.encode() in held for word in (JOURNAL, ACCOUNT, KEY, PAYLOAD)):
            found.add(path.relative_to(dir).parts[0])
    return found


def units(node: Node) -> list[Path]:
    return sorted(node.dir.glob("archive/0/*.unit"), key=lambda unit: int(unit.stem.split("-")[0]))


def tamper(path: Path) -> None:
    """Changes a byte of the first block, and puts its checksum right."""
    stored = bytearray(path.read_bytes())
    stored[100] ^= 1
    stored[8:12] = zlib.crc32(stored[12:BLOCK]).to_bytes(4, "little")
    path.write_bytes(stored)


class Bank(Cluster):
    """Remembers each node's key, and every receipt."""

    def __init__(self, dir: Path, encrypted: list[str], lines: tuple[tuple[str, str], ...] = ()) -> None:
        # Long round trips make long time-outs, so that a busy machine keeps its leader.
        super().__init__(dir, lines=lines, rtt_ms=LONG_RTT_MS, storage="scrub_mib_per_second = 64", start=False, tls=False)
        self.key = self.new_key("first")
        self.flags: dict[str, list[Any]] = {name: ["--key-file", self.key] for name in encrypted}
        self.receipts: dict[str, tuple[int, bytes]] = {}
        self.day = DAY

    def new_key(self, name: str) -> Path:
        path = self.dir / f"{name}.key"
        made, again = (json.loads(tercet_says("keys", "new", path, "--json")) for _ in range(2))
        assert made["created"] and again == {**made, "created": False} and path.stat().st_mode & 0o777 == 0o600, again
        return Path(path)

    def launch(self, *nodes: Node, more: tuple[Any, ...] = ()) -> None:
        for node in nodes:
            node.start(*map(str, [*self.flags.get(node.name, []), *more]))
        for node in nodes:
            node.assert_starts()

    def found(self) -> None:
        for node in self:
            self.launch(node, more=() if node.name in self.flags else ("--unencrypted",))

    def begin(self) -> None:
        self.found()
        self.whole().registered()
        eventually(partial(self["a1"].client.create_journal, JOURNAL, accounts=[ACCOUNT]))

    def do(self, *verb: Any) -> None:
        wait_for(f"{verb} is done", lambda: self.leader().command(*map(str, verb))[0])

    def append(self, name: str, count: int) -> None:
        for first in range(0, count, 200):
            keys = [f"{KEY}-{name}-{number}" for number in range(first, min(count, first + 200))]
            request = self["c1"].client.entries(JOURNAL, keys)
            for entry in request.entries:
                entry.business_date, entry.postings[0].account = self.day, ACCOUNT
                entry.payload = PAYLOAD.encode() + random.Random(entry.key).randbytes(300)
            for receipt in eventually(lambda request=request: self.leader().client.call("Append", request)).receipts:
                assert self.receipts.setdefault(receipt.key, (receipt.seq, receipt.chain_hash)) == (receipt.seq, receipt.chain_hash)

    def add_unit(self, name: str, count: int) -> None:
        self.append(name, count)
        self.do("archive", "cut")
        cut = self.leader().group().last_index

        def is_archived(node: Node) -> bool:
            group = node.group()
            return bool(group and group.archive.purged_records >= cut and not group.archive.uncompressed_units)

        wait_for_each(filter(Node.is_running, self), "archives", is_archived, patience=120)

    def agree(self) -> None:
        def holds_all(node: Node) -> bool:
            held = unless_refused(lambda: node.client.read(JOURNAL, consistency=LOCAL))
            return held is not None and self.receipts == {one.entry.key: (one.seq, one.chain_hash) for one in held if one.entry.key.startswith(KEY)}

        wait_for_each(filter(Node.is_running, self), "holds every entry", holds_all, pause=0.5)

    def refuses(self, node: Node, words: str, *flags: Any) -> None:
        before, said = content(node.dir), len(node.said())
        assert node.start(*map(str, flags)).wait_exit() == LOCKED and words in node.said()[said:], node.said()[said:]
        assert content(node.dir) == before, f"{flags} has changed the directory"

    def hides(self) -> None:
        for name in self.flags:
            assert not planted(self[name].dir), f"{name} shows something in {planted(self[name].dir)}"


def expect_no_alarm(cluster: Bank) -> None:
    assert "encryption_lost" not in {warning["kind"] for warning in health(cluster)["warnings"]}
    for node in cluster.running():
        assert not gauge(node, "tercet_log", "encryption_lost") and "NOT ENCRYPTED" not in node.said(), node.name


def refuses_to_copy(node: Node) -> None:
    """Twice, as under a supervisor. The directory stays empty, so the next start may encrypt it."""
    for _ in range(2):
        said = len(node.said())
        assert node.start().wait_exit() == LOCKED and "--unencrypted" in node.said()[said:], node.said()[said:]
        assert not list(node.dir.iterdir()), list(node.dir.iterdir())


def wrong_keys(cluster: Bank) -> None:
    node, plain, wrong, short = cluster["a2"], cluster["b2"], cluster.new_key("wrong"), cluster.dir / "short.key"
    short.write_text(os.urandom(16).hex())
    stop(node, plain)
    cluster.refuses(node, "a key is needed")
    cluster.refuses(node, "wrong key", "--key-file", wrong)
    cluster.refuses(node, "32 random bytes", "--key-file", short)
    cluster.refuses(node, "the vault is sealed", "--key-command", "echo the vault is sealed >&2; false")
    cluster.refuses(plain, "member replace b2", "--key-file", wrong)
    own = (node.dir / "KEY").read_bytes()
    shutil.copy(cluster["a1"].dir / "KEY", node.dir)
    cluster.refuses(node, "another directory's", "--key-file", cluster.key)
    (node.dir / "KEY").write_bytes(own)
    before = content(node.dir)
    for verb in (["inspect"], ["archive", "verify"], ["keys", "rewrap", "--new-key-file", wrong, "--data-dir"]):
        assert "wrong key" in tercet_says(*verb, node.dir, "--key-file", wrong, code=LOCKED)
    assert "a key is needed" in tercet_says("archive", "verify", node.dir, code=LOCKED)
    assert "all intact" in tercet_says("archive", "verify", node.dir, "--key-file", cluster.key)
    locked, opened = tercet_says("inspect", node.dir), tercet_says("inspect", node.dir, "--key-file", cluster.key)
    assert ": encrypted" in locked and "DAMAGED" not in locked and ": encrypted" not in opened and "archive of group 0" in opened
    assert content(node.dir) == before
    cluster.launch(node, plain)


def rewrap(cluster: Bank) -> None:
    """Whenever the command is killed, the directory opens. Its node keeps running."""
    node, keys = cluster["a2"], [cluster.key, cluster.dir / "base64.key"]
    keys[1].write_bytes(b"\xef\xbb\xbf" + base64.b64encode(os.urandom(32)) + b"\r\n")
    for turn in range(11):
        verb = ["keys", "rewrap", "--data-dir", node.dir, "--key-file", keys[turn % 2], "--new-key-file", keys[1 - turn % 2]]
        with subprocess.Popen([TERCET, *verb], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as killed:
            time.sleep(turn * 0.003)
            killed.kill()
        run_tercet(*verb)
    stop(node)
    cluster.refuses(node, "wrong key", "--key-file", cluster.key)
    cluster.flags["a2"] = ["--key-command", "false", "--key-command", f"cat {keys[1]}"]
    cluster.launch(node)
    cluster.whole()


def rewrap_backup(cluster: Bank) -> None:
    url, old, new = cluster.dir / "backup", cluster.new_key("backup-old"), cluster.new_key("backup-new")
    run_tercet("backup", "run", "--once", "--to", url, "--key-file", old, "--endpoint", cluster["a1"].endpoint)
    assert not planted(url)
    verb, before = ["keys", "rewrap", "--backup", url, "--new-key-file", new, "--json", "--key-file"], content(url)
    run_tercet(*verb, cluster.key, code=LOCKED)
    assert content(url) == before
    (form,) = url.glob("*/keys/*/*")
    first, second = (json.loads(finished([TERCET, *verb, old], 0).stdout) for _ in range(2))
    assert (first["removed"], second["removed"]) == (1, 0)
    assert first["clusters"] == [{"cluster_id": form.parts[-4], "removed_keys": [form.name]}], first
    run_tercet("backup", "verify", "--offline", "--from", url, "--key-file", old, code=LOCKED)
    run_tercet("backup", "verify", "--offline", "--from", url, "--key-file", new)


def damage(cluster: Bank) -> None:
    """The peers repair rot and tampering alike, and only tampering is called that."""
    rotten, forged, plain = cluster["a2"], cluster["c1"], cluster["b1"]
    for node in (rotten, plain):
        flip(lambda size: size // 2, units(node)[0])
    os.truncate(units(rotten)[1], 2 * BLOCK)
    tamper(units(forged)[0])
    for node, number in ((rotten, 0), (rotten, 1), (plain, 0), (forged, 0)):
        wait_for(f"{node.name} repairs", lambda node=node, number=number: f"{units(node)[number].name} is repaired" in node.said())
    assert "tampering" in forged.said() and gauge(forged, "tercet_log", "tamperings") > 0
    assert "tampering" not in rotten.said() and gauge(rotten, "tercet_log", "tamperings") == 0

    stop(forged)
    flags, aside = cluster.flags["c1"], cluster.dir / "aside"
    shutil.copytree(forged.dir / "archive", aside / "archive")
    for source in (plain.dir, cluster["a1"].dir, aside):
        tamper(units(forged)[1])
        assert "tampering" in tercet_says("archive", "verify", forged.dir, *flags, code=5)
        assert "1 unit repaired" in tercet_says("archive", "repair", "--data-dir", forged.dir, "--from", source, *flags)
    (day,) = forged.dir.glob("days/*/*.day")
    tamper(day)
    cluster.launch(forged)
    show = ("day", "show", DAY, "--journal", JOURNAL, "--balances", "--local")
    wait_for("the day is read again", lambda: ACCOUNT in forged.command(*show)[1])
    cluster.agree()


def replace(cluster: Bank, name: str, flags: list[Any], reuses: bool) -> None:
    node, former = cluster[name], cluster.dir / f"{name}.former"
    node.kill()
    node.dir.rename(former)
    cluster.do("member", "replace", name)
    cluster.flags.pop(name, None)
    cluster.flags |= {name: flags} if flags else {}
    said = len(node.said())
    cluster.launch(node, more=("--reuse", former) if reuses else () if flags else ("--unencrypted",))
    cluster.do("member", "add", name, "--wait")
    cluster.do("member", "promote", name)
    assert "copy_installed" in node.said()[said:] and "is not reused" not in node.said(), node.said()[said:]
    cluster.whole()


def table_is_rebuilt(cluster: Bank, node: Node) -> None:
    """A copy has brought the table."""
    stop(node)
    table = next(node.dir.glob("tables/0/*.table"))
    flip(lambda size: size - 1, table)
    assert table.name in tercet_says("archive", "verify", node.dir, *cluster.flags[node.name], code=5)
    said, damaged = len(node.said()), table.read_bytes()
    cluster.launch(node)
    # A second copy from the same node brings a table of the same name.
    wait_for("the table is given up", lambda: f"{table.name} is damaged" in node.said()[said:])
    cluster.agree()
    with contextlib.suppress(FileNotFoundError):
        assert table.read_bytes() != damaged


def mixed(dir: Path, entries: int) -> None:
    with Bank(dir, ["a1", "a2", "c1"]) as cluster:
        cluster.begin()
        cluster.add_unit("first", entries)
        cluster.do("day", "cut", "--journal", JOURNAL, "--closing", DAY, "--next", NEXT_DAY)
        cluster.day = NEXT_DAY
        wait_for_each(cluster, "has the day", lambda node: node.command("day", "show", DAY, "--journal", JOURNAL, "--balances", "--local")[0])
        for number in range(10):
            cluster.add_unit(f"later-{number}", 50)
        cluster.append("recent", 50)
        cluster.agree()
        wrong_keys(cluster)
        assert planted(cluster["b2"].dir) >= {"log", "days"}, "the search finds what is there"
        cluster.hides()
        rewrap(cluster)
        rewrap_backup(cluster)
        damage(cluster)
        replace(cluster, "b2", ["--key-file", cluster.key], reuses=True)
        table_is_rebuilt(cluster, cluster["b2"])
        replace(cluster, "a2", [], reuses=False)
        cluster.transfer("a2")
        replace(cluster, "b1", ["--key-file", cluster.new_key("other")], reuses=False)
        cluster.kill(*cluster)
        cluster.launch(*cluster)
        cluster.append("recent", 60)
        cluster.agree()
        expect_no_alarm(cluster)
        stop(*cluster)
        cluster.hides()
        for node in cluster:
            run_tercet("archive", "verify", node.dir, *cluster.flags.get(node.name, []))


def rot_last_entry_but_one(cluster: Bank, node: Node) -> None:
    lines = finished([TERCET, "inspect", node.dir, "--json", *cluster.flags[node.name]], 0).stdout.splitlines()
    batches = [batch for batch in map(json.loads, lines) if batch["type"] == "batch" and batch["payload_bytes"] > 10_000]
    batch = batches[-2]
    flip(lambda size: batch["block"] * 4096 + 5_000, node.dir / f"log/{batch['segment']:08x}.seg")


def city(dir: Path, entries: int) -> None:
    with Bank(dir, CITY) as cluster:
        remote, others = cluster["c1"], [cluster[name] for name in CITY]
        cluster.flags["c1"] = ["--key-file", cluster.new_key("remote")]
        cluster.begin()
        cluster.add_unit("carried", entries)
        remote.kill()
        carried = dict(cluster.receipts)
        cluster.add_unit("lost", 20)
        cluster.append("lost-last", 5)
        cluster.kill(*others)
        lost, cluster.receipts = cluster.receipts.keys() - carried.keys(), carried
        cluster.launch(remote)
        take_over(remote)
        endpoint, position = ["--endpoint", remote.endpoint], dir / "position.json"
        position.write_text(finished([TERCET, "certificate", "show", "--json", *endpoint], 0).stdout)
        salvage = [TERCET, "salvage", *(node.dir for node in others), "--certificate", position, *endpoint]
        assert "wrong key" in finished([*salvage, *cluster.flags["c1"]], LOCKED).stderr
        assert {json.loads(line)["entry"]["key"] for line in finished([*salvage, "--key-file", cluster.key], 0).stdout.splitlines()} == lost
        node = others[0]
        run_tercet("rejoin", "--data-dir", node.dir, *endpoint)
        cluster.launch(node, more=("--join", "--reuse", f"{node.dir}.epoch-1"))
        cluster.agree()
        cluster.hides()

    with Bank(dir / "loss", [*CITY, "c1"]) as cluster:
        remote = cluster["c1"]
        cluster.begin()
        cluster.add_unit("kept", 50)
        kept = dict(cluster.receipts)
        for name in ("rotten", "behind"):
            cluster.append(name, 50)
            cluster.agree()
        cluster.kill(*cluster)
        rot_last_entry_but_one(cluster, remote)
        cluster.launch(remote)
        accept(remote, plan_of(remote)["groups"][0]["intact_index"])
        stop(remote)
        cluster.launch(remote)
        wait_for("the takeover is resumed", lambda: remote.command("takeover", "--resume")[0])
        cluster.receipts = kept
        cluster.append("after", 5)
        cluster.agree()
        assert "rot" in tercet_says("inspect", remote.dir / "given-up-2", *cluster.flags["c1"])
        cluster.hides()


def keyless(dir: Path, entries: int) -> None:
    with Bank(dir, ["a1", "a2", "b1", "c1"]) as cluster:
        remote, replaced = cluster["c1"], cluster["b1"]

        def remote_log() -> str:
            return str(run_tercet("inspect", remote.dir, *cluster.flags["c1"], code=None).stdout)

        cluster.found()
        cluster.whole()
        books_everywhere(cluster, entries)
        wait_for("four nodes are recorded", lambda: remote_log().count("is encrypted") == 4)

        def replace_disk(node: Node) -> None:
            node.kill()
            shutil.rmtree(node.dir)
            cluster.do("member", "replace", node.name)

        # b2 has never had a key, and all others have one.
        replace_disk(cluster["b2"])
        refuses_to_copy(cluster["b2"])
        cluster.launch(cluster["b2"], more=("--unencrypted",))
        cluster.do("member", "promote", "b2")

        replace_disk(replaced)
        assert replaced.start("--unencrypted", "--key-file", str(cluster.key)).wait_exit() == 2
        refuses_to_copy(replaced)
        del cluster.flags["b1"]
        cluster.launch(replaced, more=("--unencrypted",))
        wait_for("the choice is recorded", lambda: "unencrypted on purpose" in remote_log())
        cluster.do("member", "promote", "b1")
        stop(*cluster)
        cluster.launch(*cluster)
        cluster.agree()
        expect_no_alarm(cluster)

        # a1 is started without its key at first. b1 and b2 are plain on purpose.
        cluster.kill(*CITY)
        take_over(remote)
        for name in CITY:
            run_tercet("rejoin", "--data-dir", cluster[name].dir, "--endpoint", remote.endpoint)
            if name == "a1":
                refuses_to_copy(cluster[name])
            cluster.launch(cluster[name], more=() if name in cluster.flags else ("--unencrypted",))
        cluster.agree()
        cluster.hides()
        expect_no_alarm(cluster)


def takes_part(node: Node) -> None:
    wait_for(f"{node.name} has a leader", lambda: not node.is_running() or ((group := node.group()) and group.leader_id != 0))
    assert node.is_running(), node.said()[-2000:]


def books_everywhere(cluster: Bank, entries: int) -> None:
    eventually(partial(cluster["a1"].client.create_journal, JOURNAL, accounts=[ACCOUNT]))
    cluster.append("first", entries)
    cluster.agree()
    cluster.hides()


def late(dir: Path, entries: int) -> None:
    with Bank(dir, [*CITY, "c1"], lines=(("b2", "c1"),)) as cluster:
        # b2 answers everybody but cannot ask c1, so it is admitted only once the others have formed the cluster.
        node, line = cluster["b2"], cluster.line["b2", "c1"]
        line.cut["to"] = True
        # This need not be its first start.
        cluster.launch(node)
        node.kill()
        cluster.launch(*cluster)
        takes_part(node)
        line.cut["to"] = False
        cluster.registered()
        books_everywhere(cluster, entries)


@pytest.mark.long
@cases("mixed", "city", "keyless", "late")
def trial(dir: Path) -> str:
    stories = {story.__name__: story for story in (mixed, city, keyless, late)}
    parser = argparse.ArgumentParser()
    parser.add_argument("--entries", type=int, default=400)
    parser.add_argument("stories", nargs="*", default=list(stories))
    arguments = parser.parse_args()
    for name in arguments.stories:
        stories[name](dir / name, arguments.entries)
        shutil.rmtree(dir / name)
    return ", ".join(arguments.stories)
