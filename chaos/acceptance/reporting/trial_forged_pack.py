"""The auditor's script refuses every forgery of a pack that `tercet pack verify` refuses, and takes a pack that is only laid out in another way.

    python chaos/acceptance trial_forged_pack [--seed 1] [--all]

Each value of each file is changed, and each row, element and file is dropped, doubled and exchanged. A forger also rewrites hashed files and
computes all hashes again. `pack verify` is asked about the forgeries that the script takes, and about a sample of the others. Without --all,
the seed picks a part of the changes within tables and statements.
"""

import argparse
import csv
import hashlib
import io
import json
import random
import re
import runpy
import shutil
import struct
import subprocess
from decimal import Decimal
from xml.etree import ElementTree

import pytest
from kit import TERCET, Cluster, declaration, files_of, run
from kit.sealed_days import DAYS, LONG, SCRIPT, UETR, UNSETTLED, Journal, bank, changed, payment, verified

VERIFIER = runpy.run_path(str(SCRIPT))
ElementTree.register_namespace("", "urn:iso:std:iso:20022:tech:xsd:camt.053.001.08")
# Where day.bin has the entries root, the balances root, and the chain hashes before and after.
ENTRIES_ROOT, BALANCES_ROOT, CHAIN_BEFORE, CHAIN_AFTER = 96, 128, 184, 216


def make(journal, dir):
    """Two packs with every kind of line, and with names and amounts that are written in a special way. Returns their day hashes."""
    a, b, c, odd = "AAAACNBJ", "=1+1", "aaaacnbj", '-a"&,<\uffff.'
    journal.create("--roll-late")
    journal.run("journal", "amend", "--add-currency", "JPY")
    house = {"account": "house", "participant": "CLEARING", "role": "SETTLEMENT"}
    journal.declare(bank(a, CNY=-1000), bank(b, CNY=-1000), bank(c), bank(LONG, a, JPY=-5000), {"account": odd, "role": "INTERNAL"}, house)
    journal.append(*(declaration(name) for name in "vwxy"))
    ids = {"messageId": "M", "instructionId": "I", "endToEndId": "@E", "transactionId": "T", "clearingSystemReference": "C", "uetr": UETR}
    journal.append(payment("first", 0, a, b, 700), payment("hold", 0, b, a, 50, kind="HOLD"))
    journal.run("session", "close", "1")
    journal.append(payment("yen", 0, LONG, c, 5000, "JPY"), payment("tens", 0, "x", "y", 10**18), payment("long", 0, "v", "w", 10**18 + 1))
    journal.cut(0)
    split = payment("split", 1, a, b, 3)
    split["postings"] += payment("", 1, a, c, 4)["postings"]
    journal.append(payment("rolled", 0, b, LONG, 13, references=ids, payload="c2VjcmV0"), payment("late", 0, b, a, 17, kind="ADJUSTMENT"))
    journal.append(split, payment(odd, 1, a, odd, 3), payment("too-much", 1, b, a, 10**9), code=6)
    journal.run("hold", "post", "hold")
    journal.run("reverse", "--key", "first")
    journal.run("settle", "prepare", "1", "--out", dir / "rtgs")
    journal.run("settle", "final", "1", "--reference", "R<1>")
    journal.cut(1)
    hashes = [one["day_hash"] for one in journal.json("day", "seal", DAYS[1], "--close-late", *UNSETTLED)]
    for date in DAYS[:2]:
        journal.run("pack", "make", date, "--out", dir / date)
    journal.run("prove", "rolled", "--out", dir / "proof.json")
    return hashes


def other(text, draw):
    """A text that says something else: with another digit or letter, or for an empty one with any."""
    swapped = {"DBIT": "CRDT", "CRDT": "DBIT", "DEBIT": "CREDIT", "CREDIT": "DEBIT", "OPBD": "CLBD", "CNY": "JPY"}
    places = [at for at, character in enumerate(text) if character.isalnum()]
    if text in swapped or not places:
        return swapped.get(text, text + "1")
    at = draw.choice(places)
    return text[:at] + draw.choice([one for one in ("123" if text[at].isdigit() else "abc") if one != text[at]]) + text[at + 1 :]


