"""Whether an answer belongs to its request. No clock and no network.

Invariant: whatever an answer repeats of its request is compared, so a mix-up below the client is never passed on as a success.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Callable, Container
from struct import pack
from typing import Any

import tercet.v1 as v1

REFERENCES = ("message_id", "instruction_id", "end_to_end_id", "transaction_id", "clearing_system_reference", "uetr")


def _date(value: str) -> int:
    return int(value.replace("-", ""))


def content_hash(entry: v1.Entry) -> bytes:
    """That of a hold, or of an entry without a body, as proto/WIRE.md defines it."""
    # A slice is quicker to iterate than the field, which ends by raising IndexError.
    key, postings, payload, expires_on = entry.key.encode(), entry.postings[:], entry.payload, entry.expires_on
    parts = [pack("<BH", entry.kind, len(key)), key, pack("<IB", _date(entry.business_date), len(postings))]
    for posting in postings:
        account = posting.account.encode()
        parts += pack("<B3sQB", posting.side, posting.currency.encode(), posting.amount, len(account)), account
    references = entry.references.ListFields() if entry.HasField("references") else ()
    parts.append(pack("B", len(references)))
    # A reference's tag is the number of its field.
    for field, value in references:
        text = value.encode()
        parts += pack("BB", field.number, len(text)), text
    has_link, has_hold = entry.HasField("link"), entry.HasField("hold")
    parts.append(pack("B", has_link + 2 * bool(expires_on) + 4 * has_hold))
    if has_link:
        link, linked = entry.link, entry.link.key.encode()
        parts += pack("<BH", link.relation, len(linked)), linked, link.content_hash
    if expires_on:
        parts.append(pack("<I", _date(expires_on)))
    if has_hold:
        parts.append(pack("<HI", 4, entry.hold.timeout_seconds))
    head = b"".join(parts) + pack("<I", len(payload))
    content = pack("<BI", 1, 5 + len(head) + len(payload)) + head + (hashlib.sha256(payload).digest() if payload else b"")
    return hashlib.sha256(content).digest()


def _is_receipt_for(receipt: v1.Receipt, request: v1.AppendRequest, entry: v1.Entry) -> bool:
    if receipt.key != entry.key or receipt.journal != request.journal:
        return False
    if receipt.HasField("refused") and request.on_refusal != v1.AppendRequest.RECORD:
        return False
    # The receipt of a key conflict has no hash. A node may complete a body, as with a currency's digits.
    if not receipt.content_hash or entry.WhichOneof("body") not in (None, "hold"):
        return True
    try:
        return bool(receipt.content_hash == content_hash(entry))
    except (ValueError, struct.error):
        # No node takes such an entry.
        return False


def _are_receipts_for(request: v1.AppendRequest, answer: v1.AppendResponse) -> bool:
    entries, receipts = request.entries[:], answer.receipts[:]
    if len(receipts) != len(entries) or (answer.net_limits and not request.net_limits):
        return False
    # A brief receipt has only a seq. A whole one behind it vouches for it.
    unvouched = 0
    for entry, receipt in zip(entries, receipts):
        if request.brief_receipts and not receipt.key and receipt.seq:
            unvouched = receipt.seq
        elif not _is_receipt_for(receipt, request, entry):
            return False
        elif receipt.seq > unvouched:
            unvouched = 0
    return not unvouched


def _booked_holds(answer: v1.FindEntriesResponse) -> set[str]:
    return {stored.entry.key for stored in answer.entries if stored.entry.kind == v1.Entry.HOLD and not stored.HasField("refused")}


def _resolves(entry: v1.Entry, holds: Container[str]) -> bool:
    """Whether an entry is a POST or VOID of a hold with one of these keys."""
    return entry.kind in (v1.Entry.POST, v1.Entry.VOID) and entry.link.key in holds


def _are_found_by(request: v1.FindEntriesRequest, answer: v1.FindEntriesResponse) -> bool:
    # A UETR is found in either case.
    asked = {reference.lower() for reference in request.references}

    def is_found(entry: v1.Entry) -> bool:
        return any(text.lower() in asked for text in (entry.key, entry.link.key, *(getattr(entry.references, name) for name in REFERENCES)))

    holds = _booked_holds(answer) if request.follow_holds else set()
    return all(is_found(stored.entry) or _resolves(stored.entry, holds) for stored in answer.entries)


def _is_statement_of(request: v1.GetStatementRequest, answer: v1.GetStatementResponse) -> bool:
    return all(one.account == request.account and request.currency in ("", one.currency) for one in (*answer.opening, *answer.closing))


def _is_plan_for(request: v1.PlanSettlementRequest, plan: v1.SettlementPlan) -> bool:
    appends = [getattr(plan, name) for name in ("prepare", "finalise") if plan.HasField(name)]
    is_asked = request.session in (0, plan.session.number) and request.currency in ("", plan.currency)
    return is_asked and all(append.journal == request.journal for append in appends)


#: By method. The other answers repeat nothing of their requests.
RULES: dict[str, Callable[[Any, Any], bool]] = {
    "Append": _are_receipts_for,
    "CreateJournal": lambda asked, answer: answer.name == asked.name,
    "GetJournal": lambda asked, answer: answer.name == asked.name,
    "GetEntry": lambda asked, answer: answer.entry.key == asked.key if asked.HasField("key") else answer.seq == asked.seq,
    "GetBalances": lambda asked, answer: all(asked.account in ("", one.account) for one in answer.balances),
    "GetAccount": lambda asked, answer: answer.rule.account == asked.account,
    "ListAccounts": lambda asked, answer: all(asked.participant in ("", one.rule.participant) for one in answer.accounts),
    "ListHolds": lambda asked, answer: all(asked.account in ("", *(one.account for one in hold.postings)) for hold in answer.holds),
    "ListJournals": lambda asked, answer: not asked.HasField("group") or all(one.group == asked.group for one in answer.journals),
    "GetSession": lambda asked, answer: asked.number in (0, answer.number),
    "GetPositions": lambda asked, answer: asked.session in (0, answer.session.number),
    "PlanSettlement": _is_plan_for,
    "GetDay": lambda asked, answer: asked.date in ("", answer.day.date) and asked.prove_seq in (0, answer.proof.seq),
    "GetStatement": _is_statement_of,
    "FindEntries": _are_found_by,
}


def belongs(method: str, request: Any, answer: Any) -> bool:
    return method not in RULES or RULES[method](request, answer)


def follows(chain_hash: bytes, entry: v1.StoredEntry) -> bool:
    """Whether an entry continues the history that ends with this hash. Without one, any does."""
    return not chain_hash or bool(entry.chain_hash == hashlib.sha256(chain_hash + entry.entry_hash).digest())
