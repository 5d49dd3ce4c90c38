"""Payments and returns, and the files in which banks send them: ISO 20022 messages, CSV and xlsx.

Invariant: a file knows what each of its lines really means, so nobody has to read it back. Chance decides only how that is written.
"""

import datetime
import io
import re
import zipfile
from dataclasses import dataclass, field, replace

import openpyxl

from kit.iso_messages import decimal, tag

HOUSE = "HOUSCNBJ"
BANKS = ["AAAACNBJ", "BBBBCNSH", "CCCCCNGZ", "DDDDCNCD"]
MEMBER_IDS = {bank: f"10{number}100099996" for number, bank in enumerate(BANKS)}
# Banks further along a payment's way, which have no account at the house.
ABROAD = ["XXXXDEFF", "YYYYUS33"]
CUSTOMER, INSTITUTION, RETURN = "pacs.008.001.08", "pacs.009.001.08", "pacs.004.001.09"
ROOTS = {CUSTOMER: "FIToFICstmrCdtTrf", INSTITUTION: "FICdtTrf", RETURN: "PmtRtr"}
ORIGINAL_IDS = {"end_to_end": "OrgnlEndToEndId", "tx_id": "OrgnlTxId", "uetr": "OrgnlUETR"}
HEADER = ["id", "date", "from", "to", "amount", "currency", "end_to_end_id", "uetr"]
# Messages that give an order which import does not carry out, and one that only reports.
DEBIT = '<DrctDbtTxInf><PmtId><EndToEndId>DD</EndToEndId></PmtId><IntrBkSttlmAmt Ccy="CNY">7</IntrBkSttlmAmt></DrctDbtTxInf>'
FOREIGN = [
    ("pacs.003.001.08", "FIToFICstmrDrctDbt", "<GrpHdr><MsgId>DD</MsgId><NbOfTxs>1</NbOfTxs></GrpHdr>" + DEBIT),
    ("camt.056.001.08", "FIToFIPmtCxlReq", "<Assgnmt><Id>CX</Id></Assgnmt><Undrlyg><TxInf><OrgnlTxId>CX</OrgnlTxId></TxInf></Undrlyg>"),
    ("pain.001.001.09", "CstmrCdtTrfInitn", "<GrpHdr><MsgId>PI</MsgId></GrpHdr><PmtInf><PmtInfId>PI</PmtInfId></PmtInf>"),
]
REPORT = ("pacs.002.001.10", "FIToFIPmtStsRpt", "<GrpHdr><MsgId>ST</MsgId></GrpHdr><TxInfAndSts><TxSts>ACSP</TxSts></TxInfAndSts>")


@dataclass(frozen=True)
class Line:
    """One delivery of a payment or a return. All deliveries of one true payment have its number as `truth`; None must move no money."""

    truth: int | None
    kind: str
    payer: str
    payee: str
    cents: int
    date: str
    # Of a return, its RtrId.
    tx_id: str = ""
    uetr: str = ""
    end_to_end: str = ""
    message_id: str = ""
    # What every delivery of this payment keeps: "tx_id" (and its date), "uetr", or only its "end_to_end" id.
    anchor: str = "tx_id"
    # What a return says of its payment, by the names of these fields.
    quotes: tuple[tuple[str, object], ...] = ()
    # False for an announcement or a draft, of which exit code 0 says nothing.
    is_order: bool = True

    @property
    def money(self):
        return self.payer, self.payee, self.cents


@dataclass(frozen=True)
class Message:
    id: str
    lines: list[Line]
    xml: str
    # A group return, which has no transactions of its own.
    is_whole: bool = False


@dataclass(frozen=True)
class File:
    suffix: str
    data: bytes
    messages: list[Message] = field(default_factory=list)
    # By line number and id.
    rows: dict[tuple[int, str], Line] = field(default_factory=dict)
    has_foreign_orders: bool = False

    @property
    def lines(self):
        return [line for message in self.messages for line in message.lines] + list(self.rows.values())


def amount(name, cents):
    return f'<{name} Ccy="CNY">{decimal(cents)}</{name}>' if cents else ""


def document(kind, root, body):
    return f'<Document xmlns="urn:iso:std:iso:20022:tech:xsd:{kind}"><{root}>\n{body}\n</{root}></Document>\n'


def xml_file(*messages, beside=(), at=0):
    """One message, or a bulk. `beside` are FOREIGN messages or the REPORT, which stand before the message `at`."""
    parts = [message.xml for message in messages]
    parts[at:at] = [document(*other) for other in beside]
    text = parts[0] if len(parts) == 1 else tag("Bulk", "\n", *parts)
    return File(".xml", text.encode(), list(messages), has_foreign_orders=any(other in FOREIGN for other in beside))


