"""A cluster outgrows its log. Its first payment stays usable, and every kind of damage to a unit is repaired or refused by name.

Invariants: the log returns to at most 8 files; all nodes have the same units; the reader in Python agrees with the nodes.
"""

import json
import os
import shutil
import sys
import zlib
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from kit import LOCAL, ROOT, SETUP_SEQS, TERCET, Cluster, Node, Refused, eventually, finished, json_lines, stop, wait_for
from kit.damage import flip
from kit.metrics import gauge

JOURNAL = "old"
READER = ROOT / "storage/read_unit.py"
LOG_FILES = 8
# More than that many segments of 16 MiB hold.
BATCHES, BATCH_ENTRIES, PAYLOAD_BYTES = 170, 15, 60_000
SMALL_UNITS = 8


def offline(*verb: Any, code: int = 0) -> Any:
    done = finished([TERCET, "archive", *verb, "--json"], code)
    assert all(line.startswith("{") for line in done.stderr.splitlines()), done.stderr
    return json.loads(done.stdout)


def online(node: Node, *verb: str) -> Any:
    return offline(*verb, "--endpoint", node.endpoint)


def log_files(node: Node) -> int:
    """Its segments, including the one that is made in advance."""
    return sum(path.name != "ffffffff.seg" for path in node.dir.glob("log/*.seg"))


def cut(cluster: Cluster) -> None:
    """Cuts all groups, and waits until every node has purged its log up to there."""
    for made in online(cluster["c1"], "cut")["cuts"]:
        for node in cluster:
            wait_for(f"{node.name} purges", partial(has_purged, node, made["group"], made["index"]))


def has_purged(node: Node, number: int, index: int) -> bool:
    group = node.group(number)
    return bool(group and group.archive.purged_records > index)


