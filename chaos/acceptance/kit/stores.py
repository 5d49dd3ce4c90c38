"""An S3 store for trials: SeaweedFS on loopback, and a proxy before it that can be slow, refuse, cut transfers and page listings.

Invariants: every address is on loopback; SeaweedFS sends no telemetry; it checks the signature of every request.
"""

import contextlib
import hashlib
import hmac
import http.client
import json
import os
import random
import socket
import subprocess
import threading
import time
from collections import Counter
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, quote, unquote, urlsplit
from xml.etree import ElementTree

from kit import free_port, wait_for

ACCESS_KEY, SECRET_KEY, REGION, BUCKET = "trial", "trial-secret", "us-east-1", "bank"
# Neither a proxy nor the credentials of whoever runs the trial may come to use.
BARE = {name: value for name, value in os.environ.items() if not name.startswith("AWS_") and not name.lower().endswith("_proxy")}


def environment(port, **more):
    """What `tercet` needs for the store at this port. A variable that is None is left out."""
    usual = {
        "AWS_ENDPOINT": f"http://127.0.0.1:{port}",
        "AWS_ALLOW_HTTP": "true",
        "AWS_ACCESS_KEY_ID": ACCESS_KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
    }
    return {name: value for name, value in {**BARE, **usual, **more}.items() if value is not None}


def exchange(port, method, target, headers, body):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(method, target, body or None, headers)
        answer = connection.getresponse()
        return answer.status, answer.getheaders(), answer.read()


class SeaweedFs:
    """One process with an S3 gateway and a bucket. `weed` is its program."""

    def __init__(self, weed, dir):
        dir.mkdir()
        self.port = free_port()
        identity = {"name": "trial", "credentials": [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}], "actions": ["Admin"]}
        (dir / "s3.json").write_text(json.dumps({"identities": [identity]}))
        command = [weed, f"-logdir={dir}", "server", f"-dir={dir}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"]
        command += ["-master.volumeSizeLimitMB=256", "-volume.max=32", "-volume.minFreeSpace=0"]
        command += ["-s3", f"-s3.config={dir}/s3.json", f"-s3.port={self.port}", "-s3.port.iceberg=0"]
        command += [f"-{part}.localSocket={dir}/{part}.sock" for part in ("filer", "s3")]
        command += [f"-{part}.port={free_port()}" for part in ("master", "volume", "filer")]
        command += [f"-{part}.port.grpc={free_port()}" for part in ("master", "volume", "filer", "s3")]
        with (dir / "weed.log").open("ab") as log:
            self.process = subprocess.Popen(command, cwd=dir, env=BARE, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def wait_until_writable(self):
        def is_writable():
            assert self.process.poll() is None, "SeaweedFS has ended"
            with contextlib.suppress(OSError):
                self.request("PUT", f"/{BUCKET}")
                return self.request("PUT", f"/{BUCKET}/probe", body=bytes(5000))[0] == 200

        wait_for("SeaweedFS takes an object", is_writable, patience=120, pause=0.3)

    def request(self, method, path, query=None, body=b""):
        """One request with a signature of version 4. Returns its status, headers and body."""
        now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        headers = {"host": f"127.0.0.1:{self.port}", "x-amz-content-sha256": digest, "x-amz-date": now}
        asked = "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted((query or {}).items()))
        signed, scope = ";".join(headers), f"{now[:8]}/{REGION}/s3/aws4_request"
        canonical = "\n".join([method, path, asked, *(f"{name}:{value}" for name, value in headers.items()), "", signed, digest])
        key = f"AWS4{SECRET_KEY}".encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"]:
            key = hmac.digest(key, part.encode(), "sha256")
        headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope}, SignedHeaders={signed}, Signature={key.hex()}"
        return exchange(self.port, method, f"{path}?{asked}" if asked else path, headers, body)

    def names(self, prefix):
        """The objects below a prefix, which must be fewer than a thousand."""
        listing = ElementTree.fromstring(self.request("GET", f"/{BUCKET}", {"list-type": "2", "prefix": prefix})[2])
        assert listing.findtext("{*}IsTruncated") == "false"
        return [key.text for key in listing.findall("{*}Contents/{*}Key") if not key.text.endswith("/")]

    def get(self, name):
        status, _, body = self.request("GET", f"/{BUCKET}/{name}")
        assert status == 200, (name, status)
        return body

    def put(self, name, body):
        assert self.request("PUT", f"/{BUCKET}/{name}", body=body)[0] == 200

    def delete(self, name):
        assert self.request("DELETE", f"/{BUCKET}/{name}")[0] == 204


class Server(ThreadingHTTPServer):
    """Serves on a port of loopback in a thread. `answer(handler, body)` handles each request."""

    request_queue_size = 128

    def __init__(self, answer):
        class Handler(BaseHTTPRequestHandler):
            protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

            def serve(self):
                answer(self, self.rfile.read(int(self.headers.get("content-length", 0))))

            do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve

            def log_message(self, *_):
                pass

        super().__init__(("127.0.0.1", 0), Handler)
        self.port = self.server_address[1]
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, *_):
        """Clients are killed in the middle of requests."""


