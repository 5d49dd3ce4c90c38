"""Makes a cluster's certificates with `tercet certs`."""

import grpc

from kit.commands import run_tercet


class Pki:
    """The certificates of a cluster, as an operator makes them."""

    def __init__(self, dir, topology, cluster="outside"):
        self.dir, self.ca, self.topology = dir, dir / "ca", topology
        self.certs("init", "--ca", self.ca, "--cluster", cluster)
        self.nodes()
        self.client("svc/trial")

    def certs(self, *arguments):
        return run_tercet("certs", *arguments, timeout=60).stdout

    def nodes(self, *names, valid="1d", out=None):
        self.certs("node", "--ca", self.ca, "--topology", self.topology, "--out", out or self.dir, "--valid", valid, *names)

    def client(self, who, valid="1d"):
        """The directory of a client's certificates."""
        out = self.dir / who.replace("/", "-")
        self.certs("client", "--ca", self.ca, "--out", out, "--valid", valid, who)
        return out

    @staticmethod
    def credentials(dir, trust=None):
        """What gRPC needs of a directory with certificates."""
        read = lambda name, of=dir: (of / name).read_bytes()
        return grpc.ssl_channel_credentials(read("node-ca.pem", trust or dir), read("key.pem"), read("cert.pem"))
