"""Verifies the pack of a sealed Tercet day, and inclusion proofs, offline. Exit code 5: something is wrong. See docs/audit.md."""
import argparse
import csv
import hashlib
import io
import json
import struct
from collections import Counter, namedtuple
from pathlib import Path
from xml.etree import ElementTree

DEBIT, CREDIT, HOLD, SETTLEMENT, DAY_SEAL, AMENDMENT = 1, 2, 6, 11, 14, 15
ISO, RECORD = "{urn:iso:std:iso:20022:tech:xsd:camt.053.001.08}", struct.Struct("<4s32sI32s3Q32s32s3Q32s32sI")
Day = namedtuple("Day", "magic journal date previous booked refused rows entries balances first cutoff frozen before after session_count")
Entry = namedtuple("Entry", "hash seq session booked kind key postings body")
Row = namedtuple("Row", "participant opening debits credits closing")

class Bytes(io.BytesIO):
    def number(self, size: int, signed: bool = False) -> int:
        return int.from_bytes(struct.unpack(f"{size}s", self.read(size))[0], "little", signed=signed)
    def counted(self, size: int = 1) -> bytes:
        return bytes(struct.unpack(f"{(length := self.number(size))}s", self.read(length))[0])

def check(holds: object, what: str) -> None:
    if not holds:
        raise ValueError(what)

def sha256(*parts: bytes) -> bytes:
    return hashlib.sha256(b"".join(parts)).digest()

def minor(text: str, digits: int) -> int:
    check(len(decimals := text.partition(".")[2]) <= digits <= 4, f"{text} does not have the decimals of its currency")
    return int(text.partition(".")[0] + decimals.ljust(digits, "0"))

def root(leaves: list[bytes]) -> bytes:
    while len(leaves) > 1:  # RFC 6962: a node without a sibling moves up as it is.
        leaves = [sha256(b"\1", *leaves[at : at + 2]) if at + 1 < len(leaves) else leaves[at] for at in range(0, len(leaves), 2)]
    return leaves[0] if leaves else sha256()

def parse_entry(content: bytes, store: bytes) -> Entry:
    data = Bytes(content[5:])
    kind, key, _date = data.number(1), data.counted(2).decode(), data.number(4)
    postings = [(data.number(1), data.read(3).decode(), data.number(8), data.counted().decode()) for _ in range(data.number(1))]
    _references, extras = [(data.number(1), data.counted()) for _ in range(data.number(1))], data.number(1)
    _link, _expiry = extras & 1 and (data.read(1), data.counted(2), data.read(32)), extras & 2 and data.read(4)
    body, payload = data.counted(2) if extras & 4 else b"", data.number(4)
    check(len(data.read()) == (32 if payload else 0), f"the content of {key!r} does not end where its store part begins")
    seq, _time, session, result = struct.unpack_from("<QqIB", store)
    return Entry(sha256(content, store), seq, session, result == 0, kind, key, postings, body)

