"""What the conformance suite cannot make real nodes do, against scripted servers on loopback. Run with the wheel installed."""

from __future__ import annotations

import hashlib
import pickle
import shutil
import socket
import subprocess
import tempfile
import threading
import time
import unittest
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone
from decimal import Decimal, localcontext
from pathlib import Path
from typing import Any
from unittest import mock

import grpc
import tercet.internal.status_pb2 as wire
import tercet.v1 as v1

import tercet

PAYMENT = tercet.payment("k", "2026-01-05", "A", "B", 1, "CNY")


def refuse(context: Any, reason: str) -> None:
    info = wire.ErrorInfo(reason=reason, domain="tercet.v1", metadata={"field": "journal", "seq": "7"})
    status = wire.Status(details=[wire.Detail(type_url="type.googleapis.com/google.rpc.ErrorInfo", value=info.SerializeToString())])
    context.set_trailing_metadata([("grpc-status-details-bin", status.SerializeToString())])
    context.abort(grpc.StatusCode.UNAVAILABLE, "no")


def chain_hash(seq: int) -> bytes:
    return hashlib.sha256(chain_hash(seq - 1) + bytes([seq]) * 32).digest() if seq else bytes(32)


def entries(*seqs: int, head: int = 0, geo: bool = False) -> Any:
    stored = [v1.StoredEntry(seq=seq, entry_hash=bytes([seq]) * 32, chain_hash=chain_hash(seq)) for seq in seqs]
    return v1.ReadResponse(entries=stored, head_seq=head, durability_class=v1.GEO if geo else 0)


def until_cancelled(context: Any) -> None:
    ended = threading.Event()
    if context.add_callback(ended.set):
        ended.wait()


