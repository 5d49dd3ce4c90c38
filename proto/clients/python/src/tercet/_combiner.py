"""Sends the small appends that wait at one moment as one call of AppendMany.

Invariants: only first attempts are combined, and each has its own outcome. A request waits only behind calls in flight, or while the
callers of an answered message wake up. A message is sent by a thread of its own, so no caller depends on another.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Sequence
from typing import Any

import grpc

import tercet.v1 as v1
from tercet import _process as process
from tercet._attempts import Failure, Kind, classify_answer
from tercet._caller import Caller, Request, former_epoch
from tercet._reason import Reason
from tercet._router import Node

#: The answers of a message come together, so it takes only requests that a node decides quickly.
QUICK_KINDS = {v1.Entry.PAYMENT, v1.Entry.ADJUSTMENT, v1.Entry.NOTE, v1.Entry.HOLD, v1.Entry.POST, v1.Entry.VOID, v1.Entry.ACCOUNT}
SMALL_ENTRIES, SMALL_BYTES = 16, 16 << 10
MESSAGE_REQUESTS, MESSAGE_BYTES = 512, 256 << 10
#: Requests wait while so many calls of their queue are in flight, and for so many seconds behind the last one at most.
IN_FLIGHT, LONGEST_WAIT = 2, 0.002
#: Seconds for which they wait at most while callers wake up. Those often append again, and a call costs as much CPU as ten appends in it.
LONGEST_WAKING = 0.01
#: Seconds for which a node that takes no AppendMany gets none. A node that denies it writes an audit record each time.
PAUSE, PAUSE_AFTER_DENIAL = 5.0, 60.0
#: In a message, these may be due to the other requests.
OF_THE_MESSAGE = {Reason.OVERLOADED, Reason.STREAM_ABORTED}
CODES = {code.value[0]: code.name for code in grpc.StatusCode}


class Member:
    """A request in a message."""

    def __init__(self, request: Request, end: float) -> None:
        self.request = request
        self.end = end
        self.is_abandoned = False
        #: Released when the outcome is there. The callers of one Event would each wait once more, for its lock.
        self.answered = threading.Lock()
        self.answered.acquire()
        #: None: it was not carried out, and goes alone.
        self.outcome: v1.AppendResponse | Failure | None = None


class Message:
    def __init__(self) -> None:
        self.members: list[Member] = []
        self.size = 0
        self.may_leave = threading.Event()


class Queue:
    """The appends to one node and journal in one class: a slow journal or class holds up no other. The combiner's lock guards it."""

    def __init__(self, key: tuple[Node, str, int]) -> None:
        self.key = key
        self.in_flight = 0
        self.waits_until = 0.0
        self.waiting: Message | None = None
        #: The members of the last answered message whose callers have not gone on yet.
        self.waking: set[Member] = set()

    def patience(self) -> float:
        """Seconds for which a new message may wait."""
        if self.waking:
            return LONGEST_WAKING
        return self.waits_until - time.monotonic() if self.in_flight >= IN_FLIGHT else 0

    def depart(self) -> None:
        """Counts a call, which takes all that waits."""
        self.in_flight += 1
        self.waits_until = time.monotonic() + LONGEST_WAIT
        self.waiting = None


def _field(encoded: bytes) -> bytes:
    """An encoded request as an element of `AppendManyRequest.requests`."""
    head, size = bytearray(b"\n"), len(encoded)
    while size > 0x7F:
        head.append(size & 0x7F | 0x80)
        size >>= 7
    head.append(size)
    return bytes(head) + encoded


