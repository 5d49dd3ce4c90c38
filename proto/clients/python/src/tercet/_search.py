"""FindEntries, with `follow_holds` also at a node that does not know that field.

Invariant: all exchanges of an attempt go to one node, so a later one never sees less of the journal than the first.
"""

from __future__ import annotations

import time

import tercet.v1 as v1
from tercet._answers import booked_holds, resolves
from tercet._caller import Caller, Request
from tercet._router import Node

MAX_REFERENCES = 1_000


def search(caller: Caller, node: Node, request: Request, left: float) -> v1.FindEntriesResponse:
    """One attempt. Raises Failure."""
    end = time.monotonic() + left
    found: v1.FindEntriesResponse = caller.merge(node, request, end)
    if found.follow_holds or not request.asked.follow_holds:
        return found
    journal, consistency, period = request.journal, request.asked.consistency, found.period
    holds = booked_holds(found)
    keys, by_seq = list(holds), {stored.seq: stored for stored in found.entries}
    for at in range(0, len(keys), MAX_REFERENCES):
        by_key = v1.FindEntriesRequest(
            journal=journal, references=keys[at : at + MAX_REFERENCES], from_date=period.from_date, to_date=period.to_date, consistency=consistency
        )
        linked = caller.merge(node, request._replace(encoded=by_key.SerializeToString(), asked=by_key), end)
        by_seq.update((stored.seq, stored) for stored in linked.entries if resolves(stored.entry, holds) and stored.seq <= period.as_of_seq)
    for key, held in holds.items():
        asked = v1.GetEntryRequest(journal=journal, key=key, consistency=consistency)
        get_entry = Request("GetEntry", journal, asked.SerializeToString(), v1.StoredEntry.FromString, asked)
        by_seq[held.seq] = caller.exchange(node, get_entry, end - time.monotonic())
    entries = sorted(by_seq.values(), key=lambda stored: (stored.accounting_date, stored.seq))
    return v1.FindEntriesResponse(period=period, entries=entries, follow_holds=True)
