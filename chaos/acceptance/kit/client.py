"""A gRPC client that knows Tercet only by server reflection."""

import contextlib
import threading

import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.json_format import ParseDict
from google.protobuf.message_factory import GetMessageClass
from google.rpc import error_details_pb2
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase
from grpc_status import rpc_status

from kit.entries import ACCOUNTS, declaration, is_setup
from kit.protocol import CITY_CLASS, CUSTOMER, DAY, DECLARED, INTERNAL, LABELS, SESSIONS
from kit.waiting import wait_for


class Refused(Exception):
    """A call that ended with a status; `reason` and `metadata` are those of google.rpc.ErrorInfo, empty if there is none."""

    def __init__(self, error):
        self.code, self.details = error.code(), error.details()
        self.reason, self.metadata = "", {}
        with contextlib.suppress(Exception):
            for detail in rpc_status.from_call(error).details:
                info = error_details_pb2.ErrorInfo()
                if detail.Is(info.DESCRIPTOR) and detail.Unpack(info):
                    self.reason, self.metadata = info.reason, dict(info.metadata)
        super().__init__(f"{self.code.name} {self.reason}: {self.details}")


class Client:
    """A client of one node, by server reflection."""

    # The services of all nodes are the same: each name is asked for once. The pool is filled under a lock, for it takes no second file of a
    # name, which two threads that ask at once would bring.
    _pool, _lock = None, threading.RLock()
    _types, _methods = {}, {}
    # Those of the cluster, if it speaks TLS.
    credentials = None

    def __init__(self, port, options=(), credentials=None):
        address, credentials = f"127.0.0.1:{port}", credentials or Client.credentials
        if credentials:
            self.channel = grpc.secure_channel(address, credentials, options=list(options))
        else:
            self.channel = grpc.insecure_channel(address, options=list(options))

    def close(self):
        self.channel.close()

    @property
    def pool(self):
        with Client._lock:
            if Client._pool is None:
                Client._pool = DescriptorPool(ProtoReflectionDescriptorDatabase(self.channel))
            return Client._pool

    def _known(self, names, name, look_up):
        if name not in names:
            with Client._lock:
                names[name] = look_up(self.pool)
        return names[name]

    def type(self, name):
        """The class of a message of tercet.v1."""
        look_up = lambda pool: GetMessageClass(pool.FindMessageTypeByName(f"tercet.v1.{name}"))
        return self._known(Client._types, name, look_up)

    def stub(self, service, method):
        """A callable of gRPC; requests may be messages, or bytes that go out as they are."""

        def look_up(pool):
            found = pool.FindServiceByName(f"tercet.v1.{service}").methods_by_name[method]
            return found.client_streaming, found.server_streaming, GetMessageClass(found.output_type)

        streams_in, streams_out, answer = self._known(Client._methods, (service, method), look_up)
        kinds = {
            (False, False): self.channel.unary_unary,
            (False, True): self.channel.unary_stream,
            (True, False): self.channel.stream_unary,
            (True, True): self.channel.stream_stream,
        }
        return kinds[streams_in, streams_out](
            f"/tercet.v1.{service}/{method}",
            request_serializer=lambda m: m if isinstance(m, bytes) else m.SerializeToString(),
            response_deserializer=answer.FromString,
        )

    def call(self, method, request, timeout=20.0, service="Ledger"):
        """The answer of a unary call, or the list of all answers; raises `Refused`."""
        try:
            answer = self.stub(service, method)(request, timeout=timeout)
            return answer if hasattr(answer, "DESCRIPTOR") else list(answer)
        except grpc.RpcError as error:
            raise Refused(error) from None

    def ask(self, method, /, timeout=20.0, service="Ledger", **fields):
        """A `call` whose request is the method's own message with these fields."""
        return self.call(method, self.type(f"{method}Request")(**fields), timeout, service)

    def admin(self, method, /, **fields):
        return self.ask(method, service="Admin", **fields)

    def status(self, timeout=5.0):
        return self.call("GetStatus", self.type("GetStatusRequest")(), timeout, service="Admin")

    def create_journal(self, name, durability_class=0, currency="CNY", timeout=20.0, accounts=()):
        """Makes a journal without sessions, of class CITY unless told otherwise, and declares ACCOUNTS and `accounts`. It may be repeated.

        An earlier release makes a journal with free accounts, in which nothing is declared. Below level 6, this one makes only journals with
        sessions, and has no wallets.
        """
        request = self.type("CreateJournalRequest")(name=name, business_date=DAY, default_class=durability_class or CITY_CLASS)
        request.currencies.add(code=currency, digits=2)
        if not hasattr(request, "days"):
            return self.call("CreateJournal", request, timeout)
        request.days = LABELS
        try:
            made = self.call("CreateJournal", request, timeout)
        except Refused as refusal:
            if refusal.reason != "LEVEL_REFUSED":
                raise
            request.days = SESSIONS
            made = self.call("CreateJournal", request, timeout)
        if made.accounts == DECLARED:
            self.declare(name, [*ACCOUNTS, *accounts], [currency], timeout, role=CUSTOMER if made.days == LABELS else INTERNAL)
        return made

    def declare(self, journal, names, currencies=("CNY",), timeout=20.0, **how):
        """Declares wallets without a floor, one seq each. It may be repeated. `how` is for `declaration`."""
        entries = [declaration(name, currencies, **how) for name in dict.fromkeys(names)]
        request = ParseDict({"journal": journal, "entries": entries}, self.type("AppendRequest")())
        return list(self.call("Append", request, timeout).receipts)

    def entries(self, journal, keys, amount=100, payload=b"", durability_class=0, currency="CNY"):
        """An append request with one payment a key."""
        request = self.type("AppendRequest")(journal=journal, durability_class=durability_class)
        for key in keys:
            entry = request.entries.add(key=key, kind=1, business_date="2026-01-05", payload=payload)
            entry.postings.add(account=ACCOUNTS[0], side=1, amount=amount, currency=currency)
            entry.postings.add(account=ACCOUNTS[1], side=2, amount=amount, currency=currency)
        return request

    def append(self, journal, keys, timeout=20.0, **how):
        return list(self.call("Append", self.entries(journal, keys, **how), timeout).receipts)

    def read(self, journal, timeout=60.0, **how):
        """All entries of a journal."""
        answers = self.call("Read", self.type("ReadRequest")(journal=journal, **how), timeout)
        return [entry for answer in answers for entry in answer.entries]

    def read_appended(self, journal, timeout=60.0, **how):
        """The entries of a journal without its rules and the kit's declarations."""
        return [stored for stored in self.read(journal, timeout, **how) if not is_setup(stored.entry.key)]


def eventually(call):
    """Repeats a call while there is no leader, or its outcome is unknown."""

    def tried():
        try:
            return call()
        except Refused as refusal:
            assert refusal.code.name in ("UNAVAILABLE", "UNKNOWN", "DEADLINE_EXCEEDED", "CANCELLED"), refusal
        except grpc.RpcError as error:
            # Reflection fails like this until the node listens.
            assert error.code().name == "UNAVAILABLE", error
        return None

    return wait_for("an answer", tried)


def ask_health(client, method, timeout=None, **fields):
    """Calls grpc.health.v1."""
    found = client.pool.FindServiceByName("grpc.health.v1.Health").methods_by_name[method]
    request, answer = GetMessageClass(found.input_type), GetMessageClass(found.output_type)
    kind = client.channel.unary_stream if found.server_streaming else client.channel.unary_unary
    return kind(f"/grpc.health.v1.Health/{method}", request.SerializeToString, answer.FromString)(request(**fields), timeout=timeout)