class Combiner:
    def __init__(self, caller: Caller) -> None:
        self.caller = caller
        self._lock = threading.Lock()
        self._queues: dict[tuple[Node, str, int], Queue] = {}

    def append(self, request: Request) -> Any:
        """Makes the whole call."""
        asked: v1.AppendRequest = request.asked
        is_small = len(request.encoded) <= SMALL_BYTES and len(asked.entries) <= SMALL_ENTRIES
        has_clauses = bool(asked.conditions or asked.repeats_references_of or asked.not_repeated)
        may_join = is_small and not has_clauses and {entry.kind for entry in asked.entries[:]} <= QUICK_KINDS
        limits = self.caller.limits

        def attempt(node: Node, left: float) -> Any:
            nonlocal may_join
            joins, may_join = may_join, False
            # A message ends by its earliest deadline, so a request that is short of time stays out.
            if joins and left >= min(limits.attempt, limits.deadline / 2) and time.monotonic() >= node.combines_at:
                return self._first_attempt((node, request.journal, asked.durability_class), Member(request, time.monotonic() + left))
            return self.caller.exchange(node, request, left)

        return self.caller.run(request.journal, True, attempt)

    def _first_attempt(self, key: tuple[Node, str, int], member: Member) -> Any:
        with self._lock:
            queue = self._queues.get(key) or self._queues.setdefault(key, Queue(key))
            message = self._join(queue, member)
        if message is None:
            try:
                return self._alone(key[0], member)
            finally:
                self._on_answer(queue)
        try:
            member.answered.acquire()
        finally:
            self._on_waking(queue, member)
        if isinstance(member.outcome, Failure):
            raise member.outcome
        return self._alone(key[0], member) if member.outcome is None else member.outcome

    def _join(self, queue: Queue, member: Member) -> Message | None:
        """Returns the member's message, or None if it leaves at once."""
        message = queue.waiting
        if message is None:
            wait = queue.patience()
            message = self._begin_message(queue, wait) if wait > 0 else None
            if message is None:
                queue.depart()
                return None
        message.members.append(member)
        message.size += len(member.request.encoded)
        if len(message.members) == MESSAGE_REQUESTS or message.size > MESSAGE_BYTES - SMALL_BYTES:
            queue.depart()
            message.may_leave.set()
        return message

    def _begin_message(self, queue: Queue, wait: float) -> Message | None:
        """None: the process may start no more threads."""
        message = Message()
        try:
            # Waiting for the thread here, under the lock, would queue all callers up behind that lock.
            process.spawn(lambda: self._carry(queue, message, wait))
        except RuntimeError:
            return None
        queue.waiting = message
        return message

    def _on_answer(self, queue: Queue, members: Sequence[Member] = ()) -> None:
        with self._lock:
            queue.in_flight -= 1
            if members:
                queue.waking = {member for member in members if not member.is_abandoned}
            if not queue.waking and queue.in_flight < IN_FLIGHT:
                self._end_wait(queue)
        for member in members:
            member.answered.release()

    def _on_waking(self, queue: Queue, member: Member) -> None:
        with self._lock:
            member.is_abandoned = True
            if member in queue.waking:
                queue.waking.remove(member)
                if not queue.waking:
                    self._end_wait(queue)

    def _end_wait(self, queue: Queue) -> None:
        if queue.waiting is not None:
            queue.waiting.may_leave.set()
        elif queue.in_flight == 0:
            del self._queues[queue.key]

    def _alone(self, node: Node, member: Member) -> Any:
        left = member.end - time.monotonic()
        if left <= 0 or self.caller.router.closed:
            raise Failure(Kind.NOT_SENT, "the call has ended before its request was sent")
        return self.caller.exchange(node, member.request, left)

    def _carry(self, queue: Queue, message: Message, wait: float) -> None:
        message.may_leave.wait(wait)
        with self._lock:
            if queue.waiting is message:
                queue.depart()
            elif not message.members:
                # Its first caller was interrupted before it had joined.
                return
        try:
            now = time.monotonic()
            members = [member for member in message.members if not member.is_abandoned and member.end > now]
            if members and not self.caller.router.closed:
                for member in members:
                    member.outcome = Failure(Kind.LOST, "the thread that has sent it has failed")
                for member, outcome in zip(members, self._send(queue.key[0], members, min(member.end for member in members) - now)):
                    member.outcome = outcome
        finally:
            self._on_answer(queue, message.members)

    def _send(self, node: Node, members: list[Member], left: float) -> list[Any]:
        """Returns the members' outcomes."""
        first = members[0].request
        if len(members) == 1:
            try:
                return [self.caller.exchange(node, first, left)]
            except Failure as failure:
                return [failure]
        encoded = b"".join(_field(member.request.encoded) for member in members)
        try:
            answers = self.caller.exchange(node, Request("AppendMany", first.journal, encoded, v1.AppendManyResponse.FromString), left).answers[:]
            if len(answers) != len(members):
                raise Failure(Kind.LOST, f"it has given {len(answers)} answers to {len(members)} requests")
            # Refusals name no request, so beside a misplaced receipt they may be misplaced, too.
            for member, answer in zip(members, answers):
                if answer.HasField("appended") and (mix_up := member.request.mix_up(answer.appended)):
                    raise mix_up
        except Failure as failure:
            reason = failure.refusal and failure.refusal.reason
            if reason is Reason.PERMISSION_DENIED:
                node.combines_at = time.monotonic() + PAUSE_AFTER_DENIAL
            elif reason in (Reason.METHOD_UNKNOWN, Reason.LEVEL_REFUSED) or failure.kind is Kind.UNEXPECTED:
                node.combines_at = time.monotonic() + PAUSE
            # A refusal of the message is no verdict on its requests.
            is_definite = failure.refusal is not None or failure.code == "UNIMPLEMENTED"
            return [None if is_definite else Failure(Kind.LOST, str(failure)) for _ in members]
        return [self._outcome(answer) for answer in answers]

    def _outcome(self, answer: v1.AppendStreamResponse) -> v1.AppendResponse | Failure | None:
        is_current = self.caller.router.is_current(answer.epoch)
        if answer.HasField("appended"):
            return answer.appended if is_current else former_epoch(answer.epoch)
        if not answer.HasField("refused"):
            return Failure(Kind.LOST, "the answer has no result")
        refused = answer.refused
        failure = classify_answer(CODES.get(refused.code, "UNKNOWN"), refused.message, refused.reason, dict(refused.metadata))
        if failure.refusal is not None and failure.refusal.reason in OF_THE_MESSAGE:
            return None
        return former_epoch(answer.epoch) if failure.is_final and not is_current else failure
