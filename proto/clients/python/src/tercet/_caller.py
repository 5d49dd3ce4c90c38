"""Makes attempts until a call ends.

Invariants: a request is encoded once, so every attempt has the same keys and content. A request counts as not sent only if it was never
given to gRPC, whose errors do not tell a refused connection from a broken one: a node that has not just answered is probed first. No request
is sent before the cluster has shown its level, and only a passed check is remembered.
"""

from __future__ import annotations

import queue
import random
import re
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, NamedTuple, TypeVar

import grpc

import tercet.internal.status_pb2 as wire
from tercet import _process as process
from tercet._answers import belongs
from tercet._attempts import Attempts, Failure, Kind, classify
from tercet._errors import ClientClosed, OutcomeUnknown, Unreachable
from tercet._level import LOWEST_LEVEL, judge
from tercet._reason import Reason
from tercet._router import Node, Router
from tercet._shield import Task, is_sheltered

T = TypeVar("T")

LEDGER = "/tercet.v1.Ledger/"
PROBE = "/grpc.health.v1.Health/Check"
TOPOLOGY = "/tercet.v1.Admin/GetTopology"
#: Seconds for which an answer shows that a node can be reached.
FRESH = 1.0
FIRST_PAUSE, LONGEST_PAUSE = 0.005, 0.2
#: A shorter attempt would only turn a definite outcome into an unknown one.
SHORTEST_ATTEMPT = 0.1
#: Seconds behind its deadline at which a call ends even if gRPC has not ended its attempt.
OVERDUE = 1.0
#: Bytes a second. A large request gets the time that it needs on so slow a line, as it does at the node.
SLOWEST_LINE = 32_000
#: What gRPC says of connections that have failed before TLS could.
BEFORE_TLS = re.compile("connection refused|no route|unreachable|timed out|dns|resolv", re.IGNORECASE)


class Limits(NamedTuple):
    """In seconds."""

    deadline: float
    attempt: float
    connect: float


class Silence(Failure):
    """Nothing has come of a stream in time. It is still open."""

    def __init__(self) -> None:
        super().__init__(Kind.LOST, "the stream is silent")


class Request(NamedTuple):
    method: str
    journal: str
    encoded: bytes
    #: Decodes a message of the answer.
    decode: Callable[[bytes], Any]
    #: What was encoded, if the answer is compared with it.
    asked: Any = None

    def mix_up(self, answer: Any) -> Failure | None:
        """The failure of an attempt whose answer belongs to another request. This one may have been carried out as well."""
        return None if self.asked is None or belongs(self.method, self.asked, answer) else foreign_answer()


def _epoch(metadata: dict[str, Any]) -> int:
    text = metadata.get("tercet-epoch", "")
    return int(text) if text.isascii() and text.isdigit() else 0


def _metadata(*parts: Iterable[tuple[str, Any]] | None) -> dict[str, Any]:
    return {key: value for part in parts for key, value in part or ()}


def foreign_answer() -> Failure:
    return Failure(Kind.LOST, "its answer belongs to another request")


def former_epoch(epoch: int) -> Failure:
    return Failure(Kind.LOST, f"it is in epoch {epoch}, which is over")


def overdue() -> Unreachable:
    return Unreachable("no node has answered: the client's own thread has not ended the call by the deadline")


def _invoke(method: Any, encoded: bytes, **options: Any) -> tuple[Any, Any]:
    """Returns the answer and the call."""
    if not process.is_green():
        response, call = method.with_call(encoded, **options)
        return response, call
    # A blocking call would hold a thread of gevent's small pool, and others would wait for that beyond their deadlines.
    call = method.future(encoded, **options)
    try:
        return call.result(), call
    except grpc.FutureCancelledError:
        raise ValueError("the call is cancelled") from None
    finally:
        call.cancel()


