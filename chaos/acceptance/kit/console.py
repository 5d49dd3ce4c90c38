"""Starts `tercet console`, books what it shows, and has a browser look at it."""

import http.client
import json
import shutil
import subprocess
import sys
from typing import Any
from urllib.parse import urlsplit

from google.protobuf.json_format import ParseDict

from kit import ACCEPTANCE, DAY, TERCET, Client, Cluster, eventually, postings
from kit.web import fetch

UETR = "eb6305c9-1f7f-49de-aed0-16487c27b42d"
Json = dict[str, Any]


def append(client: Client, journal: str, entries: list[Json], day: str = DAY) -> Any:
    """Returns the receipts. An entry that the journal refuses is recorded as that."""
    whole = {"journal": journal, "on_refusal": "RECORD", "entries": [{"business_date": day, **entry} for entry in entries]}
    request = ParseDict(whole, client.type("AppendRequest")())
    return eventually(lambda: client.call("Append", request, timeout=60)).receipts


def payment(key: str, payer: str, payee: str, amount: int, **more: Any) -> Json:
    return {"key": key, "kind": "PAYMENT", "postings": postings(payer, payee, amount), **more}


def declaration(name: str, cap: int) -> Json:
    rule = {"account": name, "role": "POSITION", "participant": name, "limits": [{"currency": "CNY", "floor": -cap}]}
    return {"key": f"open-{name}", "kind": "ACCOUNT", "account": rule}


def start_console(cluster: Cluster, *arguments: str) -> str:
    """Returns its address. The cluster ends it."""
    process = cluster.spawn([str(TERCET), "console", "--endpoint", cluster.endpoints, *arguments], stdout=subprocess.PIPE, text=True)
    assert process.stdout
    url: str = process.stdout.readline().strip()
    assert url.startswith("http://127.0.0.1:"), f"the console has printed {url!r}"
    return url


class Browser:
    """Runs console/browser.cjs. That asks for a step by a method's name on a line, and gets the result as a line of JSON."""

    def look(self, tour: str, setting: Json) -> None:
        """Screenshots go to the folder that the trial's command line names."""
        tools = {"tercet": str(TERCET), "chromium": shutil.which("chromium"), "pictures": sys.argv[1] if len(sys.argv) > 1 else None}
        command = ["timeout", "900", "node", str(ACCEPTANCE / "operations/console/browser.cjs"), json.dumps({**setting, **tools, "tour": tour})]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as script:
            assert script.stdin and script.stdout
            for line in script.stdout:
                print(json.dumps(getattr(self, line.strip())()), file=script.stdin, flush=True)
        assert script.returncode == 0


def get(url: str, method: str = "GET", headers: dict[str, str] | None = None) -> tuple[http.client.HTTPResponse, str]:
    parts = urlsplit(url)
    return fetch(parts.netloc, f"{parts.path}?{parts.query}", method, headers)
