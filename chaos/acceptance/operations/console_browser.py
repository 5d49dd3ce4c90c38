"""The console in Chromium, against five real nodes with TLS and roles. This makes the cluster and its data; console/browser.cjs looks.

    python chaos/acceptance console_browser [PICTURES]

Needs `chromium` and `node` 20 on PATH, and the packages of console/package.json in NODE_PATH. Screenshots go to the folder PICTURES.
"""

import json
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from kit import ALONE, DAY, NEXT_DAY, TERCET, Cluster, Pki
from kit.console import UETR, Json, append, declaration, get, payment, start_console

BANKS = ["ICBKCNBJ", "ABOCCNBJ", "BKCHCNBJ", "PCBCCNBJ", "COMMCNSH", "CMBCCNBS", "SPDBCNSH", "CIBKCNBJ"]
ROLES = {"svc/trial": "clearing-operator", "human/auditor": "auditor", "human/operator": "operator", "human/security": "security-admin"}
DRILL = 'name = "zone-loss"\nmode = "live"\ntargets = { rto = "2s" }\nmax_gap = "30s"\nsteps = [{ do = "fault", kind = "cut", zone = "a", for = "3s" }]'


def payments(prefix: str, count: int) -> list[Json]:
    return [payment(f"{prefix}-{n}", BANKS[n * n % 7], BANKS[(n * n % 7 + 1 + n % 5) % 8], 100_000 + n * 7_919_713 % 9_000_000) for n in range(count)]


def clear_a_day(cluster: Cluster) -> None:
    """A settled and sealed day, and a second one with a refusal and a reversal."""
    client, journal = cluster["a1"].client, ("--journal", "cnaps")
    cluster["a1"].says("journal", "create", "cnaps", "--currency", "CNY", "--business-date", DAY, "--sessions")
    append(client, "cnaps", [declaration(bank, 70_000_000) for bank in BANKS])
    cluster["a1"].says("account", "declare", "SETTLEMENT", *journal, "--role", "settlement", "--participant", "TERCET")
    append(client, "cnaps", payments("first", 40))
    cluster["a1"].says("session", "close", "1", *journal)
    cluster["a1"].says("settle", "prepare", "1", *journal, "--anyway")
    cluster["a1"].says("settle", "final", "1", *journal, "--reference", "RTGS-4711")
    cluster["a1"].says("day", "cut", *journal, "--closing", DAY, "--next", NEXT_DAY)
    cluster["a1"].says("day", "seal", DAY, *journal, "--close-late")
    wanted = payment("ord-1", BANKS[0], BANKS[2], 1_250_000, references={"uetr": UETR, "end_to_end_id": "E2E-7"})
    append(client, "cnaps", [wanted, *payments("second", 90), payment("too-much", BANKS[1], BANKS[0], 10**12)], NEXT_DAY)
    cluster["a1"].says("reverse", *journal, "--key", "ord-1")
    cluster["a1"].says("journal", "create", "edge", "--currency", "CNY", "--business-date", DAY)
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
        cluster["a1"].says("access", "apply", str(dir / "access.toml"), certs="human-security")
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
            "endpoint": cluster.endpoints,
            "chromium": shutil.which("chromium"),
            "pictures": sys.argv[1] if len(sys.argv) > 1 else None,
        }
        subprocess.run(["node", str(Path(__file__).parent / "console/browser.cjs"), json.dumps(setting)], check=True, timeout=900)
        cluster.extra[0].send_signal(signal.SIGINT)
        assert [process.wait(60) for process in cluster.extra] == [0, 0], "a console ends cleanly on SIGINT and on SIGTERM"
    return "five screens and a node's page in two languages and widths, with all nodes, without a zone, with only c1, and with none"
