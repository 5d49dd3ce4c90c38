"""The ways in which a call fails. Each can be pickled, so it keeps its meaning across processes."""

from __future__ import annotations

import tercet.v1 as v1
from tercet._reason import Reason


class TercetError(Exception):
    """A call has ended without its answer."""


class Refused(TercetError):
    """The cluster has refused the request. This call has had no effect, and will have none."""

    def __init__(self, reason: Reason, field: str, metadata: dict[str, str], message: str) -> None:
        super().__init__(reason, field, metadata, message)
        self.reason = reason
        #: The path of the field at fault, such as `entries[3].postings[0].amount`, or "".
        self.field = field
        #: More facts, such as `short_by`.
        self.metadata = metadata
        #: For people; it may change.
        self.message = message

    def __str__(self) -> str:
        return f"{self.reason}: {self.message}"


class HistoryForked(Refused):
    """A takeover has gone on without the entry of the reader's cursor."""


class Unreachable(TercetError):
    """No node has taken the request, or none has answered a read. This call has had no effect."""


class OutcomeUnknown(TercetError):
    """The request may have been carried out, or may still be. Send it again unchanged, or give it to `Client.settle_outcome`."""

    def __init__(self, message: str, last_refusal: Refused | None = None) -> None:
        super().__init__(message, last_refusal)
        self.message = message
        #: The refusal of a later attempt, which says nothing about the lost one.
        self.last_refusal = last_refusal
        #: Of an append: the request as it was sent.
        self.request: v1.AppendRequest | None = None

    def __str__(self) -> str:
        return self.message


class ClientClosed(ValueError):
    """The client is closed, or a fork has made it unusable. This call has had no effect. It is no TercetError: repeating cannot help."""


class CertificateError(ValueError):
    """A file with a certificate or a key cannot be used. The message begins with its path."""
