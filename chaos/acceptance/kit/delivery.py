"""A clearing house that imports payments and delivers them."""

import itertools
import json
from collections import Counter
from collections.abc import Callable, Iterable
from pathlib import Path

from kit import DAY, TERCET, Cluster
from kit.importing import mark
from kit.iso_messages import agent, wrap
from kit.receiving_banks import Banks, text
from kit.settlement import Journal, named

A, B, C = BANKS = "AAAACNBJ", "BBBBCNSH", "CCCCCNGZ"
UETRS = [f"7e2ce700-0000-4000-8000-00000000000{number}" for number in range(3)]


def last_files(banks: Banks) -> str:
    """The value of `--last-file`."""
    return ",".join(f"{bank}={banks[bank].files if bank in banks else 0}" for bank in BANKS)


class Desk(Journal):
    """Its imports may debit any bank unless they name their sender, and its banks collect from the outbox `out`."""

    def tercet(self, *words, **how):
        if words[0] == "import" and "--sender" not in words:
            words += ("--any-sender",)
        elif words[:3] == ("deliver", "--out", "out") and "--local" not in words and not (self.dir / "out/.deliver/plans").exists():
            words += ("--begin",)
        return super().tercet(*words, **how)


class House(Desk):
    """A journal with an inbox. `due` is what its senders want each customer to get."""

    def __init__(self, node, dir, name):
        super().__init__(node, dir, name, named(*BANKS))
        self.due, self.ids, self.banks = Counter(), itertools.count(1), Banks(self.dir / "out")
        (self.dir / "inbox").mkdir()

    def send(self, content, ending="xml"):
        path = self.dir / "inbox" / f"{next(self.ids):04}.{ending}"
        path.write_text(content, encoding="utf-8")
        return mark(path) if ending == "csv" else path

    def message(self, root, transactions, more=""):
        header = f"<MsgId>M{next(self.ids)}</MsgId><NbOfTxs>{len(transactions)}</NbOfTxs><IntrBkSttlmDt>{DAY}</IntrBkSttlmDt>{more}"
        return self.send(wrap(f"Document/{root}", wrap("GrpHdr", header) + "".join(transactions)))

    def payment(self, payer, payee, is_bank=False, more=""):
        """From the customer `from-N` to `to-N`, of N yuan."""
        n = next(self.ids)
        self.due[payee, f"to-{n}"] += n
        parties = [agent("Dbtr", payer), agent("Cdtr", payee)] if is_bank else [wrap("Dbtr/Nm", "Secret 张"), wrap("Cdtr/Nm", "Secret &amp; 李")]
        accounts = wrap("DbtrAcct/Id/Othr/Id", f"from-{n}") + wrap("CdtrAcct/Id/Othr/Id", f"to-{n}")
        ids = wrap("PmtId", f"<EndToEndId>E{n}</EndToEndId><TxId>T{n}</TxId>") + wrap("IntrBkSttlmAmt Ccy='CNY'", n)
        return wrap("CdtTrfTxInf", ids + "".join(parties) + accounts + agent("DbtrAgt", payer) + agent("CdtrAgt", payee) + more)

    def table(self, *pairs):
        lines = ["id,date,from,to,amount,currency,account_from,account_to,name"]
        for (payer, payee), n in zip(pairs, self.ids, strict=False):
            self.due[payee, f"to-{n}"] += n
            lines.append(f"T{n},{DAY},{payer},{payee},{n},CNY,from-{n},to-{n},Secret 王")
        return self.send("\n".join(lines), "csv")

    def traffic(self):
        """Some of every form."""
        return [
            self.message("FIToFICstmrCdtTrf", [self.payment(A, B), self.payment(A, C), self.payment(A, B)]),
            self.message("FICdtTrf", [self.payment(B, A, is_bank=True)]),
            self.table((C, A), (C, B)),
        ]

    def give_back(self, bank, form, amount):
        """A bank returns a part of a payment, of which it knows only what was delivered."""
        one = next(one for one in self.banks[bank].bookings if one.form == form)
        payer = text(one.element, "InstgAgt/FinInstnId/BICFI")
        self.due[payer, text(one.element, "DbtrAcct/Id/Othr/Id")] += amount
        group = wrap("OrgnlGrpInf", wrap("OrgnlMsgId", one.message_id) + wrap("OrgnlMsgNmId", f"pacs.{form[4:]}.001.08"))
        ids = wrap("OrgnlTxId", text(one.element, "PmtId/TxId")) + wrap("OrgnlClrSysRef", one.seq)
        rest = wrap("RtrdIntrBkSttlmAmt Ccy='CNY'", amount) + wrap("RtrRsnInf", "<Rsn><Cd>AC04</Cd></Rsn><AddtlInf>Secret</AddtlInf>")
        rest += wrap("OrgnlTxRef", agent("CdtrAgt", bank))
        return self.message("PmtRtr", [wrap("TxInf", wrap("RtrId", f"R{next(self.ids)}") + group + ids + rest)], agent("InstgAgt", bank))

    def reverse(self, bank, form):
        """The operator undoes the last such payment that a bank has got."""
        one = [one for one in self.banks[bank].bookings if one.form == form and one.customer.startswith("to-")][-1]
        entry = json.loads(self.tercet("read", "--from", one.seq, "--to", one.seq)[0])["entry"]
        self.tercet("reverse", "--key", entry["key"])
        self.due[bank, one.customer] -= one.amount
        self.due[entry["postings"][0]["account"], one.customer.replace("to", "from")] += one.amount

    def deliver(self, *flags, code=0):
        said = self.tercet("deliver", "--out", "out", *flags, code=code)[1]
        self.banks.collect()
        return said

    def command(self, out):
        return [str(TERCET), "deliver", "--out", self.dir / out, "--journal", self.name, "--endpoint", self.node.endpoint]

    def check(self, banks=None):
        got, due = (self.banks if banks is None else banks).collect().accounts(), {key: amount for key, amount in self.due.items() if amount}
        assert got == due, set(got.items()) ^ set(due.items())