class Calls(unittest.TestCase):
    def serve(self, methods: str, handler: Callable[[Any, Any], Iterator[Any]], calls: int = 256) -> str:
        """A connection carries so many calls at once."""
        handlers = {
            method: grpc.unary_stream_rpc_method_handler(handler, getattr(v1, f"{method}Request").FromString, lambda answer: answer.SerializeToString())
            for method in methods.split()
        }
        service = grpc.method_handlers_generic_handler("tercet.v1.Ledger", handlers)
        server = grpc.server(ThreadPoolExecutor(256), [service], options=[("grpc.max_concurrent_streams", calls)])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        self.addCleanup(lambda: server.stop(0).wait())
        return f"127.0.0.1:{port}"

    def client(self, *endpoints: str, deadline: float = 30, attempt_timeout: float = 10) -> tercet.Client:
        client = tercet.Client(endpoints, deadline=deadline, attempt_timeout=attempt_timeout, connect_timeout=10)
        self.addCleanup(client.close)
        return client

    def test_a_leader_is_followed_only_to_a_given_endpoint(self) -> None:
        def naming(seq: int, leader: str) -> Callable[[Any, Any], Iterator[Any]]:
            def append(_: Any, context: Any) -> Iterator[Any]:
                context.send_initial_metadata([("tercet-leader", leader)])
                yield v1.AppendResponse(receipts=[v1.Receipt(journal="j", key="k", seq=seq)])

            return append

        leader = self.serve("Append", naming(2, ""))
        follower = self.serve("Append", naming(1, leader))
        for endpoints, seqs in (([follower, leader], [1, 2]), ([follower], [1, 1])):
            client = self.client(*endpoints)
            self.assertEqual([client.append("j", PAYMENT)[0].seq for _ in seqs], seqs)

    def test_not_now_until_the_deadline_is_a_refusal(self) -> None:
        def append(_: Any, context: Any) -> Iterator[Any]:
            refuse(context, "NO_LEADER")
            yield

        # A busy machine may cut an attempt short, which rightly makes the outcome unknown.
        for _ in range(10):
            with self.assertRaises(tercet.TercetError) as raised:
                self.client(self.serve("Append", append), deadline=0.5).append("j", PAYMENT)
            if isinstance(raised.exception, tercet.Refused):
                break
        refusal = pickle.loads(pickle.dumps(raised.exception))
        self.assertEqual((refusal.reason, refusal.field, refusal.metadata), ("NO_LEADER", "journal", {"seq": "7"}))

    def test_closing_leaves_a_write_under_way_unknown(self) -> None:
        arrived = threading.Event()

        def append(_: Any, context: Any) -> Iterator[Any]:
            arrived.set()
            until_cancelled(context)
            yield v1.AppendResponse()

        client = self.client(self.serve("Append", append))
        with ThreadPoolExecutor(1) as thread:
            call = thread.submit(client.append, "j", PAYMENT)
            self.assertTrue(arrived.wait(30))
            client.close()
            self.assertIsInstance(call.exception(), tercet.OutcomeUnknown)
        self.assertEqual(pickle.loads(pickle.dumps(call.exception())).request, v1.AppendRequest(journal="j", entries=[PAYMENT]))
        self.assertRaisesRegex(tercet.ClientClosed, "closed", client.append, "j", PAYMENT)
        self.assertRaises(tercet.ClientClosed, next, client.tail("j", tercet.Cursor()))
        self.assertFalse(issubclass(tercet.ClientClosed, tercet.TercetError))

    def test_a_statement_waits_at_one_node_and_is_begun_again_after_a_break(self) -> None:
        asked = []

        def first(_: Any, context: Any) -> Iterator[Any]:
            asked.append("first")
            if len(asked) < 3:
                refuse(context, "DAY_NOT_READY")
            yield v1.GetStatementResponse(lines=[v1.StatementLine(seq=1)])
            context.abort(grpc.StatusCode.UNAVAILABLE, "reset")

        def second(_: Any, __: Any) -> Iterator[Any]:
            asked.append("second")
            yield from (v1.GetStatementResponse(lines=[v1.StatementLine(seq=seq)]) for seq in (1, 2))

        client = self.client(self.serve("GetStatement", first), self.serve("GetStatement", second))
        self.assertEqual([line.seq for line in client.get_statement(v1.GetStatementRequest()).lines], [1, 2])
        self.assertEqual(asked, ["first", "first", "first", "second"])

    def test_a_post_may_come_in_another_message_than_its_hold(self) -> None:
        held = tercet.hold("h", "2026-01-05", "A", "B", 1, "CNY")
        held.references.end_to_end_id = "E"
        stored = [v1.StoredEntry(seq=seq, entry=entry) for seq, entry in enumerate((held, tercet.post_hold("p", "2026-01-05", held)), 1)]
        # Without its hold, the POST belongs to another request.
        answers = [stored[1:], stored]
        node = self.serve("FindEntries", lambda *_: (v1.FindEntriesResponse(entries=[one]) for one in answers.pop(0)))
        self.assertEqual(list(self.client(node).find_entries(v1.FindEntriesRequest(references=["E"], follow_holds=True)).entries), stored)

    def test_a_read_does_not_end_before_the_head_that_it_has_seen(self) -> None:
        asked = []

        def read(request: Any, _: Any) -> Iterator[Any]:
            asked.append((request.from_seq, request.to_seq, request.after_chain_hash))
            yield {1: entries(1, head=2), 2: entries(head=1), 3: entries(2, head=9)}[len(asked)]

        self.assertEqual([cursor.seq for _, cursor in self.client(self.serve("Read", read)).read("j")], [1, 2])
        self.assertEqual(asked, [(1, 0, b""), (2, 2, chain_hash(1)), (2, 2, chain_hash(1))])

    def test_a_read_by_time_gives_no_entry_outside_its_span(self) -> None:
        # A takeover between the two calls can put other entries at the span's seqs.
        since, until = (datetime.fromtimestamp(seconds, timezone.utc) for seconds in (1, 2))
        for times, is_inside in (((1_000_000, 1_999_999), True), ((999_999, 1_000_000), False), ((1_000_000, 2_000_000), False)):
            read = entries(1, 2, head=2)
            read.entries[0].recorded_at_us, read.entries[1].recorded_at_us = times
            answers = {v1.GetRangeRequest: v1.GetRangeResponse(first_seq=1, count=2), v1.ReadRequest: read}
            client = self.client(self.serve("GetRange Read", lambda request, _, answers=answers: iter([answers[type(request)]])))
            for newest_first, seqs in ((False, [1, 2]), (True, [2, 1])):
                found = client.read_by_time("j", since, until, newest_first=newest_first)
                if is_inside:
                    self.assertEqual([stored.seq for stored in found], seqs)
                else:
                    self.assertRaises(tercet.HistoryForked, next, found)

    def test_only_the_receipts_of_the_request_are_a_success(self) -> None:
        # The worked example of WIRE.md.
        entry = tercet.payment("ord-29401", "2026-03-02", "SENDER", "清算行", 245200, "CZK")
        entry.payload, entry.references.end_to_end_id, entry.references.uetr = b"rent", "E2E-7", "eb6305c9-1f7f-49de-aed0-16487c27b42d"
        content_hash = bytes.fromhex("8fe1964bcb9ca832a6729b98f5e488dc25fbeec55c3e10cce32014cd11ca4d8e")

        def receipt(**changed: Any) -> Any:
            return v1.Receipt(**{"journal": "j", "key": entry.key, "seq": 7, "content_hash": content_hash, **changed})

        brief, answers = v1.Receipt(seq=6), []
        foreign = [[], [receipt()] * 2, [receipt(key="other")], [receipt(journal="other")], [receipt(content_hash=bytes(32))], [brief]]
        foreign.append([receipt(refused=v1.Refusal(reason="LIMIT_EXCEEDED"))])

        def append(_: Any, context: Any) -> Iterator[Any]:
            yield v1.AppendResponse(receipts=answers.pop(0)) if answers else refuse(context, "LIMIT_EXCEEDED")

        client = self.client(self.serve("Append", append))
        for receipts in foreign:
            answers[:] = [receipts, [receipt(seq=9)]]
            self.assertEqual(client.append("j", entry), [receipt(seq=9)])
        # The request whose answer went astray may be booked, so a later refusal settles nothing.
        answers[:] = [[receipt(key="other")]]
        self.assertRaises(tercet.OutcomeUnknown, client.append, "j", entry)
        answers[:] = [[brief, brief], [brief, receipt()]]
        request = v1.AppendRequest(journal="j", entries=[PAYMENT, entry], brief_receipts=True)
        self.assertEqual(list(client.append_request(request).receipts), [brief, receipt()])

    def test_a_read_takes_no_answer_to_another_question(self) -> None:
        answers = [v1.StoredEntry(entry=v1.Entry(key=key)) for key in ("other", "k")]
        client = self.client(self.serve("GetEntry", lambda *_: iter([answers.pop(0)])))
        self.assertEqual(client.get_entry(v1.GetEntryRequest(journal="j", key="k")).entry.key, "k")
        streams = [v1.ReadResponse(entries=[v1.StoredEntry(seq=2, chain_hash=b"x" * 32)], head_seq=2), entries(2, head=2)]
        reader = self.client(self.serve("Read", lambda *_: iter([streams.pop(0)]))).read("j", tercet.Cursor(1, chain_hash(1)))
        self.assertEqual([cursor for _, cursor in reader], [(2, chain_hash(2))])

    def test_listings_and_look_ups_take_no_rows_that_were_not_asked_for(self) -> None:
        uetr = "eb6305c9-1f7f-49de-aed0-16487c27b42d"
        for call, request, answer, other, own in (
            ("list_holds", v1.ListHoldsRequest(account="A"), lambda of: v1.ListHoldsResponse(holds=[{"postings": [{"account": of}]}]), "B", "A"),
            ("list_journals", v1.ListJournalsRequest(group=0), lambda of: v1.ListJournalsResponse(journals=[{"group": of}]), 1, 0),
            ("get_statement", v1.GetStatementRequest(currency="CNY"), lambda of: v1.GetStatementResponse(closing=[{"currency": of}]), "EUR", "CNY"),
            ("find_entries", v1.FindEntriesRequest(references=[uetr.upper()]),
                lambda of: v1.FindEntriesResponse(entries=[{"entry": {"references": {"uetr": of}}}]), "other", uetr),
        ):
            answers = [answer(other), answer(own)]
            client = self.client(self.serve(call.title().replace("_", ""), lambda *_, answers=answers: iter([answers.pop(0)])))
            self.assertEqual(getattr(client, call)(request), answer(own))

    def test_silence_amid_a_read_counts_against_its_deadline(self) -> None:
        def read(request: Any, context: Any) -> Iterator[Any]:
            yield entries(*range(request.from_seq, 2), head=2)
            until_cancelled(context)

        reader = self.client(self.serve("Read", read), deadline=2).read("j")
        next(reader)
        began = time.monotonic()
        self.assertRaises(tercet.Unreachable, next, reader)
        self.assertLess(time.monotonic() - began, 3.5)

    def test_a_read_outlives_a_want_of_threads(self) -> None:
        # The threads of the main thread's calls, of the stream, and of gRPC's channel.
        for starts_before in (0, 1, 2):
            client, starts = self.client(self.serve("Read", lambda *_: iter([entries(1, head=1)]))), []

            def start(thread: Any, starts: Any = starts, fails: int = starts_before + 1, real: Any = threading.Thread.start) -> None:
                if threading.current_thread().name in ("MainThread", "tercet-calls"):
                    starts.append(thread)
                    if len(starts) == fails:
                        raise RuntimeError("can't start new thread")
                real(thread)

            with mock.patch.object(threading.Thread, "start", start):
                self.assertEqual([cursor.seq for _, cursor in client.read("j")], [1])

    def test_a_gap_is_never_passed_on(self) -> None:
        reader = self.client(self.serve("Read", lambda *_: iter([entries(1, 3, head=3)]))).read("j")
        self.assertRaisesRegex(tercet.OutcomeUnknown, "seq 3 where 2", next, reader)

    def test_a_silent_read_ends_by_the_deadline(self) -> None:
        def read(_: Any, context: Any) -> Iterator[Any]:
            context.send_initial_metadata([])
            until_cancelled(context)
            yield entries()

        self.assertRaises(tercet.Unreachable, next, self.client(self.serve("Read", read), deadline=0.3).read("j"))

    def test_an_idle_tail_outlives_the_deadline_and_ends_when_it_is_closed(self) -> None:
        opened = threading.Semaphore(0)

        def tail(_: Any, context: Any) -> Iterator[Any]:
            context.send_initial_metadata([])
            opened.release()
            until_cancelled(context)
            yield entries()

        reader = self.client(self.serve("Tail", tail), deadline=1.5).tail("j", tercet.Cursor())
        with ThreadPoolExecutor(1) as thread:
            reading = thread.submit(lambda: list(reader))
            is_reopened = opened.acquire(timeout=30) and opened.acquire(timeout=30)
            reader.close()
            self.assertEqual((is_reopened, reading.result()), (True, []))

    def test_closing_ends_a_reader_while_no_node_answers(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as node, ThreadPoolExecutor(1) as thread:
            client = tercet.Client(f"127.0.0.1:{node.getsockname()[1]}", deadline=600)
            with client, client.tail("j", tercet.Cursor()) as reader:
                reading = thread.submit(list, reader)
                node.settimeout(30)
                node.accept()[0].close()
                reader.close()
                self.assertEqual(reading.result(30), [])

    def test_many_tails_leave_room_for_calls(self) -> None:
        def answer(request: Any, context: Any) -> Iterator[Any]:
            if isinstance(request, v1.AppendRequest):
                yield v1.AppendResponse(receipts=[v1.Receipt(journal="j", key="k", seq=2)])
            else:
                yield entries(1)
                until_cancelled(context)

        client = self.client(self.serve("Append Tail", answer, calls=60))
        tails = [client.tail("j", tercet.Cursor()) for _ in range(60)]
        self.assertEqual({next(tail)[1].seq for tail in tails}, {1})
        self.assertEqual(client.append("j", PAYMENT)[0].seq, 2)

    def test_a_reader_passes_full_nodes_whichever_leads(self) -> None:
        def full(_: Any, context: Any) -> Iterator[Any]:
            refuse(context, "OVERLOADED")
            yield

        client = self.client(self.serve("Tail", full), self.serve("Tail", full), self.serve("Tail", lambda *_: iter([entries(1)])), deadline=10)
        # So it is while the answers of busy readers keep naming the first node as leader.
        with mock.patch("tercet._router.Router.choose", lambda router, _: router._nodes[0]):
            self.assertEqual(next(client.tail("j", tercet.Cursor()))[1].seq, 1)

    def test_a_safe_tail_keeps_its_class_and_takes_no_message_of_another(self) -> None:
        asked = []

        def answer(request: Any, _: Any) -> Iterator[Any]:
            asked.append((request.from_seq, request.durability_class))
            yield entries(head=1, geo=True)
            if request.from_seq <= 3:
                yield entries(request.from_seq, geo=len(asked) != 3)

        reader = self.client(self.serve("Read Tail", answer)).tail("j", geo=True)
        self.assertEqual([next(reader)[0].seq for _ in range(2)], [2, 3])
        self.assertEqual(asked, [(seq, v1.GEO) for seq in (2**64 - 1, 2, 3, 3)])

    def test_receipts_say_whether_limits_were_judged_on_the_net(self) -> None:
        echoes, asked = [True, False, True, False], []

        def append(request: Any, _: Any) -> Iterator[Any]:
            asked.append(request.net_limits)
            yield v1.AppendResponse(receipts=[v1.Receipt(journal="j", key="k")], net_limits=echoes.pop(0))

        client = self.client(self.serve("Append", append))
        self.assertEqual([client.append("j", PAYMENT, net_limits=net).net_limits for net in (True, True, False)], [True, False, False])
        # An echo that was not asked for belongs to another request.
        self.assertEqual(asked, [True, True, False, False])

    def test_the_warnings_of_an_append_are_logged(self) -> None:
        foreign = v1.AppendResponse(receipts=[v1.Receipt(journal="j", key="other")], warnings=["foreign"])
        answers = [foreign, v1.AppendResponse(receipts=[v1.Receipt(journal="j", key="k")], warnings=["first", "second"])]
        client = self.client(self.serve("Append", lambda *_: iter([answers.pop(0)])))
        with self.assertLogs("tercet", "WARNING") as logged:
            client.append("j", PAYMENT)
        self.assertEqual(logged.output, ["WARNING:tercet:journal j: first", "WARNING:tercet:journal j: second"])

    def test_conditions_go_with_refuse_all_conditional(self) -> None:
        asked = []

        def append(request: Any, _: Any) -> Iterator[Any]:
            asked.append(request)
            yield v1.AppendResponse(receipts=[v1.Receipt(journal="j", key="k")])

        client = self.client(self.serve("Append", append))
        conditions = [
            tercet.key_unused("other"),
            tercet.account_unchanged(v1.Balance(account="A", currency="CNY", debits="3", credits="5", balance="2")),
            tercet.balance_at_least("A", -7, "CNY"),
            tercet.settlement_at(2, "CNY", v1.Settlement.PREPARED),
        ]
        self.assertRaisesRegex(ValueError, "cannot record", client.append, "j", PAYMENT, conditions=conditions, record_refusals=True)
        client.append("j", PAYMENT, conditions=iter(conditions))
        client.append("j", PAYMENT, conditions=iter([]))
        client.append("j", PAYMENT, repeats_references_of=[4], record_refusals=True)
        client.append("j", PAYMENT, not_repeated=True)
        written = [
            {"key_unused": "other"},
            {"account_unchanged": {"account": "A", "currency": "CNY", "debits": "3", "credits": "5"}},
            {"balance_at_least": {"account": "A", "currency": "CNY", "amount": -7}},
            {"settlement_at": {"session": 2, "currency": "CNY", "stage": "PREPARED"}},
        ]
        fields = [{"conditions": written, "on_refusal": "REFUSE_ALL_CONDITIONAL"}, {}, {"repeats_references_of": [4], "on_refusal": "RECORD"}]
        fields.append({"not_repeated": True})
        self.assertEqual(asked, [v1.AppendRequest(journal="j", entries=[PAYMENT], **more) for more in fields])

    def test_a_failed_condition_settles_no_lost_attempt(self) -> None:
        reasons = ["CONDITION_FAILED", "OUTCOME_UNKNOWN", "CONDITION_FAILED"]
        client = self.client(self.serve("Append", lambda _, context: refuse(context, reasons.pop(0))))
        self.assertRaisesRegex(tercet.Refused, "CONDITION_FAILED", client.append, "j", PAYMENT, conditions=[tercet.key_unused("other")])
        with self.assertRaises(tercet.OutcomeUnknown) as raised:
            client.append("j", PAYMENT, conditions=[tercet.key_unused("other")])
        self.assertEqual((raised.exception.last_refusal.reason, reasons), (tercet.Reason.CONDITION_FAILED, []))

    def test_unsettled_sessions_go_on_behind_an_empty_page(self) -> None:
        def page(request: Any, _: Any) -> Iterator[Any]:
            numbers, token = {"": ([1, 2], "a"), "a": ([], "b"), "b": ([9], "")}[request.page_token]
            yield v1.ListSessionsResponse(sessions=[{"session": {"number": number}} for number in numbers], next_page_token=token)

        self.assertEqual([one.session.number for one in self.client(self.serve("ListSessions", page)).unsettled_sessions("j")], [1, 2, 9])

    def test_only_the_plan_that_was_asked_for_is_taken(self) -> None:
        own = {"session": {"number": 2}, "currency": "CNY", "prepare": {"journal": "j"}}
        others = [{"session": {"number": 3}}, {"currency": "EUR"}, {"prepare": {"journal": "other"}}, {"finalise": {"journal": "other"}}]
        answers = [v1.SettlementPlan(**{**own, **changed}) for changed in (*others, {}, {})]
        client = self.client(self.serve("PlanSettlement", lambda *_: iter([answers.pop(0)])))
        for currency in ("CNY", ""):
            self.assertEqual(client.plan_settlement(v1.PlanSettlementRequest(journal="j", session=2, currency=currency)), v1.SettlementPlan(**own))

    def test_a_fork_has_its_own_error(self) -> None:
        def tail(_: Any, context: Any) -> Iterator[Any]:
            refuse(context, "HISTORY_FORKED")
            yield

        self.assertRaises(tercet.HistoryForked, next, self.client(self.serve("Tail", tail)).tail("j", tercet.Cursor(1)))


class Input(unittest.TestCase):
    def test_amounts_are_exact(self) -> None:
        largest = "92233720368547758.07"
        with localcontext() as context:
            context.prec = 3
            for amount, digits, units in (("1250.00", 2, 125000), (Decimal("0.1000"), 2, 10), (7, 0, 7), ("-1", 3, -1000), (largest, 2, 2**63 - 1)):
                self.assertEqual(tercet.minor_units(amount, digits), units)  # type: ignore[arg-type, unused-ignore]
            self.assertEqual(str(tercet.decimal_amount(str(-(2**100)), 2)), "-12676506002282294014967032053.76")
        for text in ("1.005", "92233720368547758.08", "1e3", "1,000", "", " 1", "１", "NaN"):
            self.assertRaises(ValueError, tercet.minor_units, text, 2)
        for exact in (Decimal.from_float(0.1), Decimal("NaN"), Decimal("1E999999999"), Decimal("1E-999999999")):
            self.assertRaises(ValueError, tercet.minor_units, exact, 2)
        for wrong in (1.0, True, None):
            self.assertRaises(TypeError, tercet.minor_units, wrong, 2)
        for wrong_units in (1.0, True, Decimal(1), "1"):
            self.assertRaises(TypeError, tercet.payment, "k", "2026-01-05", "A", "B", wrong_units, "CNY")
            self.assertRaises(TypeError, tercet.balance_at_least, "A", wrong_units, "CNY")
        for beyond in (0, -1, 2**63):
            self.assertRaises(ValueError, tercet.payment, "k", "2026-01-05", "A", "B", beyond, "CNY")

    def test_endpoints_and_requests_are_checked(self) -> None:
        for endpoints in ((), "", "127.0.0.1", "127.0.0.1:0", "127.0.0.1:70000", "https://127.0.0.1:1", "unix:/x"):
            self.assertRaises(ValueError, tercet.Client, endpoints)
        with tercet.Client("127.0.0.1:1, [::1]:2,http://localhost:3") as client:
            self.assertRaises(TypeError, client.get_entry, v1.GetSessionRequest())

    def test_a_cursor_survives_as_text(self) -> None:
        for cursor in (tercet.Cursor(), tercet.Cursor(7, bytes(range(200, 232)))):
            self.assertEqual(tercet.Cursor.parse(str(cursor)), cursor)
        self.assertRaises(ValueError, tercet.Cursor.parse, "7:abc")

    def test_an_unusable_file_is_named(self) -> None:
        root = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, root)

        def issue(name: str, curve: str = "P-256", days: int = 1) -> Path:
            folder = root / name
            folder.mkdir()
            script = f"""openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:{curve} -nodes -keyout key.pem -subj /CN=x -out request.pem
                openssl x509 -req -in request.pem -signkey key.pem -days {days} -out cert.pem && cp cert.pem node-ca.pem"""
            subprocess.run(["sh", "-ec", script], cwd=folder, check=True, capture_output=True)
            return folder

        def fails(folder: Path, file: str, why: str) -> None:
            self.assertRaisesRegex(tercet.CertificateError, f"^{folder / file}: .*{why}", tercet.Client, "127.0.0.1:1", folder)

        good = issue("good")
        tercet.Client("127.0.0.1:1", good).close()
        fails(issue("expired", days=-1), "cert.pem", "expired")
        fails(issue("large", curve="P-521"), "cert.pem", "P-521")
        shutil.copy(good / "key.pem", issue("mixed"))
        fails(root / "mixed", "key.pem", "not the private key")
        for file in ("cert.pem", "key.pem", "node-ca.pem"):
            (issue(file) / file).write_text("nothing")
            fails(root / file, file, "")
            (root / file / file).unlink()
            fails(root / file, file, "No such file")
