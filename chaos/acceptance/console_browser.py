"""The console in Chromium, against five real nodes with TLS and roles. This makes the cluster and its data; console/browser.cjs looks.

    python console_browser.py [PICTURES]

Needs `chromium` and `node` 20 on PATH, and the packages of console/package.json in NODE_PATH. Screenshots go to the folder PICTURES.
"""

import http.client
import json
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from google.protobuf.json_format import ParseDict
from harness import ALONE, TERCET, Client, Cluster, Pki, eventually, run

DAY, NEXT_DAY = "2026-01-05", "2026-01-06"
UETR = "eb6305c9-1f7f-49de-aed0-16487c27b42d"
BANKS = ["ICBKCNBJ", "ABOCCNBJ", "BKCHCNBJ", "PCBCCNBJ", "COMMCNSH", "CMBCCNBS", "SPDBCNSH", "CIBKCNBJ"]
ROLES = {"svc/trial": "clearing-operator", "human/auditor": "auditor", "human/operator": "operator", "human/security": "security-admin"}
DRILL = 'name = "zone-loss"\nmode = "live"\ntargets = { rto = "2s" }\nmax_gap = "30s"\nsteps = [{ do = "fault", kind = "cut", zone = "a", for = "3s" }]'
Json = dict[str, Any]


def tercet(cluster: Cluster, *arguments: str, certs: str = "svc-trial") -> None:
    done, said = cluster["a1"].command(*arguments, certs=certs)
    assert done, f"{arguments}: {said}"


def append(client: Client, journal: str, entries: list[Json], day: str = DAY) -> Any:
    """Returns the receipts. An entry that the journal refuses is recorded as that."""
    whole = {"journal": journal, "on_refusal": "RECORD", "entries": [{"business_date": day, **entry} for entry in entries]}
    request = ParseDict(whole, client.type("AppendRequest")())
    return eventually(lambda: client.call("Append", request, timeout=60)).receipts


def payment(key: str, payer: str, payee: str, amount: int, **more: Any) -> Json:
    postings = [{"account": name, "side": side, "amount": amount, "currency": "CNY"} for name, side in [(payer, "DEBIT"), (payee, "CREDIT")]]
    return {"key": key, "kind": "PAYMENT", "postings": postings, **more}


def declaration(name: str, cap: int) -> Json:
    rule = {"account": name, "role": "POSITION", "participant": name, "limits": [{"currency": "CNY", "floor": -cap}]}
    return {"key": f"open-{name}", "kind": "ACCOUNT", "account": rule}


def payments(prefix: str, count: int) -> list[Json]:
    return [payment(f"{prefix}-{n}", BANKS[n * n % 7], BANKS[(n * n % 7 + 1 + n % 5) % 8], 100_000 + n * 7_919_713 % 9_000_000) for n in range(count)]


def clear_a_day(cluster: Cluster) -> None:
    """A settled and sealed day, and a second one with a refusal and a reversal."""
    client, journal = cluster["a1"].client, ("--journal", "cnaps")
    tercet(cluster, "journal", "create", "cnaps", "--currency", "CNY", "--business-date", DAY, "--sessions")
    append(client, "cnaps", [declaration(bank, 70_000_000) for bank in BANKS])
    tercet(cluster, "account", "declare", "SETTLEMENT", *journal, "--role", "settlement", "--participant", "TERCET")
    append(client, "cnaps", payments("first", 40))
    tercet(cluster, "session", "close", "1", *journal)
    tercet(cluster, "settle", "prepare", "1", *journal, "--anyway")
    tercet(cluster, "settle", "final", "1", *journal, "--reference", "RTGS-4711")
    tercet(cluster, "day", "cut", *journal, "--closing", DAY, "--next", NEXT_DAY)
    tercet(cluster, "day", "seal", DAY, *journal, "--close-late")
    wanted = payment("ord-1", BANKS[0], BANKS[2], 1_250_000, references={"uetr": UETR, "end_to_end_id": "E2E-7"})
    append(client, "cnaps", [wanted, *payments("second", 90), payment("too-much", BANKS[1], BANKS[0], 10**12)], NEXT_DAY)
    tercet(cluster, "reverse", *journal, "--key", "ord-1")
    tercet(cluster, "journal", "create", "edge", "--currency", "CNY", "--business-date", DAY)
    append(client, "edge", [payment("largest", "<b>清算", "BANK-B", 2**63 - 1)])
    append(client, "cnaps", [payment("#3", BANKS[7], BANKS[1], 4_711, references={"end_to_end_id": "KEYED-LIKE-A-SEQ"})], NEXT_DAY)


