"""A directory of certificates, as `tercet certs client` writes it.

Invariant: files are used only if they fit together and are valid now, so a renewal that is half copied changes nothing.
"""

from __future__ import annotations

import ssl
from datetime import datetime, timezone
from pathlib import Path
from typing import NamedTuple

from tercet._errors import CertificateError

CERT, KEY, NODE_CA = "cert.pem", "key.pem", "node-ca.pem"
#: By the DER of their object identifiers.
UNUSABLE_KEYS = {bytes.fromhex("06032b6570"): "Ed25519", bytes.fromhex("06052b81040023"): "P-521"}


class Certificates(NamedTuple):
    """The content of the three files, in the order that `grpc.ssl_channel_credentials` takes."""

    node_ca: bytes
    key: bytes
    cert: bytes


def read(directory: Path) -> Certificates:
    try:
        return Certificates(*((directory / name).read_bytes() for name in (NODE_CA, KEY, CERT)))
    except OSError as error:
        raise CertificateError(f"{error.filename}: {error.strerror}") from error


def check(directory: Path, files: Certificates) -> None:
    """Raises CertificateError unless `files`, which were read from `directory`, can be used."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for name in (NODE_CA, CERT):
        try:
            context.load_verify_locations(directory / name)
        except OSError as error:
            raise CertificateError(f"{directory / name}: it holds no certificate in PEM") from error
    try:
        # Without a password, OpenSSL would ask for one at the terminal.
        context.load_cert_chain(directory / CERT, directory / KEY, password="")
    except OSError as error:
        raise CertificateError(f"{directory / KEY}: it is not the private key of {CERT}, in PEM and without a password") from error
    try:
        flaw = _flaw(files.cert)
    except (ValueError, IndexError):
        flaw = "its first certificate cannot be read"
    if flaw is None and read(directory) != files:
        flaw = "the files are being replaced"
    if flaw is not None:
        raise CertificateError(f"{directory / CERT}: {flaw}")


def _flaw(pem: bytes) -> str | None:
    text = pem.decode("latin-1")
    first = text[text.index(ssl.PEM_HEADER) : text.index(ssl.PEM_FOOTER) + len(ssl.PEM_FOOTER)]
    signed = _elements(_elements(ssl.PEM_cert_to_DER_cert(first))[0][1])[0][1]
    # RFC 5280, section 4.1: serial number, algorithm, issuer, validity, subject and key follow the optional version.
    fields = [content for tag, content in _elements(signed) if tag != 0xA0]
    not_before, not_after = (_time(content) for _, content in _elements(fields[3]))
    now = datetime.now(timezone.utc)
    if now > not_after:
        return f"it has expired at {not_after.isoformat()}: replace it with a new one"
    if now < not_before:
        return f"it is valid only from {not_before.isoformat()}: check this machine's clock"
    algorithm = _elements(fields[5])[0][1]
    return next((f"gRPC for Python cannot use {name} keys" for oid, name in UNUSABLE_KEYS.items() if oid in algorithm), None)


def _elements(der: bytes) -> list[tuple[int, bytes]]:
    """The tag and the content of each element in a row."""
    elements = []
    while der:
        start, length = 2, der[1]
        if length > 0x80:
            start += length - 0x80
            length = int.from_bytes(der[2:start], "big")
        elements.append((der[0], der[start : start + length]))
        der = der[start + length :]
    return elements


def _time(content: bytes) -> datetime:
    text = content.decode("ascii")
    century = "" if len(text) == len("YYYYMMDDhhmmssZ") else "20" if text < "50" else "19"
    return datetime.strptime(century + text, "%Y%m%d%H%M%S%z")
