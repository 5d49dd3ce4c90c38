"""A switch that books each payment as a HOLD and its POSTs."""

import base64
import json

from kit import DAY
from kit.delivery import A, B, Inbox
from kit.iso_messages import agent, wrap
from kit.settlement import pay

KEYS = ["whole", "parts", "voided", "unpaid", "late", "slow", *(f"bulk{number}" for number in range(12))]
UETRS = {key: f"7e2ce700-0000-4000-8000-{number:012}" for number, key in enumerate(KEYS)}


class Switch(Inbox):
    """A pays B. Amounts are whole yuan, and a POST has neither references nor a payload."""

    def hold(self, *keys):
        payloads = {key: base64.b64encode(json.dumps({"account_from": "payer", "account_to": key}).encode()).decode() for key in keys}
        ids = {key: {"uetr": UETRS[key], "transactionId": f"T-{key}", "messageId": f"M-{key}"} for key in keys}
        self.append(*(pay(A, B, 100_00, key=key, kind="HOLD", references=ids[key], payload=payloads[key]) for key in keys))

    def post(self, *parts):
        hashes = {one["entry"]["key"]: one["contentHash"] for one in map(json.loads, self.tercet("read")[0].splitlines())}
        self.append(*(pay(A, B, 100 * amount, kind="POST", link={"relation": "POSTS", "key": key, "contentHash": hashes[key]}) for key, amount in parts))

    def returns(self, name, *transactions):
        body = "".join(
            wrap("TxInf", f"<RtrId>{id}</RtrId><OrgnlUETR>{UETRS[key]}</OrgnlUETR><OrgnlIntrBkSttlmAmt Ccy='CNY'>100</OrgnlIntrBkSttlmAmt>"
                 + wrap("OrgnlIntrBkSttlmDt", DAY) + wrap("RtrdIntrBkSttlmAmt Ccy='CNY'", amount) + agent("InstgAgt", B) + agent("InstdAgt", A))
            for id, key, amount in transactions
        )
        header = wrap("GrpHdr", f"<MsgId>{name}</MsgId><NbOfTxs>{len(transactions)}</NbOfTxs><IntrBkSttlmDt>{self.date}</IntrBkSttlmDt>")
        return self.save(f"{name}.xml", wrap("Document/PmtRtr", header + body))

    def kinds(self, *words):
        return [one["entry"]["kind"] for one in self.rows("find", *words)[0]["entries"]]
