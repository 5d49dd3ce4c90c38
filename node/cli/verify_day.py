"""Verifies the pack of a sealed Tercet day, and inclusion proofs, offline. Exit code 5: something is wrong. See docs/clearing/audit.md."""
import argparse
import csv
import hashlib
import io
import json
import re
import struct
from collections import Counter, namedtuple
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta
from itertools import zip_longest
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

DEBIT, CREDIT, REVERSAL, HOLD, POST, SETTLEMENT, DAY_SEAL, AMENDMENT, RETRACTED = 1, 2, 4, 6, 7, 11, 14, 15, 3
KINDS = {1: "PAYMENT", 2: "ADJUSTMENT", 4: "REVERSAL", 7: "POST", 11: "SETTLEMENT"}
MESSAGE, INSTRUCTION, END_TO_END, TRANSACTION, CLEARING_SYSTEM, UETR = range(1, 7)
ISO_4217 = {  # Currencies by their decimals.
    0: "BIF CLP DJF GNF ISK JPY KMF KRW PYG RWF UGX UYI VND VUV XAF XOF XPF",
    2: """AED AFN ALL AMD AOA ARS AUD AWG AZN BAM BBD BDT BGN BMD BND BOB BOV BRL BSD BTN BWP BYN BZD CAD CDF CHE CHF CHW CNY COP COU CRC CUC CUP CVE CZK
    DKK DOP DZD EGP ERN ETB EUR FJD FKP GBP GEL GHS GIP GMD GTQ GYD HKD HNL HRK HTG HUF IDR ILS INR IRR JMD KES KGS KHR KPW KYD KZT LAK LBP LKR LRD
    LSL MAD MDL MGA MKD MMK MNT MOP MRU MUR MVR MWK MXN MXV MYR MZN NAD NGN NIO NOK NPR NZD PAB PEN PGK PHP PKR PLN QAR RON RSD RUB SAR SBD SCR SDG
    SEK SGD SHP SLE SLL SOS SRD SSP STN SVC SYP SZL THB TJS TMT TOP TRY TTD TWD TZS UAH USD USN UYU UZS VED VES WST XAD XCD XCG YER ZAR ZMW ZWG ZWL""",
    3: "BHD IQD JOD KWD LYD OMR TND",
    4: "CLF UYW",
}
ESCAPES = str.maketrans({"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;", "\ufffe": "\ufffd", "\uffff": "\ufffd"})
FAULTS = (ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError, OSError, SyntaxError, struct.error, csv.Error)
RECORD = struct.Struct("<4s32sI32s3Q32s32s3Q32s32sI")
Day = namedtuple("Day", "magic journal date previous booked refused rows entries balances first cutoff frozen before after session_count")
Entry = namedtuple("Entry", "hash seq time session booked kind key postings references body link")  # The link is the other entry's content hash.
Posting = namedtuple("Posting", "side currency amount account")
Row = namedtuple("Row", "account currency participant opening debits credits closing lines")  # A line: its entry's offset, its place, its amount.
Pack = namedtuple("Pack", "hash day date rows entries digits house sealed_at holds version")  # By each POST's seq, its hold's content; None in version 1.

def check(holds: object, what: str) -> None:
    if not holds:
        raise ValueError(what)

# Part 1: the hashed files, whose bytes proto/WIRE.md describes.

class Bytes(io.BytesIO):
    def take(self, size: int) -> bytes:
        check(len(taken := self.read(size)) == size, "a file or an entry ends too early")
        return taken
    def number(self, size: int, signed: bool = False) -> int:
        return int.from_bytes(self.take(size), "little", signed=signed)
    def counted(self, size: int = 1) -> bytes:
        return self.take(self.number(size))

def sha256(*parts: bytes) -> bytes:
    return hashlib.sha256(b"".join(parts)).digest()