class Caller:
    def __init__(self, router: Router, limits: Limits) -> None:
        self.router = router
        self.limits = limits
        self._has_level = False
        self._checking = threading.Lock()

    def run(self, journal: str, writes: bool, attempt: Callable[[Node, float], T]) -> T:
        """Makes a call. If the caller is interrupted, no further attempt begins."""
        deadline = time.monotonic() + self.limits.deadline
        if is_sheltered():
            return self.repeat(journal, writes, attempt, deadline, lambda: False)
        self._require_open()
        task: Task[T] = Task(lambda: self.repeat(journal, writes, attempt, deadline, lambda: task.is_abandoned))
        try:
            is_done = self.router.shield.wait(self.router.shield.start(task), deadline + OVERDUE)
        finally:
            is_unsent = task.abandon()
        if is_done:
            return task.result()
        if is_unsent or not writes:
            raise overdue()
        raise OutcomeUnknown("the outcome is unknown: gRPC has not ended the attempt by the deadline")

    def _require_open(self) -> None:
        if self.router.is_inherited:
            raise process.forked()
        if self.router.closed:
            raise ClientClosed("the client is closed")

    def repeat(self, journal: str, writes: bool, attempt: Callable[[Node, float], T], deadline: float, is_abandoned: Callable[[], bool]) -> T:
        """Repeats `attempt(node, seconds left)`, which raises Failure, until it succeeds or the call has its error. It needs the shield."""
        self._require_open()
        process.busy.add(attempt)
        try:
            return self._repeat(journal, writes, attempt, deadline, is_abandoned)
        finally:
            process.busy.discard(attempt)

    def _repeat(self, journal: str, writes: bool, attempt: Callable[[Node, float], T], deadline: float, is_abandoned: Callable[[], bool]) -> T:
        attempts = Attempts(writes)
        node, step = self.router.choose(journal), FIRST_PAUSE
        while not self.router.closed and not is_abandoned():
            try:
                self._probe(node, deadline)
                self._require_level(node, deadline)
                if self.router.closed or is_abandoned():
                    break
                left = deadline - time.monotonic()
                if left <= 0:
                    raise Failure(Kind.NOT_SENT, "the deadline has passed while connecting")
                return attempt(node, left)
            except Failure as failure:
                reason = failure.refusal and failure.refusal.reason
                # Another node would only begin to build the same day file.
                stays = failure.is_final or reason is Reason.DAY_NOT_READY
                if not stays:
                    self.router.leave(node, is_silent=failure.refusal is None)
                note = attempts.note if time.monotonic() < deadline else attempts.note_late
                error = note(node.endpoint, failure)
                if error is not None:
                    raise error from None
            pause, step = step * random.uniform(0.5, 1), min(step * 2, LONGEST_PAUSE)
            if time.monotonic() + pause + SHORTEST_ATTEMPT >= deadline:
                break
            time.sleep(pause)
            if reason is Reason.OVERLOADED and not writes:
                # The answers to other calls would lead back to the full node.
                node = self.router.after(node)
            elif not stays:
                node = self.router.choose(journal)
        raise attempts.on_close() if self.router.closed else attempts.give_up()

    def _probe(self, node: Node, deadline: float) -> None:
        now = time.monotonic()
        if now - node.answered_at < FRESH:
            return
        try:
            _invoke(node.channel.unary_unary(PROBE), b"", timeout=min(self.limits.connect, self.limits.attempt, deadline - now))
        except grpc.RpcError as error:
            failure = self._classify(error)
            if failure.kind is Kind.LOST:
                may_be_tls = failure.code == "UNAVAILABLE" and not BEFORE_TLS.search(str(failure))
                cause = self.router.cause(node, min(self.limits.connect, deadline - time.monotonic()) if may_be_tls else 0)
                raise Failure(Kind.NOT_SENT, f"cannot connect: {cause or failure}") from None
        except ValueError as closed:
            raise Failure(Kind.NOT_SENT, str(closed)) from None
        node.answered_at = time.monotonic()

    def _require_level(self, node: Node, deadline: float) -> None:
        """Raises Failure if nothing may be sent. That is never a lost attempt."""
        if self._has_level:
            return
        # Concurrent first calls wait for one check, unless that is slow.
        has_turn = self._checking.acquire(timeout=max(0, min(self.limits.connect, (deadline - time.monotonic()) / 2)))
        try:
            if not self._has_level and self._check_level(node, deadline):
                self._has_level = True
        finally:
            if has_turn:
                self._checking.release()

    def _check_level(self, node: Node, deadline: float) -> bool:
        """False: this caller may not ask. Then it may call nothing, and its request gets its own refusal."""
        try:
            low = judge(node.endpoint, self._topology(node, self.limits.attempt, deadline))
        except Failure as failure:
            # A proxy or a mock without the service Admin has no level to offer.
            if failure.kind is Kind.UNEXPECTED or (failure.refusal and failure.refusal.reason is Reason.METHOD_UNKNOWN):
                return True
            if failure.is_final:
                return False
            raise (failure if failure.refusal else Failure(Kind.NOT_SENT, f"it has not stated its level: {failure}")) from None
        if low is None:
            return True
        # This node may not have heard of a raise yet.
        other = node
        while (other := self.router.after(other)) is not node:
            with suppress(Failure):
                if self._topology(other, self.limits.connect, deadline).level >= LOWEST_LEVEL:
                    return True
        raise low

    def _topology(self, node: Node, seconds: float, deadline: float) -> wire.TopologyInfo:
        try:
            method = node.channel.unary_unary(TOPOLOGY, response_deserializer=wire.TopologyInfo.FromString)
            return _invoke(method, b"", timeout=min(seconds, deadline - time.monotonic()))[0] or wire.TopologyInfo()
        except grpc.RpcError as error:
            raise self._classify(error) from None
        except ValueError as closed:
            raise Failure(Kind.NOT_SENT, str(closed)) from None

    def headers(self) -> tuple[tuple[str, str]]:
        return (("tercet-epoch", str(self.router.epoch)),)

    @staticmethod
    def _classify(error: Any) -> Failure:
        details = _metadata(error.trailing_metadata()).get("grpc-status-details-bin", b"")
        return classify(error.code().name, error.details() or "", details)

    def failed(self, node: Node, error: Any) -> Failure:
        """The meaning of a failed gRPC call."""
        failure = self._classify(error)
        if failure.refusal is not None:
            node.answered_at = time.monotonic()
        epoch = _epoch(_metadata(error.initial_metadata(), error.trailing_metadata()))
        # "Not now" is true in any epoch. A judgement of the request rests on a journal that may be void.
        if not self.router.is_current(epoch) and failure.is_final:
            return former_epoch(epoch)
        return failure

    def answered(self, node: Node, journal: str, metadata: dict[str, Any]) -> None:
        """Takes note of an answer. Raises Failure if it does not count."""
        if not self.router.is_current(_epoch(metadata)):
            raise former_epoch(_epoch(metadata))
        node.answered_at = time.monotonic()
        self.router.follow(journal, metadata.get("tercet-leader", ""))

    def exchange(self, node: Node, request: Request, left: float) -> Any:
        """One attempt of a call with one answer. Raises Failure."""
        patience = self.limits.attempt + len(request.encoded) / SLOWEST_LINE
        try:
            method = node.channel.unary_unary(LEDGER + request.method, response_deserializer=request.decode)
            response, call = _invoke(method, request.encoded, timeout=min(patience, left), metadata=self.headers())
        except grpc.RpcError as error:
            raise self.failed(node, error) from None
        except ValueError as closed:
            raise Failure(Kind.LOST, str(closed)) from None
        self.answered(node, request.journal, _metadata(call.initial_metadata()))
        if response is None:
            raise Failure(Kind.LOST, "the answer has no message")
        if mix_up := request.mix_up(response):
            raise mix_up
        return response

    def unary(self, request: Request, writes: bool) -> Any:
        return self.run(request.journal, writes, lambda node, left: self.exchange(node, request, left))

    def collect(self, request: Request) -> Any:
        """All messages of a stream, merged. One that breaks off is begun again, so the answer is whole and from one node."""
        return self.run(request.journal, False, lambda node, left: self._merge(node, request, time.monotonic() + left))

    def _merge(self, node: Node, request: Request, end: float) -> Any:
        """One attempt of `collect`. Raises Failure."""
        whole, stream = request.decode(b""), Stream(self, node, request)
        try:
            while (part := stream.take(min(self.limits.attempt, end - time.monotonic()))) is not None:
                whole.MergeFrom(part)
            if mix_up := request.mix_up(whole):
                raise mix_up
            return whole
        finally:
            stream.close()


