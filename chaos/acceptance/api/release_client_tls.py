"""The clients for Python, Go and Java name the cause when TLS with real nodes fails, and follow no proxy.

It needs the wheel on PYTHONPATH, the programs of proto/clients/go/build, and the built Java client.
"""

import json
import os
import shutil
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Thread

import pytest
from kit import ROOT, Cluster, Pki

ADAPTERS = [[sys.executable, ROOT / "proto/clients/python/adapter.py"], [ROOT / "proto/clients/go/target/bin/adapter"]]
# Without OpenSSL, as in the Flink source, it has the JDK's TLS.
JAVA = [ROOT / "proto/clients/java/run", "-XX:TieredStopAtLevel=1", "-Dio.netty.handler.ssl.noOpenSsl=true", "Adapter"]


def ask(adapter, endpoint, certs, env=None):
    """The outcome of one call, and its message."""
    nodes = [{"name": "a1", "endpoint": endpoint}]
    connect = {"op": "connect", "nodes": nodes, "certs": certs and str(certs), "deadline_ms": 15_000 if adapter is JAVA else 5000, "attempt_timeout_ms": 2000}
    call = {"op": "call", "method": "GetJournal", "request": {"name": "j"}}
    lines = "".join(json.dumps(line) + "\n" for line in (connect, call))
    done = subprocess.run(adapter, input=lines, capture_output=True, text=True, timeout=60, env=env, check=True)
    reply = json.loads(done.stdout.splitlines()[-1])
    return reply["outcome"], reply.get("message", "")


def check(cases, adapters=ADAPTERS):
    def one(adapter, endpoint, certs, cause):
        outcome, message = ask(adapter, endpoint, certs)
        assert outcome == "unreachable" and cause in message, (adapter[-1], cause, outcome, message)

    with ThreadPoolExecutor() as threads:
        for done in [threads.submit(one, adapter, *case) for adapter in adapters for case in cases]:
            done.result()


@pytest.mark.long
@pytest.mark.stage("python-client")
def trial(dir):
    with Cluster(dir / "tls", tls=True) as cluster:
        leader = cluster.leader()
        leader.client.create_journal("j")
        endpoint, own = leader.endpoint, cluster.pki.dir / "svc-trial"
        foreign = Pki(dir / "foreign", leader.topology).dir / "svc-trial"
        stranger = shutil.copytree(foreign, dir / "stranger")
        shutil.copy(own / "node-ca.pem", stranger)
        check([(endpoint, None, "speaks TLS, and this client has no certificate"), (endpoint, stranger, "refuses th"), (endpoint, foreign, "certificate")])
        (dir / "hosts").write_text("127.0.0.1 localhost other.test\n")
        os.environ["JDK_JAVA_OPTIONS"] = f"-Djdk.net.hosts.file={dir}/hosts"
        misnamed = f"other.test:{leader.client_port}"
        cases = [(endpoint, stranger, "authority that it trusts"), (endpoint, foreign, "has signed the node's"), (misnamed, own, "not name the host")]
        check(cases, [JAVA])
        assert ask(JAVA, endpoint, own)[0] == "ok"
        # Go exempts loopback from proxies, but not this spelling of it.
        with socket.create_server(("127.0.0.1", 0)) as proxy:
            env = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
            env |= dict.fromkeys(("HTTPS_PROXY", "https_proxy"), f"http://127.0.0.1:{proxy.getsockname()[1]}")
            for adapter in ADAPTERS:
                assert ask(adapter, endpoint, own, env)[0] == "ok"
                ask(adapter, f"LOCALHOST:{leader.client_port}", own, env)
            proxy.setblocking(False)
            try:
                proxy.accept()
            except BlockingIOError:
                pass
            else:
                raise AssertionError("a client has dialled the proxy")
        # A node at its limit of connections closes a new one unread, as this port does.
        with ThreadingTCPServer(("127.0.0.1", 0), BaseRequestHandler) as full:
            Thread(target=full.serve_forever, daemon=True).start()
            check([(f"127.0.0.1:{full.server_address[1]}", own, "limit of connections")], [*ADAPTERS, JAVA])
            full.shutdown()
    # The cluster with TLS has set it.
    os.environ.pop("TERCET_CERTS", None)
    with Cluster(dir / "plain", tls=False) as cluster:
        check([(cluster.leader().endpoint, own, "does not speak TLS")])
