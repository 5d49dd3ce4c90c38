"""Tries whether a port lets a caller in."""

import socket
import ssl


def knock(port, certs=None, alpn="h2"):
    """Opens TLS by OpenSSL, and returns what the node says first. TLS 1.3: a refusal comes after the client's part is done."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols([alpn])
    if certs:
        context.load_cert_chain(certs / "cert.pem", certs / "key.pem")
    with socket.create_connection(("127.0.0.1", port), timeout=10) as raw, context.wrap_socket(raw) as line:
        return line.recv(100)


def refused(port, certs=None):
    try:
        said = knock(port, certs)
    except (ssl.SSLError, ConnectionResetError):
        return True
    return said == b""