class Stream:
    """A call with many answers. A thread receives them, one ahead, because gRPC cannot limit the wait for a single one."""

    def __init__(self, caller: Caller, node: Node, request: Request) -> None:
        self.node = node
        #: The metadata of the answer, once the node has begun it.
        self.metadata: dict[str, Any] | None = None
        self._caller = caller
        self._journal = request.journal
        self._arrived: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self._wanted = threading.Semaphore(1)
        self._call: Any = None
        begun = threading.Event()
        # This thread comes first, because failing to start it costs no channel.
        try:
            threading.Thread(target=self._receive, args=(begun,), name="tercet-stream", daemon=True).start()
        except RuntimeError as error:
            raise Failure(Kind.NOT_SENT, str(error)) from None
        try:
            channel = caller.router.channel_for(node, self)
            method = channel.unary_stream(LEDGER + request.method, response_deserializer=request.decode)
            self._call = method(request.encoded, metadata=caller.headers())
        except (grpc.RpcError, ValueError) as error:
            raise Failure(Kind.LOST, str(error)) from None
        except RuntimeError as error:
            caller.router.reopen(node, channel)
            raise Failure(Kind.LOST, str(error)) from None
        finally:
            begun.set()

    def _receive(self, begun: threading.Event) -> None:
        begun.wait()
        if self._call is None:
            self.node.streams.discard(self)
            return
        process.busy.add(self)
        try:
            self.metadata = _metadata(self._call.initial_metadata())
            for message in self._call:
                self._arrived.put(message)
                self._wanted.acquire()
            self._arrived.put(None)
        except grpc.RpcError as error:
            self._arrived.put(self._caller.failed(self.node, error))
        except ValueError as closed:
            self._arrived.put(Failure(Kind.LOST, str(closed)))
        finally:
            self.node.streams.discard(self)
            process.busy.discard(self)

    def take(self, seconds: float) -> Any:
        """The next message, or None behind the last one. Raises Failure."""
        if seconds <= 0:
            raise Silence
        try:
            message = self._arrived.get(timeout=seconds)
        except queue.Empty:
            raise Silence from None
        if isinstance(message, Failure):
            raise message
        self._wanted.release()
        self._caller.answered(self.node, self._journal, self.metadata or {})
        return message

    def close(self) -> None:
        if self._caller.router.is_inherited:
            process.kept.append(self)
            return
        self._call.cancel()
        process.busy.discard(self)
        self._wanted.release()
