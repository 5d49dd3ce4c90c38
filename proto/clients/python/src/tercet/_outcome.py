"""Settles the outcome of an append that has ended as unknown.

An all-or-nothing request cannot be booked once another entry has one of its keys, so a NOTE under that key decides the race with every
attempt that is still on its way.

Invariants: only the request's own receipts mean that it is booked. The request is never sent in a changed form. The NOTE depends only on the
request, and has the same bytes in every language's client, so repeated and concurrent calls agree.
"""

from __future__ import annotations

from collections.abc import Callable

import tercet.v1 as v1
from tercet._attempts import settles_earlier_attempts
from tercet._errors import OutcomeUnknown, Refused, TercetError
from tercet._reason import Reason

GIVEN_UP = b"tercet: the request with this key was given up"

Append = Callable[[v1.AppendRequest], v1.AppendResponse]


def settle(append: Append, request: v1.AppendRequest, own_key: str | None) -> v1.AppendResponse | None:
    try:
        if request.on_refusal == v1.AppendRequest.RECORD:
            return _settle_each_entry(append, request)
        noted = _unless_refused(append, _notes(request, [_own_entry(request, own_key)]), settles_earlier_attempts)
        if noted is None:  # The key or the date is invalid.
            return _unless_refused(append, request, settles_earlier_attempts)
        return None if noted.receipts[0].seq else _resend(append, request)
    except TercetError as error:
        refusal = error if isinstance(error, Refused) else getattr(error, "last_refusal", None)
        unknown = OutcomeUnknown(f"the request is not settled: {error}", refusal)
        unknown.request = request
        raise unknown from None


def _settle_each_entry(append: Append, request: v1.AppendRequest) -> v1.AppendResponse | None:
    """A duplicate reference uses up no key, and becomes free again if its hold is voided. So NOTEs take the keys of duplicates."""
    answer = _resend(append, request)
    if answer is None:
        return None
    duplicates = [entry for entry, receipt in zip(request.entries, answer.receipts) if "duplicate_of" in receipt.refused.metadata]
    if not duplicates:
        return answer
    append(_notes(request, duplicates))
    return append(request)


def _resend(append: Append, request: v1.AppendRequest) -> v1.AppendResponse | None:
    """None if its only entry is recorded as refused. After any other refusal, another form of the request may have booked something."""
    return _unless_refused(append, request, lambda refusal: refusal.reason == Reason.ENTRY_REFUSED and len(request.entries) == 1)


def _unless_refused(append: Append, request: v1.AppendRequest, is_final: Callable[[Refused], bool]) -> v1.AppendResponse | None:
    try:
        return append(request)
    except Refused as refusal:
        if is_final(refusal):
            return None
        raise


def _own_entry(request: v1.AppendRequest, own_key: str | None) -> v1.Entry:
    candidates: list[v1.Entry] = [entry for entry in request.entries if own_key in (None, entry.key)]
    if len({entry.key for entry in candidates}) != 1:
        raise ValueError("own_key must be a key of the request that no other request uses")
    if candidates[0].kind == v1.Entry.SETTLEMENT:
        raise ValueError("a settlement cannot be given up, because its next plan has the same keys: plan again")
    return candidates[0]


def _notes(request: v1.AppendRequest, entries: list[v1.Entry]) -> v1.AppendRequest:
    """Refusals are recorded, so a NOTE takes its key even if its date is closed or not open yet."""
    notes = [v1.Entry(key=entry.key, kind=v1.Entry.NOTE, business_date=entry.business_date, payload=GIVEN_UP) for entry in entries]
    return v1.AppendRequest(journal=request.journal, entries=notes, durability_class=request.durability_class, on_refusal=v1.AppendRequest.RECORD)
