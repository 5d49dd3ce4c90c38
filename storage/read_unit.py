#!/usr/bin/env python3
"""Reads the units of Tercet's archive, as FORMAT.md describes them, and checks every CRC and id.

    python read_unit.py DATA-DIR/archive/0/0-1234.unit     one line of JSON for each unit
    python read_unit.py DATA-DIR/archive/0                 all units of a group; each must follow the one before
    python read_unit.py --records DATA-DIR/archive/0       one line for each record instead, with its payload in base64

Exit code 5: a unit is damaged, has a hole, or does not follow. Compressed units need the package `zstandard`.
"""

import argparse
import base64
import hashlib
import json
import re
import struct
import sys
import zlib
from dataclasses import dataclass
from pathlib import Path

SHARED = struct.Struct("<8sHHI16sQ32s")
BACK = struct.Struct("<Q32sQIIII")
BLOCK = struct.Struct("<IIQIII")
ROW = struct.Struct("<QQBI")
TERM = struct.Struct("<QQ")
HASHED = struct.Struct("<QQBII")
FRONT_BYTES = SHARED.size + 4
PLAIN, ZSTD, HOLE = range(3)
PLAIN_LIMIT_BYTES = 256 << 20
NAME = re.compile(r"(0|[1-9][0-9]*)-(0|[1-9][0-9]*)\.unit")


class Damaged(Exception):
    """The bytes are no intact unit."""


@dataclass(frozen=True)
class Record:
    """One record of a group's log."""

    index: int
    term: int
    leader: int
    tag: int
    payload: bytes


@dataclass(frozen=True)
class Unit:
    """A checked unit. With `holes`, the ranges of lost records, its id is only what it states."""

    cluster: bytes
    group: int
    first: int
    last: int
    previous: bytes
    id: bytes
    is_compressed: bool
    records: list[Record]
    holes: list[tuple[int, int]]


def require(condition: bool, fault: str) -> None:
    if not condition:
        raise Damaged(fault)


def has_crc(part: bytes) -> bool:
    """Whether the last four bytes are the CRC of the others."""
    return zlib.crc32(part[:-4]) == int.from_bytes(part[-4:], "little")


def decompress(stored: bytes, plain_bytes: int) -> bytes:
    import zstandard

    try:
        require(zstandard.frame_content_size(stored) in (-1, plain_bytes), "a zstd frame states another length")
        return bytes(zstandard.ZstdDecompressor().decompress(stored, max_output_size=plain_bytes, allow_extra_data=False))
    except zstandard.ZstdError as error:
        raise Damaged(f"a block is no zstd frame: {error}") from error


def split_records(plain: bytes, first: int, count: int) -> list[Record]:
    records, at = [], 0
    for index in range(first, first + count):
        require(at + ROW.size <= len(plain), f"record {index} is cut short")
        term, leader, tag, length = ROW.unpack_from(plain, at)
        at += ROW.size + length
        records.append(Record(index, term, leader, tag, plain[at - length : at]))
    require(at == len(plain), f"the records from {first} on do not fill their block")
    return records


def read_blocks(data: bytes, headers: bytes, first: int) -> tuple[list[Record], list[tuple[int, int]], int]:
    """The records and the holes of the blocks that fill `data`, and the index after them."""
    records: list[Record] = []
    holes: list[tuple[int, int]] = []
    at = 0
    for header in BLOCK.iter_unpack(headers):
        crc, codec, begins, count, plain_bytes, stored_bytes = header
        block = data[at : at + BLOCK.size + stored_bytes]
        at += BLOCK.size + stored_bytes
        is_intact = block.startswith(BLOCK.pack(*header)) and zlib.crc32(block[4:]) == crc
        require(is_intact and begins == first and count > 0, f"the block of record {first} is damaged")
        require(codec in (PLAIN, ZSTD, HOLE) and plain_bytes <= PLAIN_LIMIT_BYTES, f"the block of record {first} is of an unknown kind")
        plain = decompress(block[BLOCK.size :], plain_bytes) if codec == ZSTD else block[BLOCK.size :]
        require(len(plain) == plain_bytes, f"the block of record {first} has another length than it states")
        if codec == HOLE:
            holes.append((first, first + count - 1))
        records += split_records(plain, first, 0 if codec == HOLE else count)
        first += count
    require(at == len(data), "the blocks do not fill the file")
    return records, holes, first


