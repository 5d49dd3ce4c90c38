"""Stores as vendors and operators make them: picky buckets, a private authority, shared directories, one store under two names, a cold object.

Invariant: every store is a directory or a mock on loopback.
"""

import json
import os
import shutil
import ssl
import subprocess
from email.utils import formatdate
from urllib.parse import unquote, urlsplit

import pytest
from kit import Cluster, eventually, run_tercet, tercet_says, wait_for
from kit.offload import PATIENT, files, warnings
from kit.stores import BUCKET, Bucket, Server, environment, reply

COLD = b"<Error><Code>InvalidObjectState</Code><StorageClass>GLACIER</StorageClass></Error>"


class Picky(Bucket):
    """Refuses If-None-Match like OSS, and a put without a checksum like Object Lock. The objects in `cold` cannot be read."""

    cold = ()

    def _answer(self, handler, body):
        path = self.root / unquote(urlsplit(handler.path).path).removeprefix(f"/{BUCKET}/")
        if handler.command == "GET" and path in self.cold:
            return reply(handler, 403, [], COLD)
        if handler.command == "POST":
            keys = [part.split("</Key>")[0] for part in body.decode().split("<Key>")[1:]]
            for key in keys:
                (self.root / key).unlink()
            return reply(handler, 200, [], f"<DeleteResult>{''.join(f'<Deleted><Key>{key}</Key></Deleted>' for key in keys)}</DeleteResult>".encode())
        if handler.command == "HEAD" and path.is_file():
            return reply(handler, 200, [("etag", '"1"'), ("last-modified", formatdate(path.stat().st_mtime, usegmt=True))], path.read_bytes())
        if handler.command != "PUT":
            return super()._answer(handler, body)
        if "if-none-match" in handler.headers:
            return reply(handler, 400, [], b"<Error><Code>NotImplemented</Code></Error>")
        if "x-amz-checksum-sha256" not in handler.headers:
            return reply(handler, 400, [], b"<Error><Code>InvalidRequest</Code><Message>Content-MD5 is required</Message></Error>")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(body)
        return reply(handler, 200, [("etag", '"1"')], b"")


def a_late_vault_is_retried(node, dir):
    serve = ["serve", "--topology", node.topology, "--node", node.name, "--data-dir", dir / "late"]
    run_tercet(*serve, "--key-command", "false", code=78)
    run_tercet(*serve, "--key-command", "false", "--retry-key-command", code=1)
    run_tercet(*serve, "--key-file", dir / "none", "--retry-key-command", code=78)


def a_private_authority(dir, bucket, key, rootless):
    pem, secret = dir / "store.pem", dir / "store.key"
    request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=store", "-out", pem, "-keyout", secret]
    subprocess.run([*request, "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"], check=True, capture_output=True)
    context, server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), Server(bucket._answer)
    context.load_cert_chain(pem, secret)
    server.get_request = lambda: (context.wrap_socket(server.socket.accept()[0], server_side=True), None)
    verify = ["backup", "verify", "--offline", "--key-file", key, "--from", f"s3://{BUCKET}/t?endpoint=https://127.0.0.1:{server.port}"]
    assert "AWS_CA_BUNDLE" in tercet_says(*verify, env=rootless, code=2)
    run_tercet(*verify, env={**rootless, "AWS_CA_BUNDLE": str(pem)})


@pytest.mark.long
def trial(dir):
    key, new, bucket, shared = dir / "backup.key", dir / "new.key", Picky(dir / "bucket"), dir / "shared"
    for path in (key, new):
        path.write_text(os.urandom(32).hex())
    url, env = f"s3://{BUCKET}/t", environment(bucket.port, SSL_CERT_FILE=os.devnull, SSL_CERT_DIR=str(dir / "none"))
    with Cluster(dir, start=False, timing=PATIENT) as bank:
        a_late_vault_is_retried(bank["a1"], dir)
        bank.start_all().whole()
        bank.registered()
        eventually(lambda: bank["a1"].client.create_journal("j"))
        for number in range(100):
            eventually(lambda number=number: bank["a1"].client.append("j", [str(number)], payload=os.urandom(32_000)))
        wait_for("a cut", lambda: bank.leader().command("archive", "cut")[0])
        shared.mkdir()
        shared.chmod(0o750)
        for to in (url, shared):
            run_tercet("backup", "run", "--once", "--to", to, "--key-file", key, "--endpoint", bank["a1"].endpoint, env=env)
        assert all(path.stat().st_mode & 0o047 == 0o040 for path in shared.rglob("*")), "the group reads, and nobody else"
        a_private_authority(dir, bucket, key, env)

        def offload(name, *stores):
            node = bank[name]
            node.kill()
            flags = [word for store in stores for word in ("--offload", str(store))]
            node.start(*flags, "--keep-local-days", "0", "--offload-key-file", str(key), env=env).wait_status()
            return node

        shutil.copytree(shared, dir / "links", copy_function=os.link)
        shutil.copytree(shared, dir / "copy")
        for stores in [(url, f"{url}?region=other"), (url, bucket.root / "t"), (shared, dir / "links")]:
            node = offload("c1", *stores)
            wait_for(f"{stores} count once", lambda node=node: "may be the same store" in warnings(node))
            assert not files(node, "head")
        for name, stores in [("b2", (shared, dir / "copy")), ("c1", (url, shared))]:
            node = offload(name, *stores)
            wait_for(f"{stores} count twice", lambda node=node: files(node, "head") and not files(node, "unit"))
        bucket.cold = [min(bucket.root.glob("t/*/units/0/*"))]
        node = offload("c1", url, shared)
        wait_for("the cold object is named", lambda: "GLACIER" in warnings(node))
        assert [(store.away, store.bad_objects) for store in node.status().offload_stores] == [("", 1), ("", 0)]
    before = set(bucket.root.glob("t/*/keys/*/*"))
    rewrap = ["keys", "rewrap", "--backup", url, "--key-file", key, "--new-key-file", new]
    named = json.loads(tercet_says(*rewrap, "--json", env=env))["deleted_objects"]
    assert named == [f"s3://{BUCKET}/{path.relative_to(bucket.root)}" for path in before]
    assert "not revoked" in tercet_says(*rewrap, env=env)
