"""The client of Tercet, a replicated ledger store. The messages of its calls are in `tercet.v1`."""

from tercet._amounts import NO_CEILING, NO_FLOOR, decimal_amount, digits_of, minor_units
from tercet._client import Client, Receipts, pages
from tercet._conditions import account_unchanged, balance_at_least, key_unused, settlement_at
from tercet._entries import close_session, cutoff, declare_position, hold, payment, post_hold, refund, reversal, void_hold
from tercet._errors import CertificateError, ClientClosed, HistoryForked, OutcomeUnknown, Refused, TercetError, Unreachable
from tercet._reader import Cursor, Reader
from tercet._reason import Reason
from tercet._wallets import Wallets, open_wallet

__all__ = [
    "NO_CEILING",
    "NO_FLOOR",
    "CertificateError",
    "Client",
    "ClientClosed",
    "Cursor",
    "HistoryForked",
    "OutcomeUnknown",
    "Reader",
    "Reason",
    "Receipts",
    "Refused",
    "TercetError",
    "Unreachable",
    "Wallets",
    "account_unchanged",
    "balance_at_least",
    "close_session",
    "cutoff",
    "decimal_amount",
    "declare_position",
    "digits_of",
    "hold",
    "key_unused",
    "minor_units",
    "open_wallet",
    "pages",
    "payment",
    "post_hold",
    "refund",
    "reversal",
    "settlement_at",
    "void_hold",
]