def reply(handler, status, headers, body, sent=None):
    """Answers, but with only the first `sent` bytes of the body."""
    handler.send_response(status)
    passed = [(name, value) for name, value in headers if name.lower() not in ("transfer-encoding", "connection", "date", "server")]
    if not any(name.lower() == "content-length" for name, _ in passed):
        passed.append(("content-length", str(len(body))))
    for name, value in passed:
        handler.send_header(name, value)
    handler.end_headers()
    handler.wfile.write(body[:sent] if handler.command != "HEAD" else b"")


class FaultyStore:
    """A proxy before a store. Each request meets each of `faults` with the chance that it states, and `seen` counts what happened.

    slow: a fifth of a second passes. stall: no answer comes. 503: it is refused. cut: half of an upload reaches the store, or half of an
    answer the client. unanswered: it takes effect, and the connection ends. Listings always come in pages of three.
    """

    def __init__(self, store):
        self.store, self.faults, self.seen = store, {}, Counter()
        self.port = Server(self._answer).port

    def _meets(self, fault):
        is_met = random.random() < self.faults.get(fault, 0)
        self.seen[fault] += is_met
        return is_met

    def _answer(self, handler, body):
        self.seen["requests"] += 1
        if self._meets("slow"):
            time.sleep(0.2)
        if self._meets("stall"):
            handler.close_connection = True
            return handler.rfile.read(1)
        if self._meets("503"):
            return reply(handler, 503, [], b"<Error><Code>SlowDown</Code></Error>")
        is_cut = self._meets("cut")
        if is_cut and handler.command == "PUT":
            self.seen["cut uploads"] += 1
            handler.close_connection = True
            with socket.create_connection(("127.0.0.1", self.store.port)) as far:
                head = "".join(f"{name}: {value}\r\n" for name, value in handler.headers.items())
                return far.sendall(f"{handler.requestline}\r\n{head}\r\n".encode() + body[: len(body) // 2])
        url = urlsplit(handler.path)
        query = dict(parse_qsl(url.query))
        if "list-type" in query:
            self.seen["further pages"] += "continuation-token" in query
            status, headers, answer = self.store.request("GET", url.path, {**query, "max-keys": "3"})
        else:
            status, headers, answer = exchange(self.store.port, handler.command, handler.path, dict(handler.headers), body)
        handler.close_connection = is_cut
        if self._meets("unanswered"):
            handler.close_connection = True
            return None
        return reply(handler, status, headers, answer, len(answer) // 2 if is_cut else None)


class InstanceMetadata:
    """Hands out the store's credentials as a machine's metadata service does. `asked` lists the paths."""

    def __init__(self):
        self.asked = []
        self.port = Server(self._answer).port

    def _answer(self, handler, _):
        self.asked.append(handler.path)
        credentials = {"AccessKeyId": ACCESS_KEY, "SecretAccessKey": SECRET_KEY, "Token": "", "Expiration": "2999-01-01T00:00:00Z"}
        answers = {
            "/latest/api/token": "token",
            "/latest/meta-data/iam/security-credentials/": "role",
            "/latest/meta-data/iam/security-credentials/role": json.dumps(credentials),
        }
        reply(handler, 200 if handler.path in answers else 404, [], answers.get(handler.path, "").encode())


class Bucket:
    """`fault` is None, "slow", "503" (every second request) or "hang". `gets` counts the requests for units."""

    def __init__(self, root):
        self.root, self.fault, self.gets, self.requests, self.methods = root, None, 0, 0, set()
        self.port = Server(self._answer).port

    def _answer(self, handler, _):
        url = urlsplit(handler.path)
        self.methods.add(handler.command)
        self.requests += 1
        self.gets += "/units/" in url.path
        if self.fault == "hang":
            handler.close_connection = True
            return handler.rfile.read(1)
        if self.fault == "503" and self.requests % 2:
            return reply(handler, 503, [], b"<Error><Code>SlowDown</Code></Error>")
        if self.fault == "slow":
            time.sleep(2)
        query = dict(parse_qsl(url.query))
        if "list-type" in query:
            return reply(handler, 200, [], self._listing(query["prefix"]).encode())
        path = self.root / unquote(url.path).removeprefix(f"/{BUCKET}/")
        if not path.is_file():
            return reply(handler, 404, [], b"<Error><Code>NoSuchKey</Code></Error>")
        content, headers = path.read_bytes(), [("etag", '"1"'), ("last-modified", formatdate(usegmt=True))]
        if "range" not in handler.headers:
            return reply(handler, 200, headers, content)
        first, last = map(int, handler.headers["range"].removeprefix("bytes=").split("-"))
        last = min(last, len(content) - 1)
        return reply(handler, 206, [*headers, ("content-range", f"bytes {first}-{last}/{len(content)}")], content[first : last + 1])

    def _listing(self, prefix):
        rows = [
            f"<CommonPrefixes><Prefix>{prefix}{path.name}/</Prefix></CommonPrefixes>"
            if path.is_dir()
            else f"<Contents><Key>{prefix}{path.name}</Key><Size>{path.stat().st_size}</Size>"
            "<LastModified>2026-01-05T00:00:00Z</LastModified></Contents>"
            for path in sorted((self.root / prefix).glob("*"))
        ]
        return f"<ListBucketResult>{''.join(rows)}</ListBucketResult>"