def root(leaves: list[bytes]) -> bytes:
    while len(leaves) > 1:  # RFC 6962: a node without a sibling moves up as it is.
        leaves = [sha256(b"\1", *leaves[at : at + 2]) if at + 1 < len(leaves) else leaves[at] for at in range(0, len(leaves), 2)]
    return leaves[0] if leaves else sha256()

def parse_entry(content: bytes, store: bytes) -> Entry:
    data, added = Bytes(content), Bytes(store)
    version, length, kind, key, date = data.number(1), data.number(4), data.number(1), data.counted(2).decode(), data.number(4)
    postings = [Posting(data.number(1), data.take(3).decode(), data.number(8), data.counted().decode()) for _ in range(data.number(1))]
    references, extras = {data.number(1): data.counted().decode() for _ in range(data.number(1))}, data.number(1)
    link, _expiry = extras & 1 and (data.take(1), data.counted(2), data.take(32))[2], extras & 2 and data.take(4)
    body, payload = data.counted(2) if extras & 4 else b"", data.number(4)
    seq, time, session, result = added.number(8), added.number(8, signed=True), added.number(4), added.number(1)
    _cause, _author, _date = result and added.take(9), added.counted().decode(), iso_date(date)
    is_whole = (version, length, len(data.read()), added.read()) == (1, len(content) + (payload and payload - 32), payload and 32, b"")
    check(is_whole and extras < 8 and key and not re.search("[\0-\x1f\x7f-\x9f]", key), f"the entry {key!r} is malformed")
    return Entry(sha256(content, store), seq, time, session, result == 0, kind, key, postings, references, body, link)

def read_rows(data: bytes, day: Day) -> dict[tuple[str, str], Row]:
    rows, leaves, file, openings = {}, [], Bytes(data), Counter[str]()
    while (start := file.tell()) < len(data):
        account, currency, participant = file.counted().decode(), file.take(3).decode(), file.counted().decode()
        opening, debits, credits = file.number(16, signed=True), file.number(16), file.number(16)
        rows[account, currency] = Row(account, currency, participant, opening, debits, credits, opening - debits + credits, [])
        leaves.append(sha256(b"\0", data[start : file.tell()]))
        openings[currency] += opening
    check((root(leaves), len(leaves), len(rows)) == (day.balances, day.rows, day.rows), "balances.bin does not give the balances root")
    check(list(rows) == sorted(rows) and not any(openings.values()), "balances.bin is out of order, or its openings do not sum to zero")
    check(day.first > 1 or (day.before == day.journal and not any(row.opening for row in rows.values())), "the first date has a past")
    return rows