def drill(cluster: Cluster, reports: Path) -> None:
    """One report, and a copy of it that was made to look better. A busy machine may miss the drill's target, which is a report, too."""
    file = cluster.dir / "drill.toml"
    file.write_text(DRILL)
    cluster["b1"].command("drill", "run", str(file), "--out", str(reports / "real"))
    shutil.copytree(reports / "real", reports / "altered")
    report = json.loads((reports / "real/report.json").read_text())
    (reports / "altered/report.json").write_text(json.dumps({**report, "rto_ms": 100.0}))
    cluster.whole()


def start_console(cluster: Cluster, *arguments: str) -> str:
    """Returns its address. The cluster ends it."""
    endpoints = ",".join(f"127.0.0.1:{node.client_port}" for node in cluster)
    process = subprocess.Popen([str(TERCET), "console", "--endpoint", endpoints, *arguments], stdout=subprocess.PIPE, text=True)
    cluster.extra.append(process)
    assert process.stdout
    url: str = process.stdout.readline().strip()
    assert url.startswith("http://127.0.0.1:"), f"the console has printed {url!r}"
    return url


def get(url: str, method: str = "GET", headers: dict[str, str] | None = None) -> tuple[http.client.HTTPResponse, str]:
    parts = urlsplit(url)
    connection = http.client.HTTPConnection(parts.netloc, timeout=30)
    try:
        connection.request(method, f"{parts.path}?{parts.query}", headers=headers or {})
        answer = connection.getresponse()
        return answer, answer.read().decode()
    finally:
        connection.close()


def refusals(url: str) -> None:
    answer, _ = get(url)
    assert answer.status == 200 and "default-src 'self'" in answer.headers["content-security-policy"]
    assert answer.headers["referrer-policy"] == "no-referrer"
    assert get(url, headers={"Host": "bank.example"})[0].status == 404
    assert get(url[:-2] + "x/")[0].status == 404
    assert get(url + "report?digest=../drill.toml")[0].status == 404
    assert [get(url, method)[0].status for method in ("POST", "PUT", "DELETE", "HEAD")] == [405] * 4


@pytest.mark.stage("console")
def trial(dir: Path) -> str:
    with Cluster(dir, tls=True, tail="[drills]\nallow = true\n") as cluster:
        pki: Pki = cluster.pki
        certs = {who: str(pki.client(who)) for who in ROLES if who != "svc/trial"}
        drill(cluster, dir / "reports")
        grants = [f'[[grants]]\nwho = "{who}"\nroles = ["{role}"]\n' for who, role in ROLES.items()]
        grants[0] += 'journals = ["*"]\n'
        (dir / "access.toml").write_text("\n".join(grants) + ALONE)
        tercet(cluster, "access", "apply", str(dir / "access.toml"), certs="human-security")
        clear_a_day(cluster)
        auditor, operator = (start_console(cluster, "--certs", certs[who], "--reports", str(dir / "reports")) for who in ("human/auditor", "human/operator"))
        refusals(auditor)
        setting = {
            "auditor": auditor,
            "operator": operator,
            "operatorPid": cluster.extra[-1].pid,
            "uetr": UETR,
            "pids": {node.name: node.pid for node in cluster},
            "tercet": str(TERCET),
            "endpoint": ",".join(f"127.0.0.1:{node.client_port}" for node in cluster),
            "chromium": shutil.which("chromium"),
            "pictures": sys.argv[1] if len(sys.argv) > 1 else None,
        }
        subprocess.run(["node", str(Path(__file__).parent / "console/browser.cjs"), json.dumps(setting)], check=True, timeout=900)
        cluster.extra[0].send_signal(signal.SIGINT)
        assert [process.wait(60) for process in cluster.extra] == [0, 0], "a console ends cleanly on SIGINT and on SIGTERM"
    return "five screens and a node's page in two languages and widths, with all nodes, without a zone, with only c1, and with none"


if __name__ == "__main__":
    run(trial)
