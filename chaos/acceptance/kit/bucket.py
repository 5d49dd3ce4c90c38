"""An S3 bucket in memory that can be slow, refuse and hang."""
import time
from email.utils import formatdate
from urllib.parse import parse_qsl, unquote, urlsplit

from kit.stores import BUCKET, Server, reply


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
