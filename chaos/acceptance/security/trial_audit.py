"""The audit: who has changed the cluster stands in the ledger, whoever else shouts, and nothing is missing unnoticed.

    python chaos/acceptance trial_audit [--seconds 60]
"""

import argparse
import json
import socket
import ssl
import struct
import subprocess
import sys
import threading
import time

import hpack
import pytest
from kit import ACCEPTANCE, ALONE, Client, Cluster, Load, Pki, Refused, grant, in_threads, json_lines, run, run_tercet, wait_for
from kit.refusals import expect_refusal, is_denied, unless_refused

WRITES = grant("svc/trial", "writer", journals=["j"])


def record(cluster, who="human-auditor"):
    where = ["--endpoint", cluster["b1"].endpoint, "--certs", cluster.pki.dir / who]
    return json_lines(run_tercet("audit", "export", *where, code=None, timeout=60).stdout)


def operations(lines):
    """Who has called what, and how it ended."""
    ends = {line["key"]: line for line in lines}
    outcome = lambda line: line.get("outcome") or ends.get(line["key"] + "/end", {}).get("outcome", "unknown")
    return [(line["by"], line["call"], outcome(line)) for line in lines if "call" in line]


def shout(port, certs, seconds):
    """Makes refused calls on four connections, as fast as the node takes them, and prints how many were answered."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    context.load_cert_chain(f"{certs}/cert.pem", f"{certs}/key.pem")
    frame = lambda kind, flags, stream, body: struct.pack(">I", len(body))[1:] + struct.pack(">BBI", kind, flags, stream) + body
    fields = {":method": "POST", ":scheme": "https", ":path": "/tercet.v1.Admin/SetPolicy", ":authority": "a", "te": "trailers"}
    fields["content-type"] = "application/grpc"
    headers = hpack.Encoder().encode([hpack.NeverIndexedHeaderTuple(*field) for field in fields.items()], huffman=False)
    until, answered = time.monotonic() + seconds, []

    def call():
        count, stream, pending, data = 0, 1, 0, b""
        with context.wrap_socket(socket.create_connection(("127.0.0.1", port), timeout=20)) as line:
            line.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, b""))
            while time.monotonic() < until or pending:
                batch = 100 if pending <= 100 and time.monotonic() < until else 0
                ids = range(stream, stream + 2 * batch, 2)
                line.sendall(b"".join(frame(1, 4, n, headers) + frame(0, 1, n, bytes(5)) for n in ids))
                stream, pending = stream + 2 * batch, pending + batch
                data += line.recv(1 << 16)
                at = 0
                while len(data) - at >= 9 and len(data) - at >= 9 + (size := int.from_bytes(data[at : at + 3], "big")):
                    kind, flags = data[at + 3], data[at + 4]
                    count, pending = (count + 1, pending - 1) if (kind, flags & 1) == (1, 1) else (count, pending)
                    if (kind, flags & 1) == (6, 0):
                        line.sendall(frame(6, 1, 0, data[at + 9 : at + 9 + size]))
                    at += 9 + size
                data = data[at:]
        answered.append(count)

    in_threads(call for _ in range(4))
    print(sum(answered))


def flood(cluster, certs, seconds):
    """Refused calls beside a load: they make few entries, all of them are counted, and appends go on."""
    before, load = len(record(cluster)), Load(cluster, "j", clients=16, through="b1")
    load.rate(2)
    calm = load.rate(max(4, seconds / 4))
    command = [sys.executable, ACCEPTANCE, __file__, "--shout", f"{cluster.leader().client_port},{certs},{seconds}"]
    shouting = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    beside = load.rate(seconds)
    answered = int(shouting.communicate(timeout=60)[0])
    calm = (calm + load.rate(max(4, seconds / 4))) / 2
    assert not load.stop().errors, load.errors

    def told():
        named = [one for line in record(cluster) for one in line.get("refused", []) if one["what"] == "call SetPolicy"]
        return sum(one["count"] for one in named) == answered

    wait_for("all refused calls are in the record", told, 30, pause=1)
    entries = len(record(cluster)) - before
    assert answered > 1000 and entries <= 10 + seconds, f"{answered} calls, {entries} entries"
    # Rates over a few seconds differ by themselves: only a long flood shows what is left.
    least = 0.8 if seconds >= 60 else 0.5
    assert beside > least * calm, f"{calm:.0f} -> {beside:.0f} appends/s"
    return f"{answered:,} refused calls in {seconds:.0f} s made {entries} entries, and left {100 * beside / calm:.0f} % of the appends"


def gives_up(cluster, operator):
    """A caller that leaves while its intent is on the way. Its operation goes on, and the node takes the next one."""
    leader = cluster.leader()
    line, other = cluster.line["c1", leader.name], "a1" if leader.name == "a2" else "a2"
    before = len(operations(record(cluster)))
    line.delay = 0.3
    # No answer can come before the line has brought it.
    expect_refusal(lambda: operator.admin("TransferLeader", to=other, timeout=0.2))
    ended = [("human/li.wei", "TransferLeader", "done")]
    wait_for("the outcome without a caller", lambda: operations(record(cluster))[before:] == ended)
    line.delay = 0.0
    operator.admin("TransferLeader", to=leader.name)


def dies_in_the_middle(cluster, operator):
    """c1 is killed when the intent stands and the operation is still on its way to the leader."""
    leader = cluster.leader()
    line = cluster.line["c1", leader.name]
    line.delay = 0.5
    ask = lambda: operator.admin("TransferLeader", to="a1" if leader.name == "a2" else "a2", timeout=10)

    before = len(operations(record(cluster)))
    asking = threading.Thread(target=unless_refused, args=[ask])
    asking.start()
    wait_for("the intent", lambda: len(operations(record(cluster))) > before, pause=0.01)
    cluster["c1"].kill()
    asking.join()
    line.delay = 0.0
    assert operations(record(cluster))[-1] == ("human/li.wei", "TransferLeader", "unknown")
    cluster["c1"].start()
    cluster.whole()


def everything_else_is_told(cluster):
    """New certificates, a planned stop, and who has read what until then."""
    cluster.pki.nodes("b1")
    good, said = cluster["a1"].command("certs", "reload", "b1", certs="human-li.wei")
    assert good and cluster["b1"].status().certificate.serial in said, said
    events = lambda: [line.get("event") for line in record(cluster)]
    wait_for("the new certificate", lambda: "certificate replaced" in events(), 30, pause=1)
    cluster["b1"].stop()
    cluster["b1"].start()
    cluster.whole()
    lines = record(cluster)
    assert "stopping" in [line.get("event") for line in lines], "the stop is not told"
    reads = [one for line in lines for one in line.get("reads", [])]
    assert any((one["who"], one["journal"]) == ("human/auditor", "_audit") for one in reads), reads


@pytest.mark.long
@pytest.mark.quiet
def trial(dir, seconds=12.0):
    with Cluster(dir, tls=True, lines=[("c1", "a1"), ("c1", "a2")]) as cluster:
        certs = {who: cluster.pki.client(who) for who in ("human/li.wei", "human/security", "human/auditor", "svc/shouter")}
        table = dir / "access.toml"
        grants = {"human/li.wei": "operator", "human/security": "security-admin", "human/auditor": "auditor", "svc/trial": "monitor"}
        cluster["a1"].client.create_journal("j")
        table.write_text("".join(grant(who, role) for who, role in grants.items()) + WRITES + ALONE)
        cluster["a2"].says("access", "apply", str(table), certs="human-security")
        # A new table ends the connections of those who lose something.
        wait_for("the table is in force everywhere", lambda: all(is_denied(node, Pki.credentials(certs["svc/shouter"])) for node in cluster))
        operator = Client(cluster["c1"].client_port, credentials=Pki.credentials(certs["human/li.wei"]))
        operator.admin("TransferLeader", to="a2")
        try:
            operator.admin("ChangeMember", node="nobody", change=1)
        except Refused as refused:
            assert refused.reason == "NODE_NOT_FOUND", refused
        seen = operations(record(cluster))
        assert seen == [
            ("human/security", "SetAccess", "done"),
            ("human/li.wei", "TransferLeader", "done"),
            ("human/li.wei", "ChangeMember", "refused"),
        ], seen
        assert not record(cluster, "human-li.wei"), "an operator reads the audit"

        wait_for("every start is told", lambda: sum(line.get("event") == "started" for line in record(cluster)) == 5, 40, pause=1)
        anchor = cluster["a1"].says("audit", "anchor", certs="human-auditor")
        flooded = flood(cluster, certs["svc/shouter"], seconds)
        gives_up(cluster, operator)
        dies_in_the_middle(cluster, operator)

        everything_else_is_told(cluster)
        (dir / "anchor.json").write_text(anchor)
        good, said = cluster["b2"].command("audit", "verify", "--anchor", str(dir / "anchor.json"), certs="human-auditor")
        assert good and "1 operation without an outcome" in said and "outcome unknown" in said, said
        other = json.loads(anchor) | {"chain_hash": "00" * 32}
        (dir / "anchor.json").write_text(json.dumps(other))
        good, said = cluster["b2"].command("audit", "verify", "--anchor", str(dir / "anchor.json"), certs="human-auditor")
        assert not good and "not the one that the anchor was taken from" in said, said
        return f"{flooded}; the operation of a killed node reads unknown"


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--seconds", type=float, default=12.0)
    parser.add_argument("--shout")
    options = parser.parse_args()
    if options.shout:
        port, certs, seconds = options.shout.split(",")
        shout(int(port), certs, float(seconds))
    else:
        run(lambda dir: trial(dir, options.seconds))
