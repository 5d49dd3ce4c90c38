"""Entries as one sequence, over as many calls as it takes.

Invariants: seqs are consecutive; every call names the chain hash of the entry before, so a reader never slips into another history.
A safe reader asks for class GEO in every call, and takes no message of another class.
"""

from __future__ import annotations

import re
import time
from collections import deque
from typing import NamedTuple

import tercet.v1 as v1
from tercet import _process as process
from tercet._answers import follows
from tercet._attempts import Failure, Kind
from tercet._caller import OVERDUE, Caller, Request, Silence, Stream, foreign_answer, overdue
from tercet._errors import TercetError
from tercet._router import Node
from tercet._shield import Task

#: A tail that stays open for so many seconds works, even if no entry comes.
STEADY = 1.0


class Cursor(NamedTuple):
    """The last entry that a reader has given. `Cursor()` is the beginning. Without a chain hash, a fork cannot be noticed."""

    seq: int = 0
    chain_hash: bytes = b""

    def __str__(self) -> str:
        return f"{self.seq}:{self.chain_hash.hex()}"

    @classmethod
    def parse(cls, text: str) -> Cursor:
        """The reverse of `str`."""
        parts = re.fullmatch(r"([0-9]{1,19}):([0-9a-f]{64})?", text)
        if parts is None:
            raise ValueError(f"{text!r} is not a cursor")
        return cls(int(parts[1]), bytes.fromhex(parts[2] or ""))


def safe_head(caller: Caller, node: Node, journal: str, seconds: float) -> int:
    """One attempt to learn the newest seq that every site holds."""
    # From the highest seq, there is only the first message.
    read = v1.ReadRequest(journal=journal, from_seq=2**64 - 1, durability_class=v1.GEO)
    stream = Stream(caller, node, Request("Read", journal, read.SerializeToString(), v1.ReadResponse.FromString))
    try:
        first = stream.take(min(caller.limits.attempt, seconds))
    finally:
        stream.close()
    if first is None or first.durability_class != v1.GEO:
        raise foreign_answer()
    return int(first.head_seq)


class Reader:
    """Iterates over pairs of an entry and its cursor. One thread reads, and any thread or signal handler may close it.

    After an error or an interrupt it can be asked again, and goes on behind `cursor`.
    """

    def __init__(self, caller: Caller, journal: str, after: Cursor, read: v1.ReadRequest | None, geo: bool = False) -> None:
        self._stream: Stream | None = None
        #: Whether that stream has brought a message.
        self._has_message = False
        self._is_safe = geo
        #: What is getting entries. It outlives an interrupt, and has the reader's state to itself until it is done.
        self._fetching: Task[None] | None = None
        #: Where it stands.
        self.cursor = after
        self._caller = caller
        self._journal = journal
        #: None: this is a tail.
        self._read = read
        #: The last seq that a node has promised for this read.
        self._owed = 0
        self._waiting: deque[v1.StoredEntry] = deque()
        self._ended = False

    def __iter__(self) -> Reader:
        return self

    def __next__(self) -> tuple[v1.StoredEntry, Cursor]:
        if self._caller.router.is_inherited:
            raise process.forked()
        while not self._ended:
            if self._fetching is not None:
                self._await(self._fetching)
            elif self._waiting:
                entry = self._waiting[0]
                cursor = Cursor(entry.seq, entry.chain_hash)
                # No handler runs between these statements, because they call nothing.
                del self._waiting[0]
                self.cursor = cursor
                return entry, cursor
            elif self._read is not None and 0 < self._read.to_seq <= self.cursor.seq:
                break
            else:
                self._fetching = Task(self._fetch)
        self.close()
        raise StopIteration

    def _await(self, task: Task[None]) -> None:
        shield, limits = self._caller.router.shield, self._caller.limits
        silence = 0 if self._read is not None else min(limits.attempt, limits.deadline)
        if not shield.wait(shield.start(task), time.monotonic() + silence + limits.deadline + OVERDUE):
            raise overdue()
        self._fetching = None
        task.result()

    def _fetch(self) -> None:
        stream, limits, began = self._stream, self._caller.limits, time.monotonic()
        if stream is not None:
            try:
                # A read leaves half of its time to the other nodes.
                return self._take(stream, min(limits.attempt, limits.deadline / (1 if self._read is None else 2)))
            except Failure as failure:
                # A silent tail is opened again, too: that shows whether its node is still there. A refusal that stands comes again.
                self._drop()
                if not self._ended and (self._read is not None or not isinstance(failure, Silence)):
                    self._caller.router.leave(stream.node, is_silent=failure.refusal is None)
        # Silence counts against a read, and not against a tail.
        deadline = (time.monotonic() if self._read is None else began) + limits.deadline
        try:
            if not self._ended:
                self._caller.repeat(self._journal, False, self._open, deadline, lambda: self._ended)
        except TercetError:
            if not self._ended:
                raise
        if self._ended:
            self._drop()
        return None

    def _open(self, node: Node, left: float) -> None:
        """One attempt. It has succeeded when entries have come, a read has ended, or a tail is steady."""
        if self._ended:
            return
        method, asked = ("Tail", v1.TailRequest(journal=self._journal)) if self._read is None else ("Read", self._read)
        asked.from_seq, asked.after_chain_hash = self.cursor.seq + 1, self.cursor.chain_hash
        if self._is_safe:
            asked.durability_class = v1.GEO
        encoded, self._has_message = asked.SerializeToString(), False
        end = time.monotonic() + min(self._caller.limits.attempt, left)
        stream = self._stream = Stream(self._caller, node, Request(method, self._journal, encoded, v1.ReadResponse.FromString))
        try:
            while not self._waiting and not self._ended:
                try:
                    self._take(stream, min(STEADY, end - time.monotonic()))
                except Silence:
                    # A safe tail begins with a message.
                    if self._read is None and stream.metadata is not None and (self._has_message or not self._is_safe):
                        return
                    if time.monotonic() >= end:
                        raise
        except Failure:
            self._drop()
            if not self._ended:
                raise

    def _take(self, stream: Stream, seconds: float) -> None:
        message = stream.take(seconds)
        if message is None:
            if self._read is None or self.cursor.seq < self._owed or (self._is_safe and not self._has_message):
                raise Failure(Kind.LOST, "the stream has ended early")
            self._ended = True
            return
        if self._is_safe and message.durability_class != v1.GEO:
            raise foreign_answer()
        self._has_message = True
        chain_hash = self.cursor.chain_hash
        for due, entry in enumerate(message.entries, self.cursor.seq + 1):
            if entry.seq != due:
                raise Failure(Kind.UNEXPECTED, f"it has sent seq {entry.seq} where {due} was due")
            if not follows(chain_hash, entry):
                raise foreign_answer()
            chain_hash = entry.chain_hash
        if self._read is not None:
            self._read.to_seq = self._read.to_seq or message.head_seq
            self._owed = max(self._owed, min(self._read.to_seq, message.head_seq))
        self._waiting.extend(message.entries)

    def _drop(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.close()

    def close(self) -> None:
        """Ends the iteration, also in a thread that waits for an entry."""
        self._ended = True
        self._release(waits=True)

    def _release(self, waits: bool) -> None:
        stream, router = self._stream, self._caller.router
        if stream is not None and router.is_inherited:
            process.kept.append(stream)
        elif stream is not None:
            router.release(stream.close, waits)
            self._stream = None

    def __enter__(self) -> Reader:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def __del__(self) -> None:
        self._release(waits=False)