def verify_pack(folder: Path) -> Pack:
    version = (summary := read_json(folder / "day.json"))["pack_version"]
    check(version in (1, 2, 3), f"the pack has version {version!r}; this script reads 1 to 3. Nothing was checked: a later version needs a later script")
    record, creation, balances, entries = ((folder / f"{name}.bin").read_bytes() for name in ("day", "journal", "balances", "entries"))
    day, name, currencies = Day(*RECORD.unpack_from(record)), creation[31 : 31 + creation[30]].decode(), creation[32 + creation[30] :]
    sessions, rows = list(struct.unpack(f"<{day.session_count}I", record[RECORD.size :])), read_rows(balances, day)
    check(day.magic == b"TCD\1" and sha256(creation) == day.journal, "journal.bin is not the creation record of day.bin")
    check(0 < day.first <= day.cutoff <= day.frozen and sessions == sorted(set(sessions)), "day.bin is malformed")
    chain, leaves, booked, file = day.before, [], 0, Bytes(entries)
    moved, positions, has_holds = Counter[tuple[str, str, int]](), Counter[tuple[int, str, str, int]](), version >= 2
    holds_file, holds = Bytes((folder / "holds.bin").read_bytes() if has_holds else b""), dict[int, bytes]()
    for seq in range(day.first, day.frozen + 1):
        offset, entry = file.tell(), parse_entry(file.counted(4), file.counted())
        check(entry.seq == seq, f"entries.bin lacks seq {seq}")
        chain, is_own = sha256(chain, entry.hash), not sessions or entry.session in sessions
        currencies += entry.body[2 : 2 + 4 * entry.body[1]] if entry.kind == AMENDMENT and entry.booked else b""
        leaves += [sha256(b"\0", entry.hash)] if is_own else []
        booked += is_own and entry.booked
        if has_holds and is_own and entry.booked and entry.kind == POST:
            holds[seq] = holds_file.counted(4)
            check(sha256(holds[seq]) == entry.link, f"holds.bin lacks the hold of seq {seq}")
        for place, (side, currency, amount, account) in enumerate(entry.postings if is_own and entry.booked and entry.kind != HOLD else []):
            moved[account, currency, side] += amount
            rows[account, currency].lines.append((offset, place, amount))
            if sessions and entry.kind != SETTLEMENT:
                positions[entry.session, rows[account, currency].participant, currency, side] += amount
    check(not holds_file.read(1), "holds.bin goes on after the hold of the last POST")
    check(chain == day.after and not file.read(1), "entries.bin does not give the chain hash")
    check((root(leaves), booked, len(leaves) - booked) == (day.entries, day.booked, day.refused), "entries.bin gives another root")
    sums = Counter({(*key, side): amount for key, row in rows.items() for side, amount in ((DEBIT, row.debits), (CREDIT, row.credits))})
    check(moved == sums, "the entries give other balances")

    digits, house = {row.currency: summary["currencies"][row.currency] for row in rows.values()}, summary["clearing_house"] if rows else ""
    known = {code: count for count, codes in ISO_4217.items() for code in codes.split()}
    known |= {code.decode(): count for code, count in struct.iter_unpack("3sB", currencies)}
    check(all(type(count) is int and 0 <= count <= 4 and known.get(code, count) == count for code, count in digits.items()), "day.json has other digits")
    due = {"journal": name, "date": iso_date(day.date), "day_hash": sha256(record), "previous_day_hash": day.previous, "journal_hash": day.journal}
    due |= {"sessions": sessions, "booked": day.booked, "refused": day.refused, "rows": day.rows, "entries_root": day.entries}
    due |= {"balances_root": day.balances, "first_seq": day.first, "cutoff_seq": day.cutoff, "frozen_seq": day.frozen, "chain_before": day.before}
    due |= {"chain_after": day.after, "pack_version": int(version), "clearing_house": str(house), "currencies": digits}
    check(is_same(summary, due), "day.json does not say what day.bin says")
    sealed_at = verify_seal(folder / "seal.json", record, day, entry.time)
    pack = Pack(sha256(record), day, iso_date(day.date), rows, file, digits, house, sealed_at, holds if has_holds else None, version)
    verify_files(folder, pack, positions)
    return pack

def verify_seal(path: Path, record: bytes, day: Day, last_time: int) -> int:
    stated = read_json(path)
    content, store, before = (bytes.fromhex(stated[name]) for name in ("content", "store_part", "chain_before"))
    seal, body = parse_entry(content, store), record[36:40] + sha256(record) + day.previous
    check((seal.kind, seal.booked, seal.postings, seal.body, len(before)) == (DAY_SEAL, True, [], body, 32), "seal.json is another day's")
    follows = seal.seq > day.frozen + 1 or (seal.seq > day.frozen and before == day.after)
    check(follows and seal.time >= last_time, "seal.json does not follow the day's entries")
    time = re.sub(r"\.?0*Z", "Z", iso_time(seal.time, "microseconds"))
    due = {"seq": seal.seq, "time": time, "content": content, "store_part": store, "chain_before": before, "chain_hash": sha256(before, seal.hash)}
    check(is_same(stated, due), "seal.json misstates its entry")
    return int(seal.time)

