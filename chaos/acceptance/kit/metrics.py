"""Reads a node's metrics."""

import ssl
import urllib.request

from kit.node import Node


def metrics_page(node, context=None):
    """With `context`, it is read through TLS."""
    with urllib.request.urlopen(f"{'https' if context else 'http'}://127.0.0.1:{node.metrics}/metrics", timeout=10, context=context) as page:
        return page.read().decode()


def gauge(node: Node, name: str, what: str) -> int:
    return sum(int(line.split()[-1]) for line in metrics_page(node).splitlines() if line.startswith(f"{name}{{") and f'what="{what}"' in line)


def metric(cluster, node, what):
    """A value of the metrics page, which needs a client's certificate, too."""
    dir = cluster.pki.dir / "svc-trial"
    context = ssl.create_default_context(cafile=dir / "node-ca.pem")
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_cert_chain(dir / "cert.pem", dir / "key.pem")
    return sum(float(line.rsplit(" ", 1)[1]) for line in metrics_page(node, context).splitlines() if f'what="{what}"' in line)
