"""Finds out why TLS fails. gRPC says "Socket closed" for most causes, so the handshake is made once more, with nothing behind it."""

from __future__ import annotations

import socket
import ssl
import time
from pathlib import Path

from tercet._certificates import CERT, KEY, NODE_CA

NO_CERTIFICATE = "the node speaks TLS, and this client has no certificate: give it `certs`"
CLOSED = "the node has closed the connection at once: it may be at its limit of connections"
#: What the node's alert means, by the end of OpenSSL's name for it.
ALERTS = {
    "ALERT_CERTIFICATE_EXPIRED": "it has expired, or is not valid yet by the node's clock",
    "ALERT_UNKNOWN_CA": "it is not from this cluster's authority",
    "ALERT_DECRYPT_ERROR": "it is not signed by this cluster's authority",
    "ALERT_CERTIFICATE_REVOKED": "it is revoked",
}


class _Closed(Exception):
    """A node at its limit closes a connection unread. One that objects to anything about TLS says so first."""


def _shake(endpoint: str, context: ssl.SSLContext, seconds: float) -> None:
    end = time.monotonic() + seconds
    host, _, port = endpoint.rpartition(":")
    host = host.strip("[]")
    context.set_alpn_protocols(["h2"])
    with socket.create_connection((host, int(port)), seconds) as plain:
        plain.settimeout(max(end - time.monotonic(), 0.001))
        try:
            secured = context.wrap_socket(plain, server_hostname=host)
        except (ssl.SSLEOFError, ssl.SSLZeroReturnError, ConnectionResetError, BrokenPipeError):
            raise _Closed from None
        with secured:
            if context.verify_mode == ssl.CERT_NONE:
                return
            # In TLS 1.3, the verdict on the client's certificate comes after the handshake.
            secured.settimeout(max(end - time.monotonic(), 0.001))
            secured.recv(1)


def cause(endpoint: str, directory: Path | None, seconds: float) -> str:
    """Why no connection can be made with the certificates in `directory`, or without any. Empty: TLS is not found at fault."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        if directory is None:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        else:
            context.load_verify_locations(directory / NODE_CA)
            context.load_cert_chain(directory / CERT, directory / KEY, password="")
        _shake(endpoint, context, seconds)
        return NO_CERTIFICATE if directory is None else ""
    except _Closed:
        return CLOSED
    except ssl.SSLCertVerificationError as error:
        return f"the node's certificate is not accepted: {error.verify_message} (trusted: {directory}/{NODE_CA})"
    except ssl.SSLError as error:
        return _meaning(getattr(error, "reason", None) or "", directory)
    except (OSError, UnicodeError):
        return ""


def _meaning(reason: str, directory: Path | None) -> str:
    if directory is None:
        return NO_CERTIFICATE if "ALERT" in reason else ""
    if "ALERT" in reason:
        why = next((text for alert, text in ALERTS.items() if reason.endswith(alert)), reason)
        return f"the node refuses the certificate {directory / CERT}: {why}"
    if reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG"):
        return "the node does not speak TLS, and this client has `certs`"
    return ""
