"""The calls of the service tercet.v1.Ledger."""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, TypeVar

import tercet.v1 as v1
from tercet._caller import Caller, Limits, Request
from tercet._combiner import Combiner
from tercet._errors import OutcomeUnknown
from tercet._outcome import settle
from tercet._ranges import microseconds, read_range
from tercet._reader import Cursor, Reader, safe_head
from tercet._router import Router, Target, log

Asked = TypeVar("Asked")
Answer = TypeVar("Answer")

START = Cursor()


class Receipts(list[v1.Receipt]):
    """A receipt for each entry of an append, in their order."""

    #: Whether limits were judged on the net of the entries.
    net_limits = False


def _require(method: str, request: object, wanted: type) -> None:
    """Another message would be decoded as the wanted one, with whatever its fields mean there."""
    if not isinstance(request, wanted):
        raise TypeError(f"{method} takes a tercet.v1.{wanted.__name__}, not a {type(request).__name__}")


class Client:
    """A handle to a cluster. Threads may share it, and their small appends then travel together.

    A call returns its answer, or raises Refused, Unreachable or OutcomeUnknown, within `deadline` seconds. A cluster below level 5
    is refused as LEVEL_REFUSED, before any request is sent to it.
    """

    def __init__(
        self,
        endpoints: Sequence[str] | str,
        certs: str | os.PathLike[str] | None = None,
        *,
        deadline: float = 30.0,
        attempt_timeout: float = 6.0,
        connect_timeout: float = 1.0,
    ) -> None:
        """Opens no connection yet. Until its first call, the process may fork: each child then makes its own.

        `endpoints` are the nodes as `host:port`, in a list or separated by commas. `certs` is a directory with cert.pem, key.pem and
        node-ca.pem, which may be renewed while the client runs; without it there is no TLS.
        """
        limits = Limits(deadline, attempt_timeout, connect_timeout)
        if not all(0 < limit < math.inf for limit in limits):
            raise ValueError("a time limit is a positive number of seconds")
        nodes = endpoints.split(",") if isinstance(endpoints, str) else endpoints
        self._target, self._limits = Target.checked(nodes, None if certs is None else Path(certs).absolute()), limits
        #: Made at the first call, because a server may fork, or let gevent replace the locks, after it has loaded the application.
        self._started: dict[str, Combiner] = {}
        self._closed = False

    @property
    def _combiner(self) -> Combiner:
        if not self._started:
            made = Combiner(Caller(Router(self._target), self._limits))
            # Another thread may have been faster, or have closed the client meanwhile.
            if self._started.setdefault("combiner", made) is not made or self._closed:
                made.caller.router.close()
        return self._started["combiner"]

    @property
    def _caller(self) -> Caller:
        return self._combiner.caller

    def close(self) -> None:
        """Closes the connections. A write that is under way ends as unknown, and any other call raises ClientClosed.

        Any thread or signal handler may call it.
        """
        self._closed = True
        if self._started:
            self._caller.router.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def _call(self, method: str, request: Any, answer: type[Answer], *, writes: bool = False, streams: bool = False) -> Answer:
        _require(method, request, getattr(v1, f"{method}Request"))
        journal = getattr(request, "journal", "") or getattr(request, "name", "")
        message: Any = answer
        encoded = Request(method, journal, request.SerializeToString(), message.FromString, request)
        response: Answer = self._caller.collect(encoded) if streams else self._caller.unary(encoded, writes)
        return response

    def append(
        self,
        journal: str,
        *entries: v1.Entry,
        record_refusals: bool = False,
        geo: bool = False,
        net_limits: bool = False,
        conditions: Iterable[v1.Condition] = (),
        repeats_references_of: Iterable[int] = (),
        not_repeated: bool = False,
    ) -> Receipts:
        """Appends all entries or none, and returns a receipt for each. Sending them again is safe.

        With `record_refusals`, an entry that the journal's rules refuse is recorded, and its receipt has `refused`. `geo` waits for the
        remote site, too. `net_limits` asks that limits be judged on the net of these payments for each account and currency.

        The entries are booked only if all `conditions` hold. Otherwise the call is refused as CONDITION_FAILED, and uses up no key, so
        conditions do not go with `record_refusals`. `repeats_references_of` has the seqs of earlier entries whose references these
        may use again. `not_repeated` confirms that none of these repeats an entry that it only resembles (the cause `may-repeat`); it
        needs level 6.
        """
        request = v1.AppendRequest(
            journal=journal, entries=entries, net_limits=net_limits, conditions=conditions, repeats_references_of=repeats_references_of
        )
        request.not_repeated = not_repeated
        if request.conditions:
            if record_refusals:
                raise ValueError("an append with conditions is booked as a whole or not at all, so it cannot record refusals")
            request.on_refusal = v1.AppendRequest.REFUSE_ALL_CONDITIONAL
        elif record_refusals:
            request.on_refusal = v1.AppendRequest.RECORD
        if geo:
            request.durability_class = v1.GEO
        answer = self.append_request(request)
        receipts = Receipts(answer.receipts[:])
        receipts.net_limits = answer.net_limits
        return receipts

    def settle_outcome(self, request: v1.AppendRequest, own_key: str | None = None) -> v1.AppendResponse | None:
        """Gets a final answer for a request whose outcome is unknown: its receipts, or None if it has booked nothing and never will.

        Pass the request exactly as it was sent, as `OutcomeUnknown.request` has it. An all-or-nothing request that is not booked yet is
        given up: a NOTE takes `own_key`, which must be one of its keys that no other request uses. Leave it out if the request has only one
        key. A request that records refusals needs no key: it is carried out, and each receipt is final for its entry.

        It makes up to three calls. If one fails, it raises OutcomeUnknown, and can be repeated.
        """
        _require("settle_outcome", request, v1.AppendRequest)
        return settle(self.append_request, request, own_key)

    def read(self, journal: str, after: Cursor = START, *, to_seq: int = 0, local: bool = False, geo: bool = False) -> Reader:
        """The entries behind `after`, up to `to_seq` or the present head. A `local` read works without a leader, and may lag.

        With `geo`, it shows only what every site holds, as `tail` does.
        """
        request = v1.ReadRequest(journal=journal, to_seq=to_seq, consistency=v1.LOCAL if local else v1.LINEARIZABLE)
        return Reader(self._caller, journal, after, request, geo)

    def read_by_time(
        self, journal: str, since: datetime | None = None, until: datetime | None = None, *, newest_first: bool = False
    ) -> Iterator[v1.StoredEntry]:
        """The entries that were recorded at `since` or later, and before `until`. You may stop iterating at any time."""
        span = v1.GetRangeRequest(journal=journal, since_us=microseconds(since), until_us=microseconds(until))
        found = self.get_range(span)
        seqs = range(found.first_seq, found.first_seq + found.count)
        return read_range(lambda after, to_seq: self.read(journal, after, to_seq=to_seq), span, seqs, newest_first)

    def get_range(self, request: v1.GetRangeRequest) -> v1.GetRangeResponse:
        """The seqs of the entries that were recorded in a span of time."""
        return self._call("GetRange", request, v1.GetRangeResponse)

    def tail(self, journal: str, after: Cursor | None = None, *, geo: bool = False) -> Reader:
        """The entries behind `after`, or behind the present head, and all later ones until the reader is closed.

        With `geo`, an entry comes only when every site holds it, so that a takeover by an intact site keeps it, and the head is the
        `safe_head`. The reader waits while a site is away.
        """
        if after is None and geo:
            after = Cursor(self.safe_head(journal))
        elif after is None:
            head = self.get_journal(v1.GetJournalRequest(name=journal)).head
            after = Cursor(head.seq, head.chain_hash)
        return Reader(self._caller, journal, after, None, geo)

    def safe_head(self, journal: str) -> int:
        """The newest seq that the asked node knows to be in every site, or 0. Another node may know less."""
        return self._caller.run(journal, False, lambda node, left: safe_head(self._caller, node, journal, left))

    def create_journal(self, request: v1.CreateJournalRequest) -> v1.Journal:
        """Makes a journal, or returns the one that exists with these settings."""
        return self._call("CreateJournal", request, v1.Journal, writes=True)

    def get_journal(self, request: v1.GetJournalRequest) -> v1.Journal:
        """A journal and its head."""
        return self._call("GetJournal", request, v1.Journal)

    def list_journals(self, request: v1.ListJournalsRequest) -> v1.ListJournalsResponse:
        """One page of journals."""
        return self._call("ListJournals", request, v1.ListJournalsResponse)

    def append_request(self, request: v1.AppendRequest) -> v1.AppendResponse:
        """As `append`, for a request that is made already. One with conditions needs `on_refusal=REFUSE_ALL_CONDITIONAL`."""
        _require("Append", request, v1.AppendRequest)
        encoded = request.SerializeToString()
        try:
            answer: v1.AppendResponse = self._combiner.append(Request("Append", request.journal, encoded, v1.AppendResponse.FromString, request))
        except OutcomeUnknown as unknown:
            unknown.request = v1.AppendRequest.FromString(encoded)
            raise
        for warning in answer.warnings[:]:
            log.warning("journal %s: %s", request.journal, warning)
        return answer

    def get_entry(self, request: v1.GetEntryRequest) -> v1.StoredEntry:
        """An entry by seq or key. ENTRY_NOT_FOUND does not settle an unknown outcome."""
        return self._call("GetEntry", request, v1.StoredEntry)

    def get_balances(self, request: v1.GetBalancesRequest) -> v1.GetBalancesResponse:
        """One page of balances."""
        return self._call("GetBalances", request, v1.GetBalancesResponse)

    def get_account(self, request: v1.GetAccountRequest) -> v1.Account:
        """A declared account, with its limits and balances."""
        return self._call("GetAccount", request, v1.Account)

    def list_accounts(self, request: v1.ListAccountsRequest) -> v1.ListAccountsResponse:
        """One page of declared accounts."""
        return self._call("ListAccounts", request, v1.ListAccountsResponse)

    def list_holds(self, request: v1.ListHoldsRequest) -> v1.ListHoldsResponse:
        """One page of open holds."""
        return self._call("ListHolds", request, v1.ListHoldsResponse)

    def get_session(self, request: v1.GetSessionRequest) -> v1.Session:
        """A session, and how far it is settled."""
        return self._call("GetSession", request, v1.Session)

    def get_positions(self, request: v1.GetPositionsRequest) -> v1.GetPositionsResponse:
        """One page of a session's net positions."""
        return self._call("GetPositions", request, v1.GetPositionsResponse)

    def list_sessions(self, request: v1.ListSessionsRequest) -> v1.ListSessionsResponse:
        """One page of the closed sessions that are not settled. It may be empty although more follow."""
        return self._call("ListSessions", request, v1.ListSessionsResponse)

    def unsettled_sessions(self, journal: str) -> list[v1.UnsettledSession]:
        """All closed sessions that are not settled, oldest first. Each page is a call with its own deadline."""
        return [session for page in pages(self.list_sessions, v1.ListSessionsRequest(journal=journal)) for session in page.sessions]

    def plan_settlement(self, request: v1.PlanSettlementRequest) -> v1.SettlementPlan:
        """The nets, the entries and the risks of a session's settlement in one currency. It changes nothing.

        Give the plan's `prepare` and `finalise` to `append_request` as they are.
        """
        return self._call("PlanSettlement", request, v1.SettlementPlan)

    def get_day(self, request: v1.GetDayRequest) -> v1.GetDayResponse:
        """A frozen business date, with its hash."""
        return self._call("GetDay", request, v1.GetDayResponse)

    def stream_balances(self, request: v1.StreamBalancesRequest) -> v1.GetBalancesResponse:
        """All balances, as of one seq."""
        return self._call("StreamBalances", request, v1.GetBalancesResponse, streams=True)

    def get_statement(self, request: v1.GetStatementRequest) -> v1.GetStatementResponse:
        """An account's whole statement, or with `page_size` one page of it: see `pages`."""
        return self._call("GetStatement", request, v1.GetStatementResponse, streams=True)

    def find_entries(self, request: v1.FindEntriesRequest) -> v1.FindEntriesResponse:
        """All entries with one of some references. With `follow_holds`, each hold comes with its fate, its POSTs and its VOID."""
        return self._call("FindEntries", request, v1.FindEntriesResponse, streams=True)


def pages(call: Callable[[Asked], Answer], request: Asked) -> Iterator[Answer]:
    """Every page of a listing, as in `pages(client.list_accounts, request)`. The journal may grow between them: see `as_of_seq`."""
    asked: Any = type(request)()
    asked.CopyFrom(request)
    while True:
        page: Any = call(asked)
        yield page
        if not page.next_page_token:
            return
        asked.page_token = page.next_page_token