def verify_proof(path: Path, day_hash: str) -> str:
    proof = read_json(path)
    record, content, store = (bytes.fromhex(proof[name]) for name in ("record", "content", "store_part"))
    day, entry, siblings = Day(*RECORD.unpack_from(record)), parse_entry(content, store), list(map(bytes.fromhex, proof["path"]))
    node, at, last = sha256(b"\0", entry.hash), proof["leaf_index"], day.booked + day.refused - 1
    due = {"date": iso_date(day.date), "day_hash": sha256(record), "seq": entry.seq, "key": entry.key, "booked": entry.booked, "entry_hash": entry.hash}
    due |= {"leaf_index": int(at), "path": siblings, "record": record, "content": content, "store_part": store}
    check(is_same(proof, due) and 0 <= at <= last, f"{path} misstates its entry")
    while last > 0:
        if at % 2 or at < last:
            node = sha256(b"\1", siblings.pop(0), node) if at % 2 else sha256(b"\1", node, siblings.pop(0))
        at, last = at // 2, last // 2
    check((node, siblings) == (day.entries, []) and sha256(record).hex() == day_hash, f"{path} does not lead to the day hash")
    return f"ok: seq {entry.seq}, key {entry.key!r}, is {'booked' if entry.booked else 'recorded as REFUSED'} on {proof['date']}"

# Part 2: all other files are made again from those, and compared. Only their layout may differ: line ends, quotes, indentation.

def verify_files(folder: Path, pack: Pack, positions: Counter[tuple[int, str, str, int]]) -> None:
    def amounts(currency: str, *minors: int) -> list[str]:
        return [decimal(minor, pack.digits[currency]) for minor in minors]
    balances = ([*map(cell, row[:3]), *amounts(row.currency, *row[3:7])] for row in pack.rows.values())
    verify_csv(folder / "balances.csv", "account,currency,participant,opening,debits,credits,closing", balances)
    sums = ((*key, positions[(*key, DEBIT)], positions[(*key, CREDIT)]) for key in sorted({key[:3] for key in positions}))
    nets = ([str(session), cell(name), code, *amounts(code, paid, got, got - paid)] for session, name, code, paid, got in sums)
    verify_csv(folder / "positions.csv", "session,participant,currency,debits,credits,position", nets)
    due = {"day.bin", "journal.bin", "balances.bin", "entries.bin", "day.json", "seal.json", "balances.csv", "positions.csv"}
    due |= set() if pack.holds is None else {"holds.bin"}
    for name, owner, rows in folders(list(pack.rows.values())):
        due |= {name.partition("/")[0], name, f"{name}/statement.csv"}
        columns = "type,account,currency,date,seq,time,session,kind,side,amount,balance,counterparty,end_to_end_id,transaction_id,uetr,key"
        verify_csv(folder / name / "statement.csv", columns, statement(pack, rows))
        largest = ((row, abs(minor)) for row in rows for minor in (row.opening, row.closing, *(line[2] for line in row.lines)))
        if all(minor < 10**18 or len(xml_decimal(minor, pack.digits[row.currency]).replace(".", "")) <= 18 for row, minor in largest):
            due.add(f"{name}/camt053.xml")
            verify_camt(folder / name / "camt053.xml", pack, name, owner, rows)
    odd = due ^ {path.relative_to(folder).as_posix() for path in folder.rglob("*")} or {name for name in due if (folder / name).is_symlink()}
    check(not odd, f"{sorted(odd)[:5]}: no part of this pack")

def folders(rows: list[Row]) -> Iterator[tuple[str, str, list[Row]]]:
    """Each folder with statements: its path, whom it is for, and its rows."""
    banks, accounts = dict[str, list[Row]](), dict[str, list[Row]]()
    for row in rows:
        (banks if row.participant else accounts).setdefault(row.participant or row.account, []).append(row)
    if len(accounts) > 10_000:
        yield "accounts", "", [row for row in rows if not row.participant]
        accounts = {}
    for parent, owners in (("banks", banks), ("accounts", accounts)):
        taken = dict[str, str]()
        for owner in sorted(owners):  # Of names that differ only in case, the later ones have their letters encoded, too.
            kept = "A-Za-z" if taken.setdefault(percent_encoded(owner, "A-Za-z").lower(), owner) == owner else ""
            yield f"{parent}/{percent_encoded(owner, kept)}", owner, owners[owner]

