"""Reads a node's metrics."""
import ssl
import urllib.request

from kit import Node


def gauge(node: Node, name: str, what: str) -> int:
    with urllib.request.urlopen(f"http://127.0.0.1:{node.metrics}/metrics", timeout=10) as page:
        lines = page.read().decode().splitlines()
    return sum(int(line.split()[-1]) for line in lines if line.startswith(f"{name}{{") and f'what="{what}"' in line)


def metric(cluster, node, what):
    """A value of the metrics page, which needs a client's certificate, too."""
    dir = cluster.pki.dir / "svc-trial"
    context = ssl.create_default_context(cafile=dir / "node-ca.pem")
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_cert_chain(dir / "cert.pem", dir / "key.pem")
    page = urllib.request.urlopen(f"https://127.0.0.1:{node.metrics}/metrics", timeout=10, context=context).read().decode()
    return sum(float(line.rsplit(" ", 1)[1]) for line in page.splitlines() if f'what="{what}"' in line)
