"""The check of a cluster's level, against scripted servers on loopback. Run with the wheel installed."""

from __future__ import annotations

import unittest
from concurrent.futures import ThreadPoolExecutor

import grpc
import tercet.internal.status_pb2 as wire
import tercet.v1 as v1
from test_client import PAYMENT, refuse

import tercet


def at_level(level, *speaks):
    return wire.TopologyInfo(level=level, nodes=[wire.NodeInfo(speaks=one) for one in speaks])


class Node(grpc.GenericRpcHandler):
    """Gives these answers to GetTopology, the last one for ever: a topology, the reason of a refusal, or a bare code."""

    def __init__(self, test, *answers):
        self.answers, self.calls = list(answers), []
        server = grpc.server(ThreadPoolExecutor(16), [self])
        self.endpoint = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        server.start()
        test.addCleanup(lambda: server.stop(0).wait())

    def service(self, call):
        method = call.method.rsplit("/", 1)[1]

        def answer(_, context):
            self.calls.append(method)
            if method != "GetTopology":
                return v1.AppendResponse(receipts=[v1.Receipt(journal="j", key="k")]).SerializeToString()
            given = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
            if isinstance(given, str):
                refuse(context, given)
            if isinstance(given, grpc.StatusCode):
                context.abort(given, "bare")
            return given.SerializeToString()

        return None if method in ("Check", "AppendMany") else grpc.unary_unary_rpc_method_handler(answer)


class Level(unittest.TestCase):
    def client(self, *nodes, deadline=60):
        client = tercet.Client([node.endpoint for node in nodes], deadline=deadline, attempt_timeout=30, connect_timeout=30)
        self.addCleanup(client.close)
        return client

    def test_an_old_cluster_gets_nothing_until_it_is_raised(self):
        for old in (at_level(0, 0), at_level(1, 1, 0), at_level(2, 2), at_level(4, 4), at_level(4, 5)):
            node = Node(self, old)
            client = self.client(node)
            for call in (lambda it: it.append("j", PAYMENT), lambda it: next(it.read("j", geo=True))):
                self.assertRaisesRegex(tercet.Refused, f"^LEVEL_REFUSED.*level 5 .* at level {old.level}", call, client)
            self.assertEqual(node.calls, ["GetTopology"] * 2)
            node.answers = [at_level(5, 5)]
            client.append("j", PAYMENT)

    def test_only_a_passed_check_is_remembered(self):
        ask, append = "GetTopology", "Append"
        for answers, calls in (
            ([at_level(5, 5)], [ask, append, append]),
            ([at_level(6, 6)], [ask, append, append]),
            ([grpc.StatusCode.UNIMPLEMENTED], [ask, append, append]),
            (["METHOD_UNKNOWN"], [ask, append, append]),
            ([at_level(0)], [ask, append, append]),
            (["PERMISSION_DENIED"], [ask, append, ask, append]),
            ([at_level(1, 0, 0), at_level(1, 5, 0), at_level(5, 5, 5)], [ask, ask, ask, append, append]),
            (["RATE_LIMITED", grpc.StatusCode.UNAVAILABLE, at_level(5, 5)], [ask, ask, ask, append, append]),
        ):
            node = Node(self, *answers)
            client = self.client(node)
            client.append("j", PAYMENT)
            client.append("j", PAYMENT)
            self.assertEqual(node.calls, calls, answers)

    def test_a_node_that_has_missed_the_raise_does_not_decide(self):
        self.client(Node(self, at_level(4, 5)), Node(self, grpc.StatusCode.UNAVAILABLE), Node(self, at_level(5, 5))).append("j", PAYMENT)

    def test_a_lost_check_leaves_no_outcome_unknown(self):
        node = Node(self, grpc.StatusCode.UNAVAILABLE)
        self.assertRaises(tercet.Unreachable, self.client(node, deadline=0.5).append, "j", PAYMENT)
        self.assertNotIn("Append", node.calls)
        self.assertRaises(tercet.Refused, self.client(Node(self, "OUTCOME_UNKNOWN", at_level(4, 4))).append, "j", PAYMENT)

    def test_concurrent_first_calls_share_one_check(self):
        node = Node(self, at_level(5, 5))
        client = self.client(node)
        with ThreadPoolExecutor(8) as threads:
            list(threads.map(lambda _: client.append("j", PAYMENT), range(8)))
        self.assertEqual(node.calls, ["GetTopology"] + ["Append"] * 8)