def postings_of(pack: Pack, row: Row) -> Iterator[tuple[Entry, int, Posting, str]]:
    """Each posting of a row: its entry, its place there, itself, and the other side's account if that is a single one."""
    for offset, place, _ in row.lines:
        pack.entries.seek(offset)
        entry = parse_entry(pack.entries.counted(4), store := pack.entries.counted())
        if pack.holds and entry.kind == POST:  # It gets the references that only its hold has.
            entry = entry._replace(references=parse_entry(pack.holds[entry.seq], store).references | entry.references)
        others = {one.account for one in entry.postings if one.side != entry.postings[place].side and one.currency == row.currency}
        yield entry, place, entry.postings[place], others.pop() if len(others) == 1 and entry.kind != SETTLEMENT else ""

def statement(pack: Pack, rows: list[Row]) -> Iterator[list[str]]:
    for row in rows:
        balance, digits, head = row.opening, pack.digits[row.currency], [cell(row.account), row.currency, pack.date]
        yield ["opening", *head, *[""] * 6, decimal(balance, digits), *[""] * 5]
        for entry, _, posting, other in postings_of(pack, row):
            side, balance = ("DEBIT", balance - posting.amount) if posting.side == DEBIT else ("CREDIT", balance + posting.amount)
            texts = [other, *(entry.references.get(which, "") for which in (END_TO_END, TRANSACTION, UETR)), entry.key]
            facts = [str(entry.seq), iso_time(entry.time), str(entry.session), KINDS[entry.kind], side]
            yield ["entry", *head, *facts, decimal(posting.amount, digits), decimal(balance, digits), *map(cell, texts)]
        yield ["closing", *head, *[""] * 6, decimal(row.closing, digits), *[""] * 5]

def camt(pack: Pack, path: str, owner: str, rows: list[Row]) -> Iterator[str]:
    """The lines of a camt.053."""
    message_id, created = derived_id(pack.hash, path.encode()), text("CreDtTm", iso_time(pack.sealed_at))
    is_bic = re.fullmatch("[A-Z0-9]{4}[A-Z]{2}[A-Z0-9]{2}([A-Z0-9]{3})?", pack.house)
    servicer = tag("Svcr/FinInstnId", named("BICFI" if is_bic else "ClrSysMmbId/MmbId", pack.house, 35))
    yield from ('<?xml version="1.0" encoding="UTF-8"?>', '<Document xmlns="urn:iso:std:iso:20022:tech:xsd:camt.053.001.08">', "<BkToCstmrStmt>")
    yield from filter(None, ("<GrpHdr>", text("MsgId", message_id), created, text("MsgRcpt/Nm", owner), "</GrpHdr>"))
    for row in rows:
        yield from ("<Stmt>", text("Id", derived_id(message_id.encode(), row.account.encode(), row.currency.encode())), created)
        yield tag("FrToDt", text("FrDtTm", f"{pack.date}T00:00:00"), text("ToDtTm", f"{pack.date}T23:59:59"))
        account = text("Id/Othr/Id", identifier(row.account, 34)) + text("Ccy", row.currency) + text("Nm", row.account)
        yield tag("Acct", account, text("Ownr/Nm", row.participant), servicer)
        for code, balance in (("OPBD", row.opening), ("CLBD", row.closing)):
            yield tag("Bal", text("Tp/CdOrPrtry/Cd", code), xml_amount(pack, row, abs(balance), balance < 0), text("Dt/Dt", pack.date))
        yield from (camt_entry(pack, row, *one) for one in postings_of(pack, row))
        yield "</Stmt>"
    yield from ("</BkToCstmrStmt>", "</Document>")

