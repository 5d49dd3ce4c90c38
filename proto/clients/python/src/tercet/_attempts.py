"""What a failed attempt means, and what the failed attempts of a call mean together. No clock and no network.

Invariants: a status counts as a refusal only if it has a reason that this version knows. Once an attempt of a write may have been carried
out, the call ends only with an answer, with a refusal that settles that attempt, or as unknown.
"""

from __future__ import annotations

import enum

from google.protobuf.message import DecodeError

import tercet.internal.status_pb2 as wire
from tercet._errors import ClientClosed, HistoryForked, OutcomeUnknown, Refused, TercetError, Unreachable
from tercet._reason import Reason, Rule

DOMAIN = "tercet.v1"
#: The codes with which another attempt may fare better. Without a reason, no code proves anything.
PASSING_CODES = {"CANCELLED", "UNKNOWN", "DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED", "ABORTED", "INTERNAL", "UNAVAILABLE"}


class Kind(enum.Enum):
    NOT_SENT = "The request has not left this process."
    LOST = "There is no answer, or it says nothing about the outcome."
    UNEXPECTED = "As LOST, and another attempt would get the same."
    REFUSED = "A node has refused this attempt."


class Failure(Exception):
    """Why an attempt has failed."""

    def __init__(self, kind: Kind, text: str, refusal: Refused | None = None, code: str = "") -> None:
        super().__init__(text)
        self.kind = kind
        self.refusal = refusal
        #: The gRPC code of a status without a known reason.
        self.code = code

    @property
    def is_final(self) -> bool:
        """Whether the node has judged the request itself, so that repeating it is useless."""
        return self.refusal is not None and self.refusal.reason.rule is not Rule.REPEAT


def classify(code: str, message: str, details: bytes) -> Failure:
    """The meaning of a gRPC status. `details` is its `grpc-status-details-bin`."""
    try:
        for detail in wire.Status.FromString(details).details:
            if detail.type_url.endswith("/google.rpc.ErrorInfo"):
                info = wire.ErrorInfo.FromString(detail.value)
                return classify_answer(code, message, info.reason if info.domain == DOMAIN else "", dict(info.metadata))
    except DecodeError:
        pass
    return classify_answer(code, message, "", {})


def classify_answer(code: str, message: str, name: str, metadata: dict[str, str]) -> Failure:
    """The same for a status in its parts. `name` is that of its reason."""
    reason = Reason.__members__.get(name)
    if reason is None:
        return Failure(Kind.LOST if code in PASSING_CODES else Kind.UNEXPECTED, f"{code}: {message}", code=code)
    field = metadata.pop("field", "")
    refusal = (HistoryForked if reason is Reason.HISTORY_FORKED else Refused)(reason, field, metadata, message)
    if refusal.reason.rule is Rule.UNKNOWN:
        return Failure(Kind.LOST, str(refusal))
    return Failure(Kind.REFUSED, str(refusal), refusal)


def settles_earlier_attempts(refusal: Refused) -> bool:
    """A duplicate reference does not: it may belong to a hold, which frees it if it is voided. Nor does an unfunded wallet."""
    depends_on_state = "duplicate_of" in refusal.metadata or refusal.metadata.get("cause") == "wallet-unfunded"
    return refusal.reason.rule is Rule.SETTLING and not depends_on_state


class Attempts:
    """The failed attempts of one call."""

    def __init__(self, writes: bool) -> None:
        self._writes = writes
        self._in_doubt = False
        self._last_refusal: Refused | None = None
        self._texts: dict[str, str] = {}

    def note(self, endpoint: str, failure: Failure) -> TercetError | None:
        """Returns the error if the call ends with this attempt."""
        self._texts[endpoint] = str(failure)
        if failure.refusal is not None:
            self._last_refusal = failure.refusal
            if settles_earlier_attempts(failure.refusal):
                return failure.refusal
            return self.give_up() if failure.is_final else None
        if failure.kind is Kind.UNEXPECTED:
            self._in_doubt = True
            return self.give_up()
        if failure.kind is Kind.LOST and self._writes:
            self._in_doubt = True
        return None

    def note_late(self, endpoint: str, failure: Failure) -> TercetError | None:
        """As `note`, after the call's deadline. A connection that the deadline has cut short does not hide why an earlier attempt failed."""
        return None if failure.kind is Kind.NOT_SENT and endpoint in self._texts else self.note(endpoint, failure)

    def give_up(self) -> TercetError:
        """The error of a call that makes no further attempt."""
        story = "; ".join(f"{endpoint}: {text}" for endpoint, text in self._texts.items())
        if self._in_doubt:
            return OutcomeUnknown(f"the outcome is unknown: {story}", self._last_refusal)
        return self._last_refusal or Unreachable(f"no node has answered: {story}")

    def on_close(self) -> Exception:
        """The error of a call whose client is closed."""
        return self.give_up() if self._in_doubt else ClientClosed("the client is closed")
