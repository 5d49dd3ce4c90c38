"""Whatever a bank has sent, `tercet deliver` passes on a valid message with every text of it.

It needs the schemas and the samples in ../shared: other people's messages, and transactions with every element that a schema has.
"""

import base64
import json
import random

import pytest
from kit import Cluster, has_data, skip
from kit.importing import set_up_for
from kit.receiving_banks import DEFINITIONS, Banks
from kit.settlement import Journal, anyway, named, pay
from kit.surroundings import NO_DATA, SAMPLES, SCHEMAS
from lxml import etree

XS = "{http://www.w3.org/2001/XMLSchema}"
VALUES = {
    "BIC": "ZZZZCNBJ001", "CurrencyCode": "USD", "CountryCode": "CN", "Exact2": "07", "Exact4": "Ab12", "IBAN": "DE89370400440532013000",
    "LEI": "529900T8BM49AURSDO55", "Phone": "+86-10(1)", "UUID": "7e2ce700-0000-4000-8000-000000000103", "DateTime": "2026-01-05T09:00:00.5+08:00",
    "Date": "2026-01-05", "Time": "09:00:00Z", "Indicator": "true", "Rate": "1.5", "Number": "12", "Text": "王&<",
}  # fmt: skip
ODD = ["", " ", "x" * 5, "王" * 36, "y" * 141, "-1", "1e3", "0.1234567", "9" * 19, "2026-02-30", "2026-01-05T24:30:00", "09:00:00+15:00", "cn", "TRUE"]


def is_replaced(element):
    """Whether it says what the booking says itself."""
    names = {it.tag.rpartition("}")[2].rpartition(":")[2] for it in (element, *element.iterancestors())}
    return bool(names & {"IntrBkSttlmAmt", "IntrBkSttlmDt", "InstdAgt", "ClrSysRef"})


def other_peoples_messages(node, dir):
    """Every version and dialect that is booked goes out valid, with every text that it had."""
    delivered = 0
    for at, path in enumerate(sorted(SAMPLES.glob("*pacs00[89]*.xml"))):
        j = Journal.__new__(Journal)
        j.node, j.dir, j.name = node, dir, f"sample-{at}"
        if not set_up_for(node.endpoint, j.name, path):
            continue
        told = j.tercet("import", path, "--any-sender", *anyway("other-sender"), "--json", code=(0, 2, 6))[0]
        booked = [row for row in map(json.loads, told.splitlines()) if row.get("status") == "ACSP"]
        if not booked:
            continue
        j.tercet("deliver", "--out", j.name, "--begin", "--originals", path)
        got = {one.seq: one for bank in Banks(dir / j.name).collect().values() for one in bank.bookings}
        assert sorted(got) == sorted(int(row["seq"]) for row in booked), path
        for stored in map(json.loads, j.tercet("read")[0].splitlines()):
            if one := got.get(int(stored["seq"])):
                assert one.form in path.name, path
                sent = etree.fromstring(base64.b64decode(stored["entry"]["payload"]), etree.XMLParser(recover=True, remove_comments=True))
                texts = [] if sent is None else [it.text.strip() for it in sent.iter() if it.text and not is_replaced(it)]
                all_got = "".join(it for it in one.element.itertext() if it.strip()).lower()
                assert not [it for it in texts if it.lower() not in all_got], path
                delivered += 1
    return delivered


def instance(types, name, of, rng):
    """An element with all its children, and one of each choice."""
    element, content = etree.Element(name), types[of][0]
    if content.tag == f"{XS}restriction":
        codes = [code.get("value") for code in content.iter(f"{XS}enumeration")]
        element.text = rng.choice(codes) if codes else next((value for part, value in VALUES.items() if part in of), "AB")
    elif content.tag == f"{XS}simpleContent":
        element.text = "1.25"
        element.set("Ccy", "USD")
    else:
        fields = [field for field in content.iter(f"{XS}element") if field.get("name") not in ("SplmtryData", "InstdAgt", "ClrSysRef")]
        chosen = [rng.choice(fields)] if list(content.iter(f"{XS}choice")) else fields
        element.extend(instance(types, field.get("name"), field.get("type"), rng) for field in chosen)
    return element


def spoil(element, rng):
    for one in rng.sample(list(element.iterdescendants()), 60):
        match rng.randrange(4):
            case 0:
                one.getparent().remove(one)
            case 1:
                one.getparent().extend(etree.fromstring(etree.tostring(one)) for _ in range(1 if len(one) else 8))
            case _:
                one.text = rng.choice(ODD)


def every_element(node, dir):
    """A transaction that fits the schema loses only elements that break a rule, and a spoilt one goes out valid."""
    j, rng, entries = Journal(node, dir, "every", named("A", "B")), random.Random(1), []

    def entry(definition, name, of, payer, payee):
        types = {one.get("name"): one for one in etree.parse(SCHEMAS / f"{definition}.xsd", etree.XMLParser(remove_comments=True)).getroot()}
        element, number = instance(types, name, of, rng), len(entries)
        if is_spoilt := number % 4 > 0:
            spoil(element, rng)
        payload = base64.b64encode(etree.tostring(element, encoding="utf-8")).decode()
        entries.append((is_spoilt, element))
        return pay(payer, payee, 1, key=f"iso:{number:032x}", references={"messageId": "M"}, payload=payload)

    first = j.head() + 1
    for form, of in (("pacs008", "CreditTransferTransaction39"), ("pacs009", "CreditTransferTransaction36")):
        j.append(*(entry(DEFINITIONS[form], "CdtTrfTxInf", of, "A", "B") for _ in range(20)))
    j.append(*(pay("A", "B", 1) for _ in range(20)))
    paid = map(json.loads, j.tercet("read", "--from", first + 40)[0].splitlines())
    links = [{"relation": "RETURNS", "key": one["entry"]["key"], "contentHash": one["contentHash"]} for one in paid]
    j.append(*({**entry(DEFINITIONS["pacs004"], "TxInf", "PaymentTransaction112", "B", "A"), "kind": "REVERSAL", "link": link} for link in links))
    j.tercet("deliver", "--out", "out", "--begin")
    got = sorted((one for bank in Banks(j.dir / "out").collect().values() for one in bank.bookings if one.form != "credits"), key=lambda one: one.seq)
    for one, (is_spoilt, sent) in zip(got, entries, strict=True):
        tags = {etree.QName(it).localname for it in one.element.iter()}
        told = "".join(one.element.itertext())
        lost = {it.tag for it in sent.iter() if "OrgnlGrpInf" not in sent.getroottree().getpath(it)} - tags
        assert is_spoilt or all(tag in told for tag in lost), (lost, one)


@pytest.mark.long
@pytest.mark.covers("deliver")
def trial(dir):
    if not has_data(SCHEMAS):
        skip(f"{NO_DATA}: {SCHEMAS}")
    with Cluster(dir / "cluster") as cluster:
        every_element(cluster["a1"], dir)
        return f"{other_peoples_messages(cluster['a1'], dir) if has_data(SAMPLES) else 0} payments of other people's messages"