def camt_entry(pack: Pack, row: Row, entry: Entry, place: int, posting: Posting, other: str) -> str:
    amount, own, ids = xml_amount(pack, row, posting.amount, posting.side == DEBIT), text("AcctSvcrRef", f"{entry.seq}-{place}"), entry.references.get
    is_uuid = re.fullmatch("[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}", ids(UETR, ""))
    references = text("MsgId", ids(MESSAGE)) + own + text("InstrId", ids(INSTRUCTION)) + text("EndToEndId", ids(END_TO_END)) + text("UETR", is_uuid and is_uuid[0])
    references += text("TxId", ids(TRANSACTION)) + text("ClrSysRef", str(entry.seq) if pack.version >= 3 and entry.kind != SETTLEMENT else ids(CLEARING_SYSTEM))
    party = other and tag("RltdPties/CdtrAcct" if posting.side == DEBIT else "RltdPties/DbtrAcct", named("Id/Othr/Id", other, 34))
    details = tag("Refs", references) + amount + party + text("RltdDts/AccptncDtTm", iso_time(entry.time)) + text("AddtlTxInf", entry.key)
    is_retracted = entry.kind == SETTLEMENT and entry.body[7] == RETRACTED
    what = "Retracted settlement" if is_retracted else "Settlement"
    note = entry.kind == SETTLEMENT and f"{what} of session {Bytes(entry.body).number(4)}, reference {entry.body[9:].decode()}"
    status = text("RvslInd", (entry.kind == REVERSAL or is_retracted) and "true") + text("Sts/Cd", "BOOK")
    status += text("BookgDt/Dt", pack.date) + text("ValDt/Dt", pack.date)
    return tag("Ntry", amount, status, own, text("BkTxCd/Prtry/Cd", KINDS[entry.kind]), tag("NtryDtls/TxDtls", details), text("AddtlNtryInf", note))

def verify_csv(path: Path, header: str, due: Iterable[list[str]]) -> None:
    with path.open(encoding="utf-8-sig", newline="") as file:
        lines = csv.reader(file, strict=True)
        check(next(lines, None) == header.split(","), f"{path} has other columns")
        for found, row in zip_longest(lines, due):
            if found != row:
                raise ValueError(f"{path}:{lines.line_num}: {found} stands where the entries give {row}")

def verify_camt(path: Path, pack: Pack, name: str, owner: str, rows: list[Row]) -> None:
    with path.open("rb") as file:
        lines = (line.strip(b" \r\n") for line in file)
        if any(found != due for found, due in zip_longest(lines, map(str.encode, camt(pack, name, owner, rows)))):
            file.seek(0)  # It is laid out in another way, or says something else.
            for found, due in zip_longest(elements(file), elements(map(str.encode, camt(pack, name, owner, rows)))):
                check(found == due, f"{path}: {found} stands where the entries give {due}")

def elements(pieces: Iterable[bytes]) -> Iterator[object]:
    """All that an XML document says, element by element."""
    parser: Any = ElementTree.XMLPullParser(("end", "pi"))
    for piece in pieces:
        parser.feed(piece)
        for _, one in parser.read_events():
            between = "".join(filter(None, [one.text, *(child.tail for child in one)]))
            yield one.tag, one.attrib, len(one), between.strip(" \t\r\n") if len(one) else between
            del one[:]
    parser.close()

def read_json(path: Path) -> Any:
    def unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        check(len(dict(pairs)) == len(pairs), f"{path} has a name twice")
        return dict(pairs)
    check(path.stat().st_size <= 64 << 20 and not path.is_char_device(), f"{path} is larger than the limit of 64 MiB")
    return json.loads(path.read_bytes(), object_pairs_hook=unique)

def is_same(found: object, due: object) -> bool:
    return json.dumps(found, sort_keys=True) == json.dumps(due, sort_keys=True, default=bytes.hex)

# Part 3: how values are spelled.