def verify_pack(pack: Path) -> tuple[str, Day, dict[tuple[str, str], Row]]:
    record, creation, data, entries = ((pack / f"{name}.bin").read_bytes() for name in ("day", "journal", "balances", "entries"))
    day, digits = Day(*RECORD.unpack_from(record)), json.loads((pack / "day.json").read_bytes())["currencies"]
    sessions, currencies = struct.unpack(f"<{day.session_count}I", record[RECORD.size :]), creation[32 + creation[30] :]
    check(day.magic == b"TCD\1" and sha256(creation) == day.journal, "journal.bin is not the creation record of day.bin")
    rows, leaves, file = {}, [], Bytes(data)
    while (start := file.tell()) < len(data):
        account, currency, participant = file.counted().decode(), file.read(3).decode(), file.counted().decode()
        opening, debits, credits = file.number(16, signed=True), file.number(16), file.number(16)
        rows[account, currency] = Row(participant, opening, debits, credits, opening - debits + credits)
        leaves.append(sha256(b"\0", data[start : file.tell()]))
    check((root(leaves), len(rows)) == (day.balances, day.rows), "balances.bin does not give the balances root")
    check(day.first > 1 or (day.before == day.journal and not any(row.opening for row in rows.values())), "the first date has a past")
    chain, leaves, booked, file = day.before, [], 0, Bytes(entries)
    moved, positions = Counter[tuple[str, str, int]](), Counter[tuple[str, str, str, int]]()
    for seq in range(day.first, day.frozen + 1):
        entry = parse_entry(file.counted(4), file.counted())
        check(entry.seq == seq, f"entries.bin lacks seq {seq}")
        chain, is_own = sha256(chain, entry.hash), not sessions or entry.session in sessions
        currencies += entry.body[2:] if entry.kind == AMENDMENT and entry.booked else b""
        leaves += [sha256(b"\0", entry.hash)] if is_own else []
        booked += is_own and entry.booked
        for side, currency, amount, account in entry.postings if is_own and entry.booked and entry.kind != HOLD else []:
            moved[account, currency, side] += amount
            if sessions and entry.kind != SETTLEMENT:
                positions[str(entry.session), rows[account, currency].participant, currency, side] += amount
    check(chain == day.after and not file.read(1), "entries.bin does not give the chain hash")
    check((root(leaves), booked, len(leaves) - booked) == (day.entries, day.booked, day.refused), "entries.bin gives another root")
    check(moved == Counter({(*key, side): row[1 + side] for key, row in rows.items() for side in (DEBIT, CREDIT)}), "the entries give other balances")
    check(all(digits.get(code.decode(), count) == count for code, count in struct.iter_unpack("3sB", currencies)), "day.json has other digits")
    seal = json.loads((pack / "seal.json").read_bytes())
    entry = parse_entry(bytes.fromhex(seal["content"]), bytes.fromhex(seal["store_part"]))
    check((entry.kind, entry.booked, entry.body) == (DAY_SEAL, True, record[36:40] + sha256(record) + day.previous), "seal.json is another day's")
    check(sha256(bytes.fromhex(seal["chain_before"]), entry.hash).hex() == seal["chain_hash"], "seal.json has another chain hash")
    sums = {key[:3]: (positions[(*key[:3], DEBIT)], positions[(*key[:3], CREDIT)]) for key in positions}
    verify_table(pack / "positions.csv", {key: [debits, credits, credits - debits] for key, (debits, credits) in sums.items()}, 2, digits)
    verify_table(pack / "balances.csv", {(*key, row.participant): list(row[1:]) for key, row in rows.items()}, 1, digits)
    verify_statements(pack, rows, digits)
    return sha256(record).hex(), day, rows

def verify_table(path: Path, due: dict[tuple[str, str, str], list[int]], currency_at: int, digits: dict[str, int]) -> None:
    _header, *lines = csv.reader(io.StringIO(path.read_text(encoding="utf-8-sig")))
    found = [(line[:3], [minor(cell, digits[line[currency_at]]) for cell in line[3:]]) for line in lines]
    guarded = [(["'" + text if text.startswith(tuple("=+-@")) else text for text in key], amounts) for key, amounts in due.items()]
    check(sorted(found) == sorted(guarded), f"{path.name} is not what the entries give")