def rearranged(items):
    """The list with each item dropped, doubled, and exchanged with the next one."""
    for at, item in enumerate(items):
        yield items[:at] + items[at + 1 :]
        yield items[:at] + [item] + items[at:]
        yield items[:at] + items[at : at + 2][::-1] + items[at + 2 :]


def as_csv(rows, **how):
    out = io.StringIO()
    csv.writer(out, **{"lineterminator": "\n"} | how).writerows(rows)
    return out.getvalue().encode("utf-8-sig")


def rows_in(data):
    return list(csv.reader(io.StringIO(data.decode("utf-8-sig"))))


def forged_csv(data, draw):
    rows = rows_in(data)
    yield from map(as_csv, rearranged(rows))
    for at, row in enumerate(rows):
        for cells in [[*row, "1"], row[:-1], *(row[:n] + [other(cell, draw)] + row[n + 1 :] for n, cell in enumerate(row))]:
            yield as_csv(rows[:at] + [cells] + rows[at + 1 :])


def forged_xml(data, draw):
    root = ElementTree.fromstring(data)
    written = lambda: ElementTree.tostring(root, encoding="utf-8")
    before = written()
    for element in list(root.iter()):
        changes = [("text", other(element.text or "", draw)), ("tag", element.tag + "x"), ("attrib", element.attrib | {"Ccy": "USD"})]
        changes += [("tail", "1")] if len(element) and element is not root else [("text", element.text + " ")] * (element is not root)
        for name, value in changes:
            kept = getattr(element, name)
            setattr(element, name, value)
            yield written()
            setattr(element, name, kept)
        children = list(element)
        for element[:] in rearranged(children):
            if written() != before:
                yield written()
        element[:] = children
    yield data.replace(b"camt.053.001.08", b"camt.054.001.08")
    yield data.replace(b"<Document", b'<?xml-stylesheet href="other.xsl"?><Document')
    yield data.replace(b"<Document", b'<!DOCTYPE Document [<!ATTLIST Ntry hidden CDATA "1">]><Document') if b"<Ntry>" in data else b""
    yield data + data


def forged_json(data, draw):
    def variants(value):
        if isinstance(value, dict):
            yield value | {"USD": 2}
            for name, inner in value.items():
                yield {key: one for key, one in value.items() if key != name}
                yield from (value | {name: one} for one in variants(inner))
        elif isinstance(value, list):
            yield from rearranged(value)
        else:
            yield from (None, other(value, draw) if isinstance(value, str) else not value if isinstance(value, bool) else value + 1)

    whole = json.loads(data)
    yield from (as_json(one) for one in variants(whole) if one != whole)
    yield from (data.replace(b"{", b'{"%s": 0,' % name.encode(), 1) for name in whole)


def as_json(value):
    return json.dumps(value, indent=2, ensure_ascii=False).encode() + b"\n"


def forged_bytes(data, draw):
    yield from (data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :] for at in draw.sample(range(len(data)), 20))
    yield from (data[:-1], data + b"\0", b"")


def sha256(*parts):
    return hashlib.sha256(b"".join(parts)).digest()


def with_seal(files, change):
    """seal.json with another content, store part or chain hash before it, and with all that follows from those."""
    seal = json.loads(files["seal.json"])
    content, store, before = change(*(bytes.fromhex(seal[name]) for name in ("content", "store_part", "chain_before")))
    seal |= {"content": content.hex(), "store_part": store.hex(), "chain_before": before.hex(), "seq": int.from_bytes(store[:8], "little")}
    return files | {"seal.json": as_json(seal | {"chain_hash": sha256(before, sha256(content, store)).hex()})}