def saved_again(file):
    """The same file from another program."""
    if file.suffix == ".xml":
        return replace(file, data=b'<?xml version="1.0" encoding="UTF-8"?>\r\n' + re.sub(rb"(<PmtId>|<TxInf>)", rb"\r\n  \1", file.data))
    return replace(file, data=b"\xef\xbb\xbf" + file.data.replace(b"\n", b"\r\n")) if file.suffix == ".csv" else file


@dataclass(frozen=True)
class Sheet:
    name: str
    lines: list[Line]
    is_hidden: bool = False
    amount_header: str = "amount"
    hidden_rows: int = 0
    # The payees are formulas that were never calculated, as XlsxWriter saves them.
    is_uncalculated: bool = False


class Forms:
    """Writes files. `kinds` may allow "house", "intermediary" and "spelling". Banks go by their member ids once those are declared."""

    def __init__(self, rng, kinds=()):
        self.rng, self.kinds = rng, kinds
        self.has_member_ids = False

    def spelt(self, bank):
        if bank not in BANKS:
            return bank
        branches = [bank, f"{bank}XXX", f"{bank}001"] if "spelling" in self.kinds else []
        return self.rng.choice([bank, *branches, *[MEMBER_IDS[bank]] * self.has_member_ids])

    def agent(self, name, bank):
        spelt = self.spelt(bank)
        return tag(name, tag("FinInstnId", tag("ClrSysMmbId", tag("MmbId", spelt)) if spelt.isdigit() else tag("BICFI", spelt)))

    def header(self, message_id, lines, method="CLRG", flags="", dated=True, agents=""):
        date = lines[0].date
        counts = tag("MsgId", message_id), tag("CreDtTm", f"{date}T09:00:00Z"), tag("NbOfTxs", len(lines))
        via = self.agent("InstgRmbrsmntAgt", ABROAD[0]) if method == "COVE" else ""
        return tag("GrpHdr", *counts, flags, tag("IntrBkSttlmDt", date * dated), tag("SttlmInf", tag("SttlmMtd", method), via), agents)

    def transfers(self, message_id, lines, route="", method="", is_cover=False):
        """A pacs.008 or pacs.009 for lines of one kind, payer and date.

        Routes: "direct" names only the debtor's and the creditor's bank. "agents" names the two banks as instructing and instructed
        agent, between others. "house" is addressed to the house. "intermediary" reaches the creditor's bank through the payee.
        """
        rng, lines = self.rng, [replace(line, message_id=message_id) for line in lines]
        route = route or rng.choice(["direct", "agents", *(kind for kind in ("house", "intermediary") if kind in self.kinds)])
        to_house = route == "house" or (route == "intermediary" and "house" in self.kinds and rng.random() < 0.5)
        method = method or ("CLRG" if to_house else rng.choice(["CLRG", "CLRG", "INDA", "INGA"]))
        agents = self.agent("InstgAgt", lines[0].payer) + self.agent("InstdAgt", HOUSE) if to_house else ""
        dated = rng.random() < 0.5
        parts = [self.header(message_id, lines, method, dated=dated, agents=agents)]
        for line in lines:
            first, last, way = line.payer, line.payee, ""
            if route == "agents":
                way = self.agent("InstgAgt", line.payer) + self.agent("InstdAgt", line.payee)
                first, last = rng.choice([first, *ABROAD]), rng.choice([last, *ABROAD, *BANKS])
            elif route == "intermediary":
                way = self.agent("IntrmyAgt1", line.payee) + self.agent("IntrmyAgt2", rng.choice(["", ABROAD[0]]))
                last = rng.choice([ABROAD[1], *(bank for bank in BANKS if bank not in line.money)])
            ids = tag("PmtId", tag("EndToEndId", line.end_to_end or "NOTPROVIDED"), tag("TxId", line.tx_id), tag("UETR", line.uetr))
            terms = amount("IntrBkSttlmAmt", line.cents) + tag("IntrBkSttlmDt", line.date * (not dated))
            if line.kind == CUSTOMER:
                rest = "<ChrgBr>SLEV</ChrgBr>" + way + self.customers(first, last)
            else:
                underlying = tag("UndrlygCstmrCdtTrf", self.customers(line.payer, ABROAD[1]) * is_cover)
                rest = way + self.agent("Dbtr", first) + self.agent("Cdtr", last) + underlying
            parts.append(tag("CdtTrfTxInf", ids, terms, rest))
        return Message(message_id, lines, document(lines[0].kind, ROOTS[lines[0].kind], "\n".join(parts)))

    def customers(self, first, last):
        return "<Dbtr><Nm>Mill</Nm></Dbtr>" + self.agent("DbtrAgt", first) + self.agent("CdtrAgt", last) + "<Cdtr><Nm>Freight</Nm></Cdtr>"

    def returns(self, message_id, lines):
        """A pacs.004 for lines of one returning bank and date."""
        parts = [self.header(message_id, lines)]
        for line in lines:
            said = dict(line.quotes)
            group = tag("OrgnlGrpInf", tag("OrgnlMsgId", said.get("message_id", "")), tag("OrgnlMsgNmId", said.get("kind", "")))
            ids = [tag(element, said.get(name, "")) for name, element in ORIGINAL_IDS.items()]
            terms = amount("OrgnlIntrBkSttlmAmt", said.get("cents")) + tag("OrgnlIntrBkSttlmDt", said.get("date", ""))
            agents = self.agent("InstgAgt", line.payer) + self.agent("InstdAgt", said.get("payer") or self.rng.choice(["", HOUSE]))
            parts.append(tag("TxInf", tag("RtrId", line.tx_id), group, *ids, terms, amount("RtrdIntrBkSttlmAmt", line.cents), agents))
        return Message(message_id, lines, document(RETURN, ROOTS[RETURN], "\n".join(parts)))

    def group_return(self, message_id, lines, original_id, original_kind):
        """A pacs.004 that gives back a whole message. `lines` are the returns that this amounts to."""
        total = amount("TtlRtrdIntrBkSttlmAmt", sum(line.cents for line in lines) * self.rng.randrange(2))
        agents = self.agent("InstgAgt", lines[0].payer) + self.agent("InstdAgt", lines[0].payee)
        header = self.header(message_id, lines, flags="<GrpRtr>true</GrpRtr>" + total, agents=agents)
        reason = "<RtrRsnInf><Rsn><Cd>AC04</Cd></Rsn></RtrRsnInf>"
        original = tag("OrgnlGrpInf", tag("OrgnlMsgId", original_id), tag("OrgnlMsgNmId", original_kind), reason)
        return Message(message_id, lines, document(RETURN, ROOTS[RETURN], header + original), is_whole=True)

    def cells(self, line):
        banks = self.spelt(line.payer), self.spelt(line.payee)
        return [line.tx_id, line.date, *banks, decimal(line.cents), "CNY", line.end_to_end, line.uetr]

    @staticmethod
    def numbered(lines):
        return {(number, line.tx_id): replace(line, message_id="") for number, line in enumerate(lines, 2)}

    def csv(self, lines):
        separator = self.rng.choice(",;\t")
        text = "".join(separator.join(cells) + "\n" for cells in [HEADER, *map(self.cells, lines)])
        return File(".csv", text.encode(), rows=self.numbered(lines))

    def workbook(self, *sheets):
        book, data = openpyxl.Workbook(), io.BytesIO()
        book.remove(book.active)
        for sheet in sheets:
            page = book.create_sheet(sheet.name)
            page.sheet_state = "hidden" if sheet.is_hidden else "visible"
            page.append([sheet.amount_header if name == "amount" else name for name in HEADER])
            for line in sheet.lines:
                cells = self.cells(line)
                cells[1], cells[4] = datetime.date.fromisoformat(line.date), line.cents / 100
                if sheet.is_uncalculated:
                    cells[3] = f'=UPPER("{line.payee.lower()}")'
                page.append([cell or None for cell in cells])
            for number in self.rng.sample(range(2, len(sheet.lines) + 2), sheet.hidden_rows):
                page.row_dimensions[number].hidden = True
        book.active = next(at for at, sheet in enumerate(sheets) if not sheet.is_hidden)
        book.calculation.fullCalcOnLoad = any(sheet.is_uncalculated for sheet in sheets)
        book.save(data)
        rows = {place: line for sheet in sheets for place, line in self.numbered(sheet.lines).items()}
        return File(".xlsx", with_zero_results(data), rows=rows)


def with_zero_results(workbook):
    out = io.BytesIO()
    with zipfile.ZipFile(workbook) as source, zipfile.ZipFile(out, "w") as copy:
        for name in source.namelist():
            copy.writestr(name, re.sub(rb"</f><v ?(/>|></v>)", b"</f><v>0</v>", source.read(name)))
    return out.getvalue()