def iso_date(number: int) -> str:
    return datetime(number // 10_000, number // 100 % 100, number % 100, tzinfo=UTC).date().isoformat()

def iso_time(microseconds: int, unit: str = "milliseconds") -> str:
    return (datetime(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=microseconds)).isoformat(timespec=unit).replace("+00:00", "Z")

def decimal(minor: int, digits: int) -> str:
    return "-" * (minor < 0) + str(abs(minor) // 10**digits) + (f".{abs(minor) % 10**digits:0{digits}}" if digits else "")

def xml_decimal(minor: int, digits: int) -> str:  # ISO 20022 has 18 digits.
    return decimal(minor, digits).rstrip("0").rstrip(".") if digits and minor >= 10**18 else decimal(minor, digits)

def xml_amount(pack: Pack, row: Row, minor: int, is_debit: bool) -> str:
    return f'<Amt Ccy="{row.currency}">{xml_decimal(minor, pack.digits[row.currency])}</Amt>' + text("CdtDbtInd", "DBIT" if is_debit else "CRDT")

def cell(value: str) -> str:  # A spreadsheet must not take it for a formula.
    return "'" + value if value.startswith(("=", "+", "-", "@")) else value

def tag(path: str, *content: str) -> str:
    return f"<{path.replace('/', '><')}>{''.join(content)}</{'></'.join(path.split('/')[::-1])}>"

def text(path: str, value: Any) -> str:
    return tag(path, value.translate(ESCAPES)) if value else ""

def identifier(name: str, most: int) -> str:
    return name if 0 < len(name) <= most and not re.search("[\ufffe\uffff]", name) else sha256(name.encode())[:16].hex()

def named(path: str, name: str, most: int) -> str:
    return text(path, identifier(name, most)) + text("Nm", identifier(name, most) != name and name)

def derived_id(*parts: bytes) -> str:
    return sha256(*(len(part).to_bytes(8, "little") + part for part in parts))[:16].hex()

def percent_encoded(name: str, letters: str) -> str:
    return re.sub(rf"^[-.]|\.$|[^-.0-9_{letters}]", lambda found: "".join(f"%{byte:02X}" for byte in found[0].encode()), name)

def verify(pack: Path | None, expect: str | None, previous: Path | None, proof: list[Path]) -> list[str]:
    if pack:
        check(expect in (None, day_hash := (now := verify_pack(pack)).hash.hex()), f"the day hash is {day_hash}, not {expect}")
        if previous:
            follows = ((before := verify_pack(previous)).hash, before.day.journal, before.day.cutoff + 1) == (now.day.previous, now.day.journal, now.day.first)
            check(follows, "the previous pack is not that of the date before")
            closings = Counter({key: row.closing for key, row in before.rows.items()})
            check(closings == Counter({key: row.opening for key, row in now.rows.items()}), "the openings differ")
            check(before.digits | now.digits == now.digits | before.digits, "a currency has other digits in the previous pack")
    return [*(verify_proof(path, expect or day_hash) for path in proof), f"ok: day hash {expect}"]

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pack", type=Path, nargs="?", help="the pack's folder; a proof with --expect needs none")
    parser.add_argument("--expect", type=str.lower, metavar="HASH", help="the day hash, as `tercet day seal` prints it; nothing passes without it")
    parser.add_argument("--previous", type=Path, metavar="DIR", help="the pack of the date before")
    parser.add_argument("--proof", type=Path, action="append", default=[], metavar="FILE", help="a file of `tercet prove`")
    if not (args := parser.parse_args()).pack and (args.previous or not args.proof or not args.expect):
        parser.error("name a pack, or only --proof and --expect")
    try:
        verdict = verify(**vars(args))
    except FAULTS as error:
        parser.exit(5, f"FAILED: {error if isinstance(error, (ValueError, OSError)) else repr(error)}\n")
    if not args.expect:
        parser.exit(2, "not verified: the pack agrees with itself, as a forged one would. Give --expect with the day hash of its seal\n")
    print(*verdict, sep="\n")