def outgrow(cluster: Cluster) -> int:
    """One group is busy and the other one is quiet. Returns the most files that a log had meanwhile."""
    client, most = cluster["a1"].client, 0
    for batch in range(BATCHES):
        keys = [f"large-{batch}-{number}" for number in range(BATCH_ENTRIES)]
        eventually(partial(client.append, JOURNAL, keys, payload=os.urandom(PAYLOAD_BYTES // 10) + bytes(PAYLOAD_BYTES // 10 * 9)))
        most = max(most, *map(log_files, cluster))
    wait_for("every log is short, and has lost its first segment", lambda: all(is_short(node) for node in cluster))
    return most


def is_short(node: Node) -> bool:
    status = node.status()
    is_purged = bool(status and all(group.archive.purged_records > 0 for group in status.groups))
    return is_purged and log_files(node) <= LOG_FILES and not (node.dir / "log/00000001.seg").exists()


def listed_units(cluster: Cluster) -> list[dict[str, Any]]:
    """The units of all groups, once they are compressed. They must be the same on every node."""

    def compressed() -> list[Any] | None:
        nodes = online(cluster["b1"], "show", "--units")["nodes"]
        is_done = all(node["state"] == "up" and not any(group["uncompressed_units"] for group in node["groups"]) for node in nodes)
        return nodes if is_done else None

    nodes = wait_for("all units are compressed", compressed, patience=180, pause=0.5)
    units = [[unit for group in node["groups"] for unit in group["files"]] for node in nodes]
    assert len({tuple((unit["file"], unit["id"]) for unit in listed) for listed in units}) == 1 and len(units) == 5, units
    return units[0]


def python_reads(node: Node, units: list[dict[str, Any]]) -> None:
    groups = sorted(path for path in (node.dir / "archive").iterdir() if path.is_dir())
    read = json_lines(finished([sys.executable, READER, *groups], 0).stdout)
    assert [unit["id"] for unit in read] == [unit["id"] for unit in units], read
    assert {unit["compressed"] for unit in read} == {False, True}, read


def first_payment_is_usable(cluster: Cluster, first: Any) -> None:
    stop(*cluster)
    cluster.start()
    for node in (cluster["a1"], cluster["c1"]):
        (again,) = eventually(partial(node.client.append, JOURNAL, ["first"]))
        assert again.replayed and (again.seq, again.chain_hash) == (first.seq, first.chain_hash), again
    finished([TERCET, "reverse", "--journal", JOURNAL, "--key", "first", "--return", "--endpoint", cluster["a1"].endpoint], 0)


def give_to_other_cluster(path: Path) -> None:
    """Changes the cluster in both heads, and puts their CRCs right."""
    content = bytearray(path.read_bytes())
    back = len(content) - int.from_bytes(content[-8:-4], "little")
    for begin, end in ((0, 72), (back, len(content) - 4)):
        content[begin + 16] ^= 1
        content[end : end + 4] = zlib.crc32(content[begin:end]).to_bytes(4, "little")
    path.write_bytes(content)


FAULTS: list[tuple[str, Callable[[Path], None]]] = [
    ("head", partial(flip, lambda size: 20)),
    ("block", partial(flip, lambda size: 90)),
    ("block", partial(flip, lambda size: size // 2)),
    ("head", partial(flip, lambda size: size - 20)),
    ("head", lambda path: os.truncate(path, path.stat().st_size // 2)),
    ("missing", Path.unlink),
    ("foreign", give_to_other_cluster),
]


def damage(node: Node, files: list[str]) -> None:
    """Gives each of a stopped node's files another fault. `verify` must name exactly those."""
    expected = {}
    for file, (fault, harm) in zip(files, FAULTS, strict=False):
        harm(node.dir / file)
        expected[file] = fault
        if fault in ("head", "block"):
            finished([sys.executable, READER, node.dir / file], 5)
    found = offline("verify", node.dir, code=5)
    assert {finding["file"]: finding["fault"] for finding in found["damage"]} == expected, found


def seqs(node: Node) -> list[int] | None:
    """The node's own copy of the entries in the small units. None: it cannot read all of them yet."""
    try:
        return [stored.seq for stored in node.client.read(JOURNAL, from_seq=1, to_seq=SETUP_SEQS + SMALL_UNITS + 1, consistency=LOCAL)]
    except Refused as refusal:
        assert refusal.code.name == "UNAVAILABLE", refusal
        return None


def peers_repair(cluster: Cluster, files: list[str]) -> None:
    node = cluster["b2"]
    assert "stop its node" in finished([TERCET, "archive", "verify", node.dir], 1).stderr
    stop(node)
    assert offline("verify", node.dir)["ok"]
    # The same unit of another node is as good as its own.
    shutil.copy(cluster["a1"].dir / files[-1], node.dir / files[-1])
    damage(node, files)
    node.start()
    cluster.whole([node.name])
    assert wait_for("b2 reads its old entries", partial(seqs, node)) == list(range(1, SETUP_SEQS + SMALL_UNITS + 2))
    wait_for("b2 has repaired all", lambda: node.said().count("is repaired, with") >= len(FAULTS))
    stop(node)
    assert offline("verify", node.dir)["ok"]


def operator_repairs(cluster: Cluster, files: list[str]) -> None:
    """The node is stopped. The directory that supplies the records is in use."""
    node, peer, aside = cluster["b2"], cluster["a2"], cluster.dir / "aside"
    repair = ["repair", "--data-dir", node.dir, "--from"]
    damage(node, files)
    (aside / "archive").mkdir(parents=True)
    assert len(offline(*repair, aside, code=6)["repaired"]) == 2, "a damaged head alone needs no records"
    assert offline(*repair, peer.dir) == {"repaired": [files[at] for at in (1, 2, 4, 5, 6)], "damage": []}
    assert offline(*repair, peer.dir) == {"repaired": [], "damage": []}

    shutil.rmtree(node.dir / "archive")
    assert node.start().wait_exit() == 78 and "archive/, which is missing" in node.said()
    shutil.copytree(peer.dir / "archive", node.dir / "archive")
    assert node.start().wait_exit() == 78 and "archive/ belongs to incarnation" in node.said()
    assert offline("verify", node.dir, code=5)["damage"][0]["file"] == "archive/OWNER"
    finished([TERCET, "archive", *repair, peer.dir], 78)
    (node.dir / "archive").rename(aside / "archive")
    assert not offline(*repair, aside)["damage"] and offline("verify", node.dir)["ok"]
    node.start()
    cluster.whole()


def hole_is_filled(cluster: Cluster, file: str) -> None:
    """A block that is lost on every node is reported, until one node gets it from an older copy."""
    stop(*cluster)
    for node in cluster:
        flip(lambda size: size // 2, node.dir / file)
        node.start()
    node = cluster["c1"]
    wait_for("the hole is reported", lambda: bool((status := node.status()) and any(f"{file} has a hole" in said for said in status.warnings)))
    assert gauge(node, "tercet_archive", "holes") == 1 and seqs(node) is None
    assert f"{file} has a hole" in node.command("archive", "show")[1]
    assert f"{node.name} has damaged or lost records" in node.command("health")[1]
    eventually(partial(node.client.append, JOURNAL, ["beside-the-hole"]))
    stop(node)
    assert offline("repair", "--data-dir", node.dir, "--from", cluster.dir / "aside/archive")["repaired"] == [file]
    node.start()
    cluster.whole()


@pytest.mark.patient
@pytest.mark.long
def trial(dir: Path) -> str:
    with Cluster(dir, groups=2, storage="scrub_mib_per_second = 64", tls=False) as cluster:
        client = cluster["a1"].client
        group = eventually(partial(client.create_journal, JOURNAL)).group
        (first,) = eventually(partial(client.append, JOURNAL, ["first"]))
        cut(cluster)
        for number in range(SMALL_UNITS):
            eventually(partial(client.append, JOURNAL, [f"small-{number}"], payload=os.urandom(3000)))
            cut(cluster)
        assert online(cluster["a2"], "cut") == online(cluster["b1"], "cut"), "a second cut changes nothing"
        small = [unit["file"] for unit in listed_units(cluster) if unit["file"].startswith(f"archive/{group}/") and unit["payload_bytes"] > 3000]
        small = small[-SMALL_UNITS:]
        most = outgrow(cluster)
        cut(cluster)
        units = listed_units(cluster)
        python_reads(cluster["a1"], units)
        assert gauge(cluster["b1"], "tercet_archive", "units") == len(units)
        first_payment_is_usable(cluster, first)
        peers_repair(cluster, small)
        operator_repairs(cluster, small)
        hole_is_filled(cluster, small[0])
        return f"{len(units)} units; a log had at most {most} files"
