"""Appends that travel together, against a scripted server on loopback. Run with the wheel installed."""

from __future__ import annotations

import threading
import unittest
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from typing import Any
from unittest import mock

import grpc
import tercet.v1 as v1
from test_client import refuse, until_cancelled

import tercet
from tercet import _combiner


def payment(key: str, payload: bytes = b"") -> Any:
    entry = tercet.payment(key, "2026-01-05", "A", "B", 1, "CNY")
    entry.payload = payload
    return entry


def receipts(request: Any) -> Any:
    return v1.AppendResponse(receipts=[v1.Receipt(journal=request.journal, key=request.entries[0].key)], net_limits=request.net_limits)


def by_key(message: Any, _: Any) -> Any:
    """A key in capitals names the reason of its refusal."""
    answers = v1.AppendManyResponse()
    for request in message.requests:
        key = request.entries[0].key
        if key.isupper():
            answers.answers.add(refused=v1.Refusal(code=14, reason=key, metadata={"field": key}), epoch=2)
        elif key == "mixed":
            answers.answers.add(appended=receipts(message.requests[0]), epoch=2)
        else:
            answers.answers.add(appended=receipts(request), epoch=1 if key == "void" else 2)
    return answers


class Combining(unittest.TestCase):
    def start(self, many: Callable[[Any, Any], Any] | None = by_key, longest_wait: float = 60) -> None:
        """Makes a client with two calls in flight, which end when `self.go_on` is set. Alone, any other key has no cover."""
        self.alone: list[str] = []
        self.messages: list[list[str]] = []
        self.go_on, self.joined, stalled = threading.Event(), threading.Semaphore(0), threading.Semaphore(0)

        def append(request: Any, context: Any) -> Any:
            if request.entries[0].key != "stalled":
                self.alone.append(request.entries[0].key)
                refuse(context, "LIMIT_EXCEEDED")
            stalled.release()
            self.go_on.wait()
            return receipts(request)

        def append_many(message: Any, context: Any) -> Any:
            self.messages.append([request.entries[0].key for request in message.requests])
            return many(message, context) if many else context.abort(grpc.StatusCode.UNIMPLEMENTED, "")

        def join(*arguments: Any, real: Any = _combiner.Combiner._join) -> Any:
            message = real(*arguments)
            if message is not None:
                self.joined.release()
            return message

        handlers = {
            "Append": grpc.unary_unary_rpc_method_handler(append, v1.AppendRequest.FromString, v1.AppendResponse.SerializeToString),
            "AppendMany": grpc.unary_unary_rpc_method_handler(append_many, v1.AppendManyRequest.FromString, v1.AppendManyResponse.SerializeToString),
        }
        server = grpc.server(ThreadPoolExecutor(8), [grpc.method_handlers_generic_handler("tercet.v1.Ledger", handlers)])
        self.client = tercet.Client(f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}", deadline=120, attempt_timeout=60, connect_timeout=30)
        server.start()
        self.threads = ThreadPoolExecutor(16)
        for patch in (mock.patch.object(_combiner, "LONGEST_WAIT", longest_wait), mock.patch.object(_combiner.Combiner, "_join", join)):
            patch.start()
            self.addCleanup(patch.stop)
        for stop in (self.threads.shutdown, lambda: server.stop(0).wait(), self.client.close, self.go_on.set):
            self.addCleanup(stop)
        self.stalled = [self.threads.submit(self.client.append, "j", payment("stalled")) for _ in range(2)]
        self.assertTrue(stalled.acquire(timeout=30) and stalled.acquire(timeout=30))

    def waiting(self, key: str, **options: bool) -> Future[Any]:
        call = self.threads.submit(self.client.append, "j", payment(key, b"x" * 200), **options)
        self.assertTrue(self.joined.acquire(timeout=30))
        return call

    def together(self, *keys: str) -> list[str]:
        """Sends them as one message, and returns how each has ended."""
        calls = [self.waiting(key) for key in keys]
        self.go_on.set()
        errors = [call.exception(30) for call in calls]
        return [str(getattr(error, "reason", type(error).__name__)) if error else call.result()[0].key for call, error in zip(calls, errors)]

    def assert_idle(self) -> None:
        """The next append would leave at once."""
        wait(self.stalled, 30)
        self.assertEqual(self.client._combiner._queues, {})

    def with_a_sleeper(self, longest_waking: float) -> tuple[Future[Any], threading.Event]:
        """Leaves nothing in flight. The returned call has been answered, and wakes up when the event is set."""
        self.start()
        wakes = threading.Event()
        self.addCleanup(wakes.set)

        def on_waking(combiner: Any, queue: Any, member: Any, real: Any = _combiner.Combiner._on_waking) -> None:
            if member.request.asked.entries[0].key == "sleeper":
                wakes.wait()
            real(combiner, queue, member)

        for patch in (mock.patch.object(_combiner, "LONGEST_WAKING", longest_waking), mock.patch.object(_combiner.Combiner, "_on_waking", on_waking)):
            patch.start()
            self.addCleanup(patch.stop)
        sleeper = self.waiting("sleeper")
        self.assertEqual(self.together("a"), ["a"])
        wait(self.stalled, 30)
        return sleeper, wakes

    def test_appends_gather_until_the_callers_of_a_message_are_awake(self) -> None:
        sleeper, wakes = self.with_a_sleeper(longest_waking=60)
        calls = [sleeper, self.waiting("b"), self.waiting("c")]
        wakes.set()
        self.assertEqual([call.result(30)[0].key for call in calls], ["sleeper", "b", "c"])
        self.assertEqual((self.messages, self.alone), ([["sleeper", "a"], ["b", "c"]], []))
        self.assert_idle()

    def test_a_caller_that_does_not_wake_up_holds_up_no_other(self) -> None:
        sleeper, wakes = self.with_a_sleeper(_combiner.LONGEST_WAKING)
        self.assertIsInstance(self.waiting("b").exception(30), tercet.Refused)
        self.assert_idle()
        wakes.set()
        self.assertEqual(sleeper.result(30)[0].key, "sleeper")

    def test_no_refusal_counts_beside_a_misplaced_receipt(self) -> None:
        self.start()
        self.assertEqual(self.together("a", "KEY_CONFLICT", "mixed"), ["OutcomeUnknown"] * 3)

    def test_posts_and_voids_are_combined(self) -> None:
        self.start()
        for make in (tercet.post_hold, tercet.void_hold):
            self.threads.submit(self.client.append, "j", make(make.__name__, "2026-01-05", payment("h")))
            self.assertTrue(self.joined.acquire(timeout=30))
        self.assertEqual((self.together("a"), self.messages), (["a"], [["post_hold", "void_hold", "a"]]))

    def test_net_limits_stay_with_their_request(self) -> None:
        self.start()
        calls = [self.waiting("a"), self.waiting("b", net_limits=True), self.waiting("c")]
        self.go_on.set()
        self.assertEqual(([call.result(30).net_limits for call in calls], self.messages), ([False, True, False], [["a", "b", "c"]]))

    def test_each_request_has_its_own_outcome(self) -> None:
        self.start()
        ends = {
            "a": "a",
            "KEY_CONFLICT": "KEY_CONFLICT",
            "b": "b",
            # These were not carried out, so the refusal of their next attempt stands.
            "OVERLOADED": "LIMIT_EXCEEDED",
            "STREAM_ABORTED": "LIMIT_EXCEEDED",
            "NO_LEADER": "LIMIT_EXCEEDED",
            "OUTCOME_UNKNOWN": "OutcomeUnknown",
            "OF_A_LATER_VERSION": "OutcomeUnknown",
            "void": "OutcomeUnknown",
        }
        self.assertEqual(self.together(*ends), list(ends.values()))
        self.assertEqual((self.messages, sorted(self.alone)), ([list(ends)], sorted(list(ends)[3:])))

    def test_a_refused_message_is_no_attempt_and_ends_the_combining(self) -> None:
        for reason in (None, "METHOD_UNKNOWN", "LEVEL_REFUSED", "PERMISSION_DENIED"):
            with self.subTest(reason), mock.patch.object(_combiner, "PAUSE", 60):
                self.start(reason and (lambda _, context, reason=reason: refuse(context, reason)))
                self.assertEqual(self.together("a", "b"), ["LIMIT_EXCEEDED"] * 2)
                with mock.patch.object(_combiner.Combiner, "_join", side_effect=AssertionError("it was queued")):
                    self.assertRaises(tercet.Refused, self.client.append, "j", payment("c"))
            self.doCleanups()

    def test_a_lost_message_is_a_lost_attempt_of_each_request(self) -> None:
        for many in (
            lambda _, context: context.abort(grpc.StatusCode.UNAVAILABLE, ""),
            lambda _, context: context.abort(grpc.StatusCode.PERMISSION_DENIED, ""),
            lambda message, context: v1.AppendManyResponse(answers=by_key(message, context).answers[1:]),
        ):
            self.start(many)
            self.assertEqual((self.together("a", "b"), sorted(self.alone)), (["OutcomeUnknown"] * 2, ["a", "b"]))
            self.doCleanups()

    def test_stalled_calls_hold_up_no_other(self) -> None:
        self.start(longest_wait=0.5)
        self.assertRaises(tercet.Refused, self.client.append, "j", payment("a"))
        self.assertFalse(any(call.done() for call in self.stalled))

    def test_other_journals_and_classes_and_large_requests_do_not_wait(self) -> None:
        self.start()
        self.assertRaises(tercet.Refused, self.client.append, "other", payment("a"))
        self.assertRaises(tercet.Refused, self.client.append, "j", payment("b"), geo=True)
        self.assertRaises(tercet.Refused, self.client.append, "j", payment("c", bytes(20_000)))
        self.assertFalse(self.joined.acquire(blocking=False))

    def test_conditions_and_repeated_references_go_alone(self) -> None:
        self.start()
        with mock.patch.object(_combiner.Combiner, "_join", side_effect=AssertionError("it was queued")):
            self.assertRaises(tercet.Refused, self.client.append, "j", payment("a"), conditions=[tercet.key_unused("other")])
            self.assertRaises(tercet.Refused, self.client.append, "j", payment("b"), repeats_references_of=[1])
            self.assertRaises(tercet.Refused, self.client.append, "j", payment("c"), not_repeated=True)
        self.assertEqual((self.alone, self.messages), (["a", "b", "c"], []))

    def test_an_interrupted_caller_harms_no_other(self) -> None:
        self.start()
        first = self.waiting("a")

        # Under gevent, a handler may raise in any greenlet.
        def interrupted(*arguments: Any, real: Any = _combiner.Member) -> Any:
            member = real(*arguments)
            member.answered = mock.Mock(**{"acquire.side_effect": KeyboardInterrupt})
            return member

        with mock.patch.object(_combiner, "Member", interrupted):
            self.assertRaises(KeyboardInterrupt, self.client.append, "j", payment("interrupted"))
        self.joined.acquire()
        self.assertEqual((self.together("b"), first.result()[0].key, self.messages), (["b"], "a", [["a", "b"]]))
        self.assert_idle()

    def test_without_a_thread_an_append_goes_alone(self) -> None:
        self.start()
        for want in (mock.patch("_thread.start_new_thread", side_effect=RuntimeError), mock.patch("sys.is_finalizing", return_value=True)):
            with want:
                self.assertRaises(tercet.Refused, self.client.append, "j", payment("a"))
        self.assertEqual((self.alone, self.joined.acquire(blocking=False)), (["a", "a"], False))

    def test_closing_leaves_only_what_was_sent_unknown(self) -> None:
        arrived = threading.Event()
        self.start(lambda _, context: (arrived.set(), until_cancelled(context)))
        with mock.patch.object(_combiner, "MESSAGE_REQUESTS", 2):
            sent = [self.waiting("a"), self.waiting("b")]
        self.assertTrue(arrived.wait(30))
        unsent = self.waiting("c")
        self.client.close()
        self.assertEqual([type(call.exception(30)) for call in [*sent, unsent]], [tercet.OutcomeUnknown] * 2 + [tercet.ClientClosed])