def with_record(files, at, value):
    """The pack with another field in day.bin, and with the new hashes in day.json, in the seal and in the statements' ids."""
    old, record = files["day.bin"], files["day.bin"][:at] + value + files["day.bin"][at + len(value) :]
    summary = files["day.json"].replace(old[at : at + len(value)].hex().encode(), value.hex().encode())
    files = files | {"day.bin": record, "day.json": summary.replace(sha256(old).hex().encode(), sha256(record).hex().encode())}
    for name in [name for name in files if name.endswith(".xml")]:
        ids = [VERIFIER["derived_id"](sha256(one), name.rpartition("/")[0].encode()).encode() for one in (old, record)]
        for account, currency, *_ in rows_in(files["balances.csv"]):
            was, becomes = (VERIFIER["derived_id"](one, account.lstrip("'").encode(), currency.encode()).encode() for one in ids)
            files[name] = files[name].replace(was, becomes)
        files[name] = files[name].replace(*ids)
    return with_seal(files, lambda content, store, before: (content.replace(sha256(old), sha256(record)), store, before))


def with_opening(files, account, amount):
    """An account without postings opens, and so closes, with another balance."""
    rows, rest = [], files["balances.bin"]
    while rest:
        sums = rest[0] + 5 + rest[rest[0] + 4]
        row, rest = rest[: sums + 48], rest[sums + 48 :]
        if row[1 : 1 + row[0]] == account.encode():
            was = int.from_bytes(row[sums : sums + 16], "little", signed=True)
            row = row[:sums] + amount.to_bytes(16, "little", signed=True) + row[sums + 16 :]
        rows.append(row)
    texts = [str(Decimal(one).scaleb(-2)).encode() for one in (was, amount)]
    lines = [line.replace(*texts) if line.startswith(account.encode() + b",") else line for line in files["balances.csv"].splitlines(keepends=True)]
    statement = f"accounts/{account}/statement.csv"
    files = files | {"balances.bin": b"".join(rows), "balances.csv": b"".join(lines), statement: files[statement].replace(*texts)}
    return with_record(files, BALANCES_ROOT, VERIFIER["root"]([sha256(b"\0", row) for row in rows]))


def with_yen_in_cents(files):
    """JPY was added on the day before, so only ISO 4217 and that day's pack know its digits."""

    def scaled(line):
        if b"JPY" not in line:
            return line
        line = re.sub(rb"(?<=[,>-])5000(?=[,<\n])", b"50.00", line)
        return line.replace(b",0,0,", b",0.00,0.00,").replace(b'"JPY": 0', b'"JPY": 2')

    return {name: data if name.endswith(".bin") else b"".join(map(scaled, data.splitlines(keepends=True))) for name, data in files.items()}


def forgeries(files, draw, share):
    """Each is what was done, and the files of the pack after it."""
    forgers = {"csv": forged_csv, "xml": forged_xml, "json": forged_json, "bin": forged_bytes}
    for name, data in files.items():
        for number, forged in enumerate(forgers[name.rpartition(".")[2]](data, draw)):
            if forged != data and (draw.random() < share or name.endswith((".json", ".bin"))):
                yield f"{name}, change {number}", files | {name: forged}
        yield f"without {name}", {key: one for key, one in files.items() if key != name}
        yield f"{name} twice", files | {name + ".bak": data}
        twin = draw.choice([key for key in files if key != name and key.endswith(name[-4:])])
        yield f"{name} exchanged with {twin}", files | {name: files[twin], twin: data}
        if "/" in name:
            folder, _, own = name.rpartition("/")
            yield f"{folder} alone", {key.removeprefix(folder + "/"): one for key, one in files.items() if key.startswith(folder + "/")}
            yield f"{folder} renamed", {key.replace(folder + "/", folder + "1/"): one for key, one in files.items()}
            yield f"{name} for another bank", files | {f"banks/ZZZZCNBJ/{own}": data}
    yield "a camt.053 where none is due", files | {"accounts/v/camt053.xml": files["accounts/x/camt053.xml"]}
    yield "a hidden file", files | {"banks/.note": b""}
    yield "another date in all texts", {name: data.replace(DAYS[1].encode(), DAYS[2].encode()) for name, data in files.items()}
    yield "yen in cents", with_yen_in_cents(files)
    yield "openings that do not sum to zero", with_opening(files, "w", 10**18 + 2)
    frozen = json.loads(files["day.json"])["frozen_seq"]
    for seq in (1, frozen, frozen + 1):
        yield f"a seal with seq {seq}", with_seal(files, lambda content, store, _, seq=seq: (content, struct.pack("<Q", seq) + store[8:], bytes(32)))
    yield "a seal that goes on", with_seal(files, lambda content, store, before: (content, store + b"\0", before))
    yield "a seal of another version", with_seal(files, lambda content, store, before: (b"\2" + content[1:], store, before))
    for at in (ENTRIES_ROOT, BALANCES_ROOT, CHAIN_BEFORE, CHAIN_AFTER):
        yield f"another hash at {at} of day.bin", with_record(files, at, sha256())


