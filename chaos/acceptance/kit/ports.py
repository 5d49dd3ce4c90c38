"""Ports on loopback that belong to one trial."""

import errno
import random
import socket

_claims = []


def free_port():
    """A port on loopback, below the system's own choices, that no other trial gets while this process lives, even if nothing listens."""
    while True:
        port, claim = random.randrange(20_000, 32_000), socket.socket(socket.AF_UNIX)
        with socket.socket() as probe:
            try:
                # An abstract name has one owner in a network namespace, and goes with that owner.
                claim.bind(f"\0tercet-trial-port-{port}")
                probe.bind(("127.0.0.1", port))
            except OSError as error:
                claim.close()
                if error.errno != errno.EADDRINUSE:
                    raise
                continue
        _claims.append(claim)
        return port


def release_ports():
    while _claims:
        _claims.pop().close()
