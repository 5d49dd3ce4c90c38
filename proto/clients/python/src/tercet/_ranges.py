"""Reads a range of seqs in windows, in either direction."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from datetime import datetime, timedelta, timezone

import tercet.v1 as v1
from tercet._answers import follows
from tercet._errors import HistoryForked
from tercet._reader import Cursor, Reader
from tercet._reason import Reason

WINDOW = 256


def microseconds(moment: datetime | None) -> int | None:
    if moment is None:
        return None
    if not isinstance(moment, datetime):
        raise TypeError(f"a time must be a datetime with a zone, and not {type(moment).__name__}")
    if moment.utcoffset() is None:
        raise ValueError("a time without a zone is ambiguous: give it a tzinfo")
    return (moment - datetime(1970, 1, 1, tzinfo=timezone.utc)) // timedelta(microseconds=1)


def _is_inside(span: v1.GetRangeRequest, stored: v1.StoredEntry) -> bool:
    is_early = span.HasField("since_us") and stored.recorded_at_us < span.since_us
    is_late = span.HasField("until_us") and stored.recorded_at_us >= span.until_us
    return not (is_early or is_late)


def read_range(read: Callable[[Cursor, int], Reader], span: v1.GetRangeRequest, seqs: range, newest_first: bool) -> Iterator[v1.StoredEntry]:
    """No call stays open between two entries, so the caller may stop at any time. A takeover may have replaced the span's `seqs`."""
    last: v1.StoredEntry | None = None
    while seqs:
        wanted, seqs = (seqs[-WINDOW:], seqs[:-WINDOW]) if newest_first else (seqs[:WINDOW], seqs[WINDOW:])
        with read(Cursor(wanted[0] - 1), wanted[-1]) as reader:
            window = [stored for stored, _ in reader]
        is_whole = len(window) == len(wanted) and all(_is_inside(span, stored) for stored in window)
        if is_whole and last is not None:
            is_whole = follows(window[-1].chain_hash, last) if newest_first else follows(last.chain_hash, window[0])
        if not is_whole:
            raise HistoryForked(Reason.HISTORY_FORKED, "", {}, "entries have been replaced during the read: begin again")
        if newest_first:
            window.reverse()
        last = window[-1]
        yield from window
