"""The console in Chromium, against five real nodes with TLS and roles. This makes the cluster, its data and its faults; console/browser.cjs looks.

    python chaos/acceptance console_browser [PICTURES]

Needs `chromium` and `node` 26 on PATH, and the packages of console/package.json in NODE_PATH. Screenshots go to the folder PICTURES.
"""

import base64
import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest
from kit import ALONE, DAY, NEXT_DAY, REMOTE_LINES, Cluster, Pki, create_by_command, eventually, set_cut, skip_part, wait_for
from kit.console import UETR, Browser, Json, append, declaration, get, payment, start_console
from kit.takeover import take_over

BANKS = ["ICBKCNBJ", "ABOCCNBJ", "BKCHCNBJ", "PCBCCNBJ", "COMMCNSH", "CMBCCNBS", "SPDBCNSH", "CIBKCNBJ"]
ROLES = {"svc/trial": "clearing-operator", "human/auditor": "auditor", "human/operator": "operator", "human/security": "security-admin"}
DRILL = 'name = "zone-loss"\nmode = "live"\ntargets = { rto = "2s" }\nmax_gap = "30s"\nsteps = [{ do = "fault", kind = "cut", zone = "a", for = "3s" }]'


def payments(prefix: str, count: int) -> list[Json]:
    return [payment(f"{prefix}-{n}", BANKS[n * n % 7], BANKS[(n * n % 7 + 1 + n % 5) % 8], 100_000 + n * 7_919_713 % 9_000_000) for n in range(count)]


def clear_a_day(cluster: Cluster) -> None:
    """A settled and sealed day, and a second one with a refusal and a reversal."""
    client, journal = cluster["a1"].client, ("--journal", "cnaps")
    cluster["a1"].says("journal", "create", "cnaps", "--currency", "CNY", "--business-date", DAY, "--class", "city")
    append(client, "cnaps", [declaration(bank, 70_000_000) for bank in BANKS])
    cluster["a1"].says("account", "declare", "SETTLEMENT", *journal, "--role", "settlement", "--participant", "TERCET")
    append(client, "cnaps", payments("first", 40))
    cluster["a1"].says("session", "close", "1", *journal)
    cluster["a1"].says("settle", "prepare", "1", *journal)
    cluster["a1"].says("settle", "final", "1", *journal, "--reference", "RTGS-4711")
    cluster["a1"].says("day", "cut", *journal, "--closing", DAY, "--next", NEXT_DAY)
    cluster["a1"].says("day", "seal", DAY, *journal, "--close-late")
    wanted = payment("ord-1", BANKS[0], BANKS[2], 1_250_000, references={"uetr": UETR, "end_to_end_id": "E2E-7"})
    append(client, "cnaps", [wanted, *payments("second", 90), payment("too-much", BANKS[1], BANKS[0], 10**12)], NEXT_DAY)
    cluster["a1"].says("reverse", *journal, "--key", "ord-1")
    create_by_command(cluster["a1"].endpoint, "edge", accounts=["<b>清算", "BANK-B"])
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


class Steps(Browser):
    def __init__(self, cluster: Cluster):
        self.cluster = cluster
        self.tracer: subprocess.Popen[bytes] | None = None

    def cut_a_link(self) -> None:
        set_cut([self.cluster.line["b1", "c1"], self.cluster.line["c1", "b1"]], True)

    def slow_a_disk(self) -> bool:
        """strace delays the return of b2's flushes. False: it may not attach to a process here."""
        node, flushes = self.cluster["b2"], "fdatasync,pwritev2"
        if shutil.which("strace"):
            delay = ["-e", f"trace={flushes}", "-e", f"inject={flushes}:delay_exit=120000"]
            self.tracer = tracer = self.cluster.spawn(["strace", "-f", "-qq", "-o", "/dev/null", *delay, "-p", str(node.pid)])
            wait_for("b2 flushes slowly", lambda: tracer.poll() is not None or eventually(node.client.status).flush_us >= 120_000)
            if tracer.poll() is None:
                return True
        skip_part("the slow disk: strace cannot attach to a node here")
        return False

    def hold_a_node_back(self) -> None:
        """The lines to c1 carry its heartbeats, but need minutes for these entries."""
        self.cluster.shape_lines(rate=30_000)
        node, text = self.cluster["a1"], lambda: base64.b64encode(os.urandom(16_000)).decode()
        node.says("journal", "create", "bulk", "--currency", "CNY", "--business-date", DAY, "--class", "city", "--no-sessions")
        for batch in range(20):
            append(node.client, "bulk", [{"key": f"bulk-{batch}-{n}", "kind": "NOTE", "payload": text()} for n in range(8)])

    def heal(self) -> None:
        self.cluster.cut_lines(False)
        self.cluster.shape_lines(rate=None)
        if self.tracer:
            self.tracer.terminate()
            self.tracer.wait()

    def place_holds(self) -> None:
        """A hold with each kind of deadline, which together use 85 % of a cap. Then the journal's time-out changes."""
        node = self.cluster["a1"]
        hold = lambda key, **more: append(node.client, "switch", [payment(key, "PAYER-BANK", "PAYEE-BANK", 2_125, kind="HOLD", **more)])
        amend = lambda *flags: node.says("journal", "amend", "--journal", "switch", *flags)
        node.says("journal", "create", "switch", "--currency", "CNY", "--business-date", DAY)
        append(node.client, "switch", [declaration("PAYER-BANK", 10_000), declaration("PAYEE-BANK", 0)])
        hold("endless")
        amend("--hold-timeout", "3h", "--own-hold-timeouts")
        hold("by-journal")
        hold("by-itself", hold={"timeout_seconds": 3_750})
        hold("by-date", expires_on=NEXT_DAY)
        amend("--hold-timeout", "5h")

    def take_over(self) -> None:
        take_over(self.cluster["c1"])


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
    # strace cannot see into io_uring.
    disk = "" if os.environ.get("TERCET_DISK") == "portable" else 'disk = "portable"'
    # A search is read once, and shows less without a leader. So a busy machine must not cause elections.
    timing = "heartbeat_ms = 250\nelection_min_ms = 1500\nelection_max_ms = 2500"
    with Cluster(dir, tls=True, tail="[drills]\nallow = true\n", storage=disk, timing=timing, lines=REMOTE_LINES) as cluster:
        pki: Pki = cluster.pki
        certs = {who: str(pki.client(who)) for who in ROLES if who != "svc/trial"}
        drill(cluster, dir / "reports")
        grants = [f'[[grants]]\nwho = "{who}"\nroles = ["{role}"]\n' for who, role in ROLES.items()]
        grants[0] += 'journals = ["*"]\n\n[[grants]]\nwho = "svc/trial"\nroles = ["operator"]\n'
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
            "endpoint": cluster.endpoints,
            "survivor": cluster["c1"].endpoint,
        }
        consoles = list(cluster.extra)
        Steps(cluster).look("screens", setting)
        consoles[0].send_signal(signal.SIGINT)
        assert [process.wait(60) for process in consoles] == [0, 0], "a console ends cleanly on SIGINT and on SIGTERM"
    return "five screens and a node's page in two languages and widths, with all nodes, with three faults, without a zone, with only c1, and with none"
