"""The adapter through which `tercet-chaos clients` drives the installed Python client. chaos/CLIENTS.md describes its lines."""

from __future__ import annotations

import json
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from typing import Any

import tercet.v1 as v1
from google.protobuf.json_format import MessageToDict, ParseDict

import tercet

METHODS = {
    "CreateJournal": "create_journal",
    "GetJournal": "get_journal",
    "Append": "append_request",
    "GetEntry": "get_entry",
    "GetRange": "get_range",
    "GetBalances": "get_balances",
    "GetPositions": "get_positions",
    "GetStatement": "get_statement",
    "FindEntries": "find_entries",
}
Line = dict[str, Any]
#: The beginning of 1970 in UTC. The zone is another, so that a client which ignores it fails.
EPOCH = datetime(1970, 1, 1, 8, tzinfo=timezone(timedelta(hours=8)))


def request_of(method: str, command: Line) -> Any:
    return ParseDict(command["request"], getattr(v1, f"{method}Request")())


def reply_of(step: Callable[[Line], Line], command: Line) -> Line:
    try:
        return step(command)
    except tercet.Refused as refusal:
        return {"outcome": "refused", "reason": refusal.reason, "field": refusal.field, "metadata": refusal.metadata}
    except tercet.Unreachable as error:
        return {"outcome": "unreachable", "message": str(error)}
    except tercet.OutcomeUnknown as error:
        return {"outcome": "unknown", "message": str(error)}
    except ValueError as error:
        return {"outcome": "invalid", "message": str(error)}


class Adapter:
    client: tercet.Client
    reader: tercet.Reader

    def close(self, *names: str) -> None:
        for name in names:
            if name in vars(self):
                vars(self).pop(name).close()

    def connect(self, command: Line) -> Line:
        self.close("reader", "client")
        endpoints = [node["endpoint"] for node in command["nodes"]]
        deadline, attempt_timeout = command["deadline_ms"] / 1000, command["attempt_timeout_ms"] / 1000
        self.client = tercet.Client(endpoints, command["certs"], deadline=deadline, attempt_timeout=attempt_timeout)
        return {"outcome": "ok", "response": {"ops": ["read_by_time"]}}

    def call(self, command: Line) -> Line:
        response = getattr(self.client, METHODS[command["method"]])(request_of(command["method"], command))
        return {"outcome": "ok", "response": MessageToDict(response)}

    def appends(self, command: Line) -> Line:
        if "callback_ms" in command:
            return self.appends_with_callbacks(command)
        together = threading.Barrier(len(command["requests"]))

        def append(request: Line) -> Line:
            together.wait()
            return reply_of(self.call, {"method": "Append", "request": request})

        with ThreadPoolExecutor(together.parties) as threads:
            return {"outcome": "ok", "response": {"replies": list(threads.map(append, command["requests"]))}}

    def appends_with_callbacks(self, command: Line) -> Line:
        """Calls block, so the application's own pool runs them and what follows them."""

        def append(request: Line) -> Line:
            reply = reply_of(self.call, {"method": "Append", "request": request})
            time.sleep(command["callback_ms"] / 1000)
            return reply

        with ThreadPoolExecutor(64) as threads:
            return {"outcome": "ok", "response": {"replies": list(threads.map(append, command["requests"]))}}

    def open(self, command: Line) -> Line:
        self.close("reader")
        request = request_of(command["method"], command)
        after = tercet.Cursor(request.from_seq - 1, request.after_chain_hash)
        if command["method"] == "Tail":
            self.reader = self.client.tail(request.journal, after)
        else:
            self.reader = self.client.read(request.journal, after, to_seq=request.to_seq)
        return {"outcome": "ok"}

    def next(self, _: Line) -> Line:
        for entry, cursor in self.reader:
            return {"outcome": "entry", "entry": MessageToDict(entry), "cursor": {"seq": cursor.seq, "chain_hash": cursor.chain_hash.hex()}}
        return {"outcome": "end"}

    def read_by_time(self, command: Line) -> Line:
        span = request_of("GetRange", command)
        since, until = (EPOCH + timedelta(microseconds=getattr(span, name)) if span.HasField(name) else None for name in ("since_us", "until_us"))
        entries = self.client.read_by_time(span.journal, since, until, newest_first=command["newest_first"])
        return {"outcome": "ok", "response": MessageToDict(v1.ReadResponse(entries=list(entries)))}

    def load(self, command: Line) -> Line:
        template, end = request_of("Append", command), time.monotonic() + command["duration_ms"] / 1000

        def run(caller: int) -> int:
            count, request = 0, v1.AppendRequest()
            while time.monotonic() < end:
                request.CopyFrom(template)
                for entry in request.entries:
                    entry.key += f"-{caller}-{count}"
                self.client.append_request(request)
                count += 1
            return count

        with ThreadPoolExecutor(command["callers"]) as threads:
            return {"outcome": "ok", "response": {"requests": sum(threads.map(run, range(command["callers"])))}}


def main() -> None:
    adapter = Adapter()
    for line in sys.stdin.buffer:
        command = json.loads(line)
        print(json.dumps(reply_of(getattr(adapter, command["op"]), command)), flush=True)
    adapter.close("reader", "client")


if __name__ == "__main__":
    main()
