"""The doors: who has no certificate of the cluster gets nothing, and new certificates cost nobody a call.

Certificates live for a minute here, and are replaced every twenty seconds under load. At the end new authorities take over.
"""

import shutil
import socket
import time
from functools import partial

import grpc
import pytest
from kit import Client, Cluster, Load, Pki, Refused, Workers, expect_refusal, terminate, wait_for
from kit.doors import knock, refused
from kit.metrics import metric


def strangers_get_nothing(cluster):
    node, pki = cluster["b1"], cluster.pki
    other = Pki(cluster.dir / "other", cluster["a1"].topology)
    client = pki.dir / "svc-trial"
    before = metric(cluster, node, "refused_tls")
    assert knock(node.client_port, client), "a client at the client port"
    assert knock(node.peer, pki.dir / "a2"), "a node at the peer port"
    wrong = {
        "nothing": [(port, None) for port in (node.peer, node.client_port, node.metrics)],
        "a client at the peer port": [(node.peer, client)],
        "a node at the client port": [(node.client_port, pki.dir / "a2")],
        "another cluster's": [(node.client_port, other.dir / "svc-trial"), (node.peer, other.dir / "a2")],
    }
    for who, doors in wrong.items():
        for port, certs in doors:
            assert refused(port, certs), f"{who}: it was let in"
    count = sum(map(len, wrong.values()))
    wait_for("they are counted", lambda: metric(cluster, node, "refused_tls") >= before + count)
    # In clear nobody gets anything either, and a client in another language sees an error, not a time-out.
    with socket.create_connection(("127.0.0.1", node.client_port), timeout=10) as raw:
        raw.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        assert b"HTTP" not in raw.recv(100)
    stranger = Client(node.client_port, credentials=Pki.credentials(other.dir / "svc-trial", trust=client))
    try:
        stranger.status(timeout=10)
    except (Refused, grpc.RpcError):
        pass
    else:
        raise AssertionError("a stranger has read the status")
    stranger.close()
    return count


def nobody_speaks_for_another(cluster):
    """Node a2's certificate, and a message that says it is a1's: no vote, no term."""
    target = cluster["b1"]
    known = target.group()
    caller = Client(target.peer, credentials=Pki.credentials(cluster.pki.dir / "a2"))
    request = target.client.type("PeerVoteRequest")()
    status = target.status()
    header = request.header
    header.protocol_version, header.to_node, header.cluster_name = target.levels().level, target.id, "outside"
    header.cluster_id, header.epoch = status.cluster_id.encode(), status.epoch
    header.from_node, header.incarnation, header.start, header.nonce = cluster["a1"].id, 1, 1, 1
    request.vote.term = known.term + 5
    for method in ("Vote", "PreVote"):
        expect_refusal(partial(caller.call, method, request, service="Peer"), "PEER_IDENTITY")
    assert target.group().term == known.term
    caller.close()


def rotate(cluster, seconds, first):
    """Replaces all certificates again and again under load, in place and while the nodes read them. Keeps a copy of the first ones."""
    pki, terms = cluster.pki, {node.name: node.group().term for node in cluster}

    def renew(_, stop):
        while not stop.wait(20):
            pki.nodes(valid="1m")

    load = Load(cluster, "j", clients=16, through="b2")
    wait_for("load", lambda: load.acknowledged > 100)
    serial = lambda node: node.status().certificate.serial
    before = {node.name: serial(node) for node in cluster}
    pki.nodes(valid="1m")
    shutil.copytree(pki.dir, first)
    renewing = Workers(renew)
    began = time.monotonic()
    wait_for("all nodes use new ones", lambda: all(serial(node) != before[node.name] for node in cluster), 30)
    took = time.monotonic() - began
    time.sleep(max(0.0, seconds - took))
    renewing.stop()
    assert not load.stop().errors, f"failed calls: {load.errors}"
    assert {node.name: node.group().term for node in cluster} == terms, "an election"
    return load, took


def new_authorities(cluster):
    """The steps of docs/operate/security.md, under load. Was: the new ones were for another cluster, and no node took what they had signed."""
    pki = cluster.pki
    former, pki.ca = pki.ca, pki.dir / "ca-2"
    pki.certs("init", "--ca", pki.ca, "--after", former)
    load = Load(cluster, "j", clients=4, through="b2")
    both = {name: (pki.ca / name).read_bytes() for name in ("node-ca.pem", "client-ca.pem")}

    def trust(authorities):
        for node in cluster:
            for name, pem in authorities.items():
                (pki.dir / node.name / name).write_bytes(pem)
        (pki.dir / "svc-trial" / "node-ca.pem").write_bytes(authorities["node-ca.pem"])

    trust(both)
    # Nodes look at their files every ten seconds.
    reload = lambda: [cluster["a1"].command("certs", "reload", node.name) for node in cluster]
    assert all(good for good, _ in reload()), reload()
    pki.nodes()
    assert all(good for good, _ in reload()), reload()
    cluster["a1"].says("certs", "check", "--days", "0", "--without", str(former / "node-ca.pem"))
    assert not load.stop().errors, f"failed calls: {load.errors}"


def garbage_changes_nothing(cluster):
    node, files = cluster["a1"], cluster.pki.dir / "a1"
    serial = node.status().certificate.serial
    good = (files / "cert.pem").read_bytes()
    (files / "cert.pem").write_text("garbage")
    status = wait_for("it is said", lambda: s if (s := node.status()) and s.certificate.fault else None)
    assert status.certificate.serial == serial and any("not used" in warning for warning in status.warnings), status
    assert metric(cluster, node, "new_certificates_unused") == 1
    (files / "cert.pem").write_bytes(good)
    wait_for("it is forgotten", lambda: not node.status().certificate.fault)


def an_authority_that_is_needed(cluster):
    """Before an authority is removed, `check` says who still has a certificate of it, and who is down and may have one."""
    old = str(cluster.pki.ca / "node-ca.pem")
    cluster["b2"].stop()
    good, said = cluster["a1"].command("certs", "check", "--days", "0", "--without", old)
    assert not good and "a1 has a certificate of that authority" in said and "b2 does not answer" in said, said
    cluster["b2"].start()
    cluster.whole(["b2"])


def all_expired(cluster, old):
    """All nodes come back with certificates that have expired. New ones are made without any node."""
    terminate(*cluster)
    shutil.copytree(old, cluster.pki.dir, dirs_exist_ok=True)
    node = cluster["a1"].start()
    assert node.wait_exit() == 78 and "expired" in node.said() and "cert.pem" in node.said(), node.said()[-300:]
    cluster.pki.nodes()
    cluster.start()


@pytest.mark.long
def trial(dir, minutes=1.0):
    with Cluster(dir, tls=True) as cluster:
        client = cluster.leader().client
        client.create_journal("j")
        client.append("j", ["first"])
        count = strangers_get_nothing(cluster)
        nobody_speaks_for_another(cluster)
        an_authority_that_is_needed(cluster)
        load, took = rotate(cluster, max(60 * minutes, 61), dir / "first")
        cluster.pki.nodes()
        garbage_changes_nothing(cluster)
        all_expired(cluster, dir / "first")
        cluster["c1"].says("verify", "--journal", "j")
        entries = len(cluster["c1"].client.read_appended("j"))
        assert entries == load.acknowledged + 1, (entries, load.acknowledged)
        # Last, because the other clients here know only the first authorities.
        new_authorities(cluster)
        gap = load.longest_gap() * 1000
        return f"{count} strangers refused; new certificates after {took:.0f} s; {load.acknowledged} appends during rotation, longest gap {gap:.0f} ms"
