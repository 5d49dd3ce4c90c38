"""gRPC endpoints in front of a node, at which calls are counted, or chosen ones fail."""

import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import grpc


class FailingRelay(grpc.GenericRpcHandler):
    """Passes unary calls on, except those of `method` whose request contains `containing`. Those fail, or with `hangs` get no answer."""

    def __init__(self, node, method, containing=b"", hangs=False, level=None):
        self.method, self.containing, self.hangs = method, containing, hangs
        self.topology = node.client.type("TopologyInfo")(level=level or node.levels().level).SerializeToString()
        self.stopped = threading.Event()
        self.channel = grpc.insecure_channel(node.endpoint)
        self.server = grpc.server(ThreadPoolExecutor(8), [self])
        self.endpoint = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"

    def __enter__(self):
        self.server.start()
        return self

    def __exit__(self, *_):
        self.stopped.set()
        self.server.stop(None).wait()
        self.channel.close()

    def service(self, call):
        def answer(request, context):
            if call.method.endswith("Topology"):
                return self.topology  # A client that learns the nodes' addresses would bypass the relay.
            if call.method.endswith(self.method) and self.containing in request:
                if self.hangs:
                    self.stopped.wait()
                context.abort(grpc.StatusCode.UNIMPLEMENTED, "the relay fails this call")
            try:
                return self.channel.unary_unary(call.method)(request)
            except grpc.RpcError as error:
                # A client that a refusal has led to the leader would bypass the relay from then on.
                context.set_trailing_metadata([pair for pair in error.trailing_metadata() if "leader" not in pair[0]])
                return context.abort(error.code(), error.details())

        return grpc.unary_unary_rpc_method_handler(answer)


class CountingRelay(FailingRelay):
    """Passes all calls on, and counts them by method. Those of `method` break after so many `answers`."""

    def __init__(self, node, method="", answers=0):
        super().__init__(node, method)
        self.calls, self.answers = Counter(), answers
        topology = node.client.admin("GetTopology")
        for one in topology.nodes:
            one.client = self.endpoint if one.id == node.id else ""
        self.topology = topology.SerializeToString()

    def service(self, call):
        method = call.method.rpartition("/")[2]

        def answer(requests, context):
            self.calls[method] += 1
            try:
                for number, message in enumerate([self.topology] if method == "GetTopology" else self.channel.stream_stream(call.method)(requests)):
                    if method == self.method and number == self.answers:
                        context.abort(grpc.StatusCode.UNIMPLEMENTED, "the relay breaks this call")
                    yield message
            except grpc.RpcError as error:
                context.set_trailing_metadata(error.trailing_metadata())
                context.abort(error.code(), error.details())

        return grpc.stream_stream_rpc_method_handler(answer)