class Folder:
    """A copy of a pack, in which only what differs is written."""

    def __init__(self, path):
        self.path, self.files = path, {}

    def holding(self, files):
        if files.keys() != self.files.keys():
            shutil.rmtree(self.path, ignore_errors=True)
            self.files = {}
        for name, data in files.items():
            if self.files.get(name) != data:
                (self.path / name).parent.mkdir(parents=True, exist_ok=True)
                (self.path / name).write_bytes(data)
        self.files = files
        return self.path


def script_takes(pack=None, expect=None, proofs=()):
    try:
        VERIFIER["verify"](pack, expect, None, proofs)
    except VERIFIER["FAULTS"]:
        return False
    return True


def tercet_takes(*words):
    done = subprocess.run([TERCET, "pack", "verify", *words], capture_output=True, timeout=60, check=False)
    # Without a day hash, a pack that agrees with itself gets 2.
    assert done.returncode in (0 if "--expect" in words else 2, 5), done
    return done.returncode != 5


def laid_out_otherwise(name, data):
    if name.endswith(".csv"):
        return as_csv(rows_in(data), lineterminator="\r\n", quoting=csv.QUOTE_ALL)[3:]
    if name.endswith(".xml"):
        ElementTree.indent(root := ElementTree.fromstring(data))
        return ElementTree.tostring(root, encoding="utf-16")
    return json.dumps(json.loads(data), sort_keys=True).encode() if name.endswith(".json") else data


@pytest.mark.long
@pytest.mark.patient
def trial(dir, seed=1, share=0.1):
    with Cluster(dir / "cluster") as cluster:
        hashes = make(Journal(cluster["a1"], "interbank"), dir)
    first, pack, proof, draw = dir / DAYS[0], dir / DAYS[1], dir / "proof.json", random.Random(seed)
    verified(pack, "--expect", hashes[1], "--previous", first, "--proof", proof)
    files, folder = {name.as_posix(): data for name, data in sorted(files_of(pack).items())}, Folder(dir / "forged")
    assert script_takes(folder.holding({name: laid_out_otherwise(name, data) for name, data in files.items()}), hashes[1])
    # The forger knows his trade: only the day hash, which the auditor has from elsewhere, gives this one away.
    perfect = folder.holding(with_opening(with_opening(files, "w", 10**18 + 2), "v", -(10**18) - 2))
    verified(perfect, code=2)
    verified(perfect, "--expect", hashes[1], code=5)
    verified(perfect, "--previous", first, code=5)

    count, missed = 0, []
    for count, (what, forged) in enumerate(forgeries(files, draw, share), 1):
        is_taken = script_takes(folder.holding(forged))
        if (is_taken or count % 50 == 0) and is_taken != tercet_takes(folder.path):
            missed.append(what)
    assert not missed, f"the verifiers disagree on {len(missed)} of {count}: {missed[:40]}"
    for forged in forged_json(whole := proof.read_bytes(), draw):
        with changed(proof, whole, forged):
            assert not script_takes(None, hashes[1], [proof]) or tercet_takes("--proof", proof, "--expect", hashes[1]), forged
    (folder.holding(files) / "banks/empty").mkdir()
    verified(folder.path, code=5)
    (pack / "positions.csv").rename(dir / "elsewhere.csv")
    (pack / "positions.csv").symlink_to(dir / "elsewhere.csv")
    verified(pack, code=5)
    return f"{count} forgeries"


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--all", action="store_true")
    options = parser.parse_args()
    run(lambda dir: trial(dir, options.seed, 1 if options.all else 0.1))