def verify_statements(pack: Path, rows: dict[tuple[str, str], Row], digits: dict[str, int]) -> None:
    due = {(name.translate({0xFFFE: 0xFFFD, 0xFFFF: 0xFFFD}), currency): row for (name, currency), row in rows.items()}
    for path in pack.rglob("camt053.xml"):
        sums = Counter[tuple[str, str]]()
        for _, element in ElementTree.iterparse(path):
            if element.tag in (ISO + "Bal", ISO + "Ntry"):
                code, sign, amount = (element.findtext(at, "", {"": ISO[1:-1]}) for at in ("Tp/CdOrPrtry/Cd", "CdtDbtInd", "Amt"))
                currency = element.findall(ISO + "Amt")[0].get("Ccy", "")
                sums[code or sign, currency] += minor(amount, digits[currency]) * {"CRDT": 1, "DBIT": -1}[sign]
                element.clear()
            elif element.tag == ISO + "Stmt":
                name, currency = (element.findtext(f"{ISO}Acct/{ISO}{field}", "") for field in ("Nm", "Ccy"))
                row, codes = due.pop((name, currency)), [(code, currency) for code in ("OPBD", "DBIT", "CRDT", "CLBD")]
                check(sums == Counter(dict(zip(codes, (row.opening, -row.debits, row.credits, row.closing)))), f"{path}: {name!r} has other sums")
                sums.clear()
    too_long = {row.participant for row in due.values() if max(map(abs, row[1:])) >= 10**18}  # ISO 20022 has 18 digits.
    check(all(row.participant in too_long for row in due.values()), f"a camt.053 is missing for one of {list(due)[:5]}")

def verify_proof(path: Path, day_hash: str) -> str:
    proof = json.loads(path.read_bytes())
    record, content, store = (bytes.fromhex(proof[name]) for name in ("record", "content", "store_part"))
    day, entry, siblings = Day(*RECORD.unpack_from(record)), parse_entry(content, store), list(map(bytes.fromhex, proof["path"]))
    node, at, last = sha256(b"\0", entry.hash), proof["leaf_index"], day.booked + day.refused - 1
    while last > 0:
        if at % 2 or at < last:
            node = sha256(b"\1", siblings.pop(0), node) if at % 2 else sha256(b"\1", node, siblings.pop(0))
        at, last = at // 2, last // 2
    check((node, at, siblings) == (day.entries, 0, []) and sha256(record).hex() == day_hash, f"{path} does not lead to the day hash")
    told = [proof[name] for name in ("day_hash", "entry_hash", "seq", "key", "booked")] + [int(proof["date"].replace("-", ""))]
    check(told == [day_hash, entry.hash.hex(), entry.seq, entry.key, entry.booked, day.date], f"{path} misstates its entry")
    return f"ok: seq {entry.seq}, key {entry.key!r}, is {'booked' if entry.booked else 'recorded as REFUSED'} on {proof['date']}"

def verify(pack: Path | None, expect: str | None, previous: Path | None, proof: list[Path]) -> None:
    if pack:
        day_hash, day, rows = verify_pack(pack)
        check(expect in (None, day_hash), f"the day hash is {day_hash}, not {expect}")
        if previous:
            hash_before, _, before = verify_pack(previous)
            check(hash_before == day.previous.hex(), "the previous pack is not that of the date before")
            check(Counter({k: r.closing for k, r in before.items()}) == Counter({k: r.opening for k, r in rows.items()}), "the openings differ")
    print(*[verify_proof(path, expect or day_hash) for path in proof], f"ok: day hash {expect or day_hash + ' (not compared: no --expect)'}", sep="\n")

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pack", type=Path, nargs="?", help="the pack's folder; a proof with --expect needs none")
    parser.add_argument("--expect", type=str.lower, metavar="HASH", help="the day hash, as `tercet day seal` prints it")
    parser.add_argument("--previous", type=Path, metavar="DIR", help="the pack of the date before")
    parser.add_argument("--proof", type=Path, action="append", default=[], metavar="FILE", help="a file of `tercet prove`")
    if not (args := parser.parse_args()).pack and (args.previous or not args.proof or not args.expect):
        parser.error("name a pack, or only --proof and --expect")
    try:
        verify(**vars(args))
    except (ValueError, LookupError, TypeError, AttributeError, OSError, SyntaxError, struct.error, csv.Error) as error:
        parser.exit(5, f"FAILED: {error if isinstance(error, (ValueError, OSError)) else repr(error)}\n")