def unit_id(previous: bytes, records: list[Record]) -> bytes:
    digest = hashlib.sha256(previous)
    for record in records:
        digest.update(HASHED.pack(record.index, record.term, record.tag, len(record.payload), zlib.crc32(record.payload)))
    return digest.digest()


def read_unit(data: bytes) -> Unit:
    """Decodes a unit, or raises `Damaged`."""
    require(len(data) >= FRONT_BYTES and has_crc(data[:FRONT_BYTES]), "the front head is damaged")
    magic, version, zero, group, cluster, first, previous = SHARED.unpack_from(data)
    require((magic, version, zero) == (b"TERCETUN", 1, 0), "it is no unit of version 1")
    back_bytes, lists = int.from_bytes(data[-8:-4], "little"), SHARED.size + BACK.size
    back = data[-back_bytes:]
    require(lists + 8 <= back_bytes <= len(data) - FRONT_BYTES and has_crc(back), "the back head is damaged, or the file is cut short")
    require(back.startswith(data[: SHARED.size]), "the heads belong to different units")
    last, stated_id, payload_bytes, is_compressed, blocks, terms, origin_bytes = BACK.unpack_from(back, SHARED.size)
    terms_at = lists + blocks * BLOCK.size
    origin_at = terms_at + terms * TERM.size
    require(origin_at + origin_bytes + 8 == back_bytes, "the back head's lists do not fill it")

    records, holes, end = read_blocks(data[FRONT_BYTES:-back_bytes], back[lists:terms_at], first)
    require(end == last + 1, "the blocks end with another record than the head states")
    origin = split_records(back[origin_at:-8], 0, 1 if origin_bytes else 0)
    if not holes:
        changes = [(record.index, record.term) for at, record in enumerate(records) if at == 0 or records[at - 1].term != record.term]
        require(changes == list(TERM.iter_unpack(back[terms_at:origin_at])), "the records have other terms than the head states")
        require(first > 0 or origin == records[:1], "record 0 is not the one that the head repeats")
        require(payload_bytes == sum(len(record.payload) for record in records), "the payloads have another size than the head states")
        require(unit_id(previous, records) == stated_id, "the records do not have the unit's id")
    return Unit(cluster, group, first, last, previous, stated_id, bool(is_compressed), records, holes)


def units_in(directory: Path) -> list[Path]:
    """The units of a group's directory, in order."""
    named = [(int(found[1]), path) for path in directory.iterdir() if (found := NAME.fullmatch(path.name))]
    require(bool(named), "it holds no unit")
    return [path for _, path in sorted(named)]


def check_place(unit: Unit, path: Path, before: Unit | None) -> None:
    """Checks a unit of a group's directory against its name and the unit before it."""
    require(path.name == f"{unit.first}-{unit.last}.unit", f"it holds the records {unit.first} to {unit.last}")
    expected = (before.cluster, before.group, before.last + 1, before.id) if before else (unit.cluster, unit.group, 0, bytes(32))
    require((unit.cluster, unit.group, unit.first, unit.previous) == expected, "it does not follow: a unit before it is missing, or is another one")


def show(unit: Unit, path: Path, as_records: bool) -> None:
    if as_records:
        for record in unit.records:
            payload = base64.b64encode(record.payload).decode()
            print(json.dumps({"group": unit.group, "index": record.index, "term": record.term, "tag": record.tag, "payload": payload}))
        return
    place = {"file": str(path), "group": unit.group, "first_index": unit.first, "last_index": unit.last}
    print(json.dumps({**place, "id": unit.id.hex(), "compressed": unit.is_compressed, "records": len(unit.records), "holes": unit.holes}))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("paths", nargs="+", type=Path, metavar="PATH", help="a unit, or the directory of a group's units")
    parser.add_argument("--records", action="store_true", help="print the records")
    arguments = parser.parse_args()
    for given in arguments.paths:
        path, before = given, None
        if given.is_dir() and any(given.glob("*.head")):
            print(f"{given}: some units are offloaded; name the .unit files that are here", file=sys.stderr)
            return 1
        try:
            for path in units_in(given) if given.is_dir() else [given]:
                unit = read_unit(path.read_bytes())
                if given.is_dir():
                    check_place(unit, path, before)
                show(unit, path, arguments.records)
                require(not unit.holes, f"these records were lost on every node: {unit.holes}")
                before = unit
        except Damaged as fault:
            print(f"{path}: {fault}", file=sys.stderr)
            return 5
        except (OSError, ImportError) as error:
            print(f"{path}: {error}", file=sys.stderr)
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