class Inbox(Desk):
    def __init__(self, node, dir, name):
        super().__init__(node, dir, name, named(*BANKS))
        (self.dir / "inbox").mkdir()

    def save(self, name, text):
        (self.dir / "inbox" / name).write_text(text, encoding="utf-8")
        if name.endswith(".csv"):
            mark(self.dir / "inbox" / name)
        return f"inbox/{name}"

    def message(self, name, root, transaction, date=f"<IntrBkSttlmDt>{DAY}</IntrBkSttlmDt>", message_id=None):
        header = wrap("GrpHdr", f"<MsgId>{message_id or name}</MsgId><NbOfTxs>1</NbOfTxs>{date}")
        return self.save(f"{name}.xml", wrap(f"Document/{root}", header + transaction))

    def payment(self, name, ids, more="", payer=A, amount=100, **header):
        body = wrap("PmtId", ids) + wrap("IntrBkSttlmAmt Ccy='CNY'", amount) + more + agent("DbtrAgt", payer) + agent("CdtrAgt", B)
        return self.message(name, "FIToFICstmrCdtTrf", wrap("CdtTrfTxInf", body), **header)

    def give_back(self, name, uetr, amount):
        body = wrap("OrgnlUETR", uetr) + wrap("RtrdIntrBkSttlmAmt Ccy='CNY'", amount) + agent("InstgAgt", B) + agent("InstdAgt", A)
        return self.message(name, "PmtRtr", wrap("TxInf", body))

    def paid(self):
        return self.balances().get(B, 0) // 100


def run_stories(dir: Path, stories: Iterable[Callable[..., object]]) -> None:
    """Calls each story with a node and the folder. They share one cluster."""
    with Cluster(dir / "cluster") as cluster:
        for story in stories:
            story(cluster["a1"], dir)
