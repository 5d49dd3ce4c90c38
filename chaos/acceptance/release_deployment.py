"""docs/deployment.md, followed word for word on six machines with the installed deb, ends in a monitored TLS cluster with a backup.

`systemctl` and `scp` are stand-ins. Afterwards comes the second day: the package is installed again and removed, and a node restarts.
"""

import json
import shutil
import sys
from pathlib import Path

from harness import NODES, ROOT, TERCET, run, wait_for
from machines import Machine, blocks_of, isolate, sh

SCP = """#!/bin/bash
to=${!#}
exec cp "${@:1:$#-1}" "$MACHINES/${to%:}/home"
"""
# One shell's variables last from block to block.
RESUME, SUSPEND = "[ ! -f ~/.exports ] || . ~/.exports\n", "\nexport -p > ~/.exports"


def boot(dir):
    machines = {name: Machine(dir, name, number) for name, number, _ in [*NODES, ("ops", 9, None)]}
    for machine in machines.values():
        machine.resolve({name: other.address for name, other in machines.items()})
        stand_ins = {"scp": SCP, "systemctl": f'#!/bin/sh\nexec {sys.executable} {Path(__file__).resolve().with_name("systemctl.py")} "$@"\n'}
        for name, text in stand_ins.items():
            (machine.dir / name).write_text(text)
            machine.sh(f"install {machine.dir / name} /usr/local/bin/")
    return machines


def query(ops, expression):
    """The series that Prometheus has for an expression, or None while it starts."""
    answer = ops.sh(f"promtool query instant -o json http://localhost:9090 '{expression}' || echo null")
    return json.loads(answer)


def pid(machine, unit):
    return int(machine.sh(f"systemctl show --property=MainPID --value {unit}"))


def trial(dir):
    sh(f"'{ROOT}/node/deploy/package' --binary '{TERCET}' --out {dir}/packages deb")
    machines = boot(dir)
    ops = machines.pop("ops")
    shutil.copy(next(dir.glob("packages/*.deb")), ops.home)
    blocks = blocks_of("Install a cluster")
    assert len(blocks) == 8, blocks
    for block in blocks:
        assert block.startswith(("# On ops\n", "# On each node")), block
        for machine in machines.values() if block.startswith("# On each") else [ops]:
            print(f"{machine.name}: {machine.sh(RESUME + block + SUSPEND)}", flush=True)

    report = json.loads((ops.home / "first-report/report.json").read_text())
    assert report["verdict"] == "passed", report["verdict"]
    restored = json.loads((ops.home / "first-restore/report.json").read_text())
    assert restored["verdict"] == "passed" and ("acceptance", 1) in [(one["name"], one["last_seq"]) for one in restored["journals"]], restored
    # Without the removable disk, ops has no key of a CA or a node, and the running backup does without safe.key.
    shutil.move(ops.home / "safe", dir / "safe")
    assert not [*ops.home.rglob("*-ca.key"), *ops.home.rglob("safe.key"), *ops.home.glob("certs/[abc][12]")]
    ops.sh(RESUME + "tercet journal create interbank --currency CNY --business-date 2026-01-05 --certs certs/clearing.1")
    ops.sh(RESUME + "tercet append --journal interbank --file first.json --certs certs/gateway-1")
    assert "PERMISSION_DENIED" in ops.sh(RESUME + "tercet append --journal interbank --file first.json --json --certs certs/audit.1 2>&1 || true")
    for name, machine in machines.items():
        status = Path(f"/proc/{pid(machine, f'tercet@{name}')}/status").read_text()
        assert "Uid:\t0\t" not in status and "Seccomp:\t2" in status, status
        for line in (machine.dir / f"tercet@{name}.log").read_text().splitlines():
            assert line.startswith("systemctl:") or isinstance(json.loads(line), dict), line
    assert pid(ops, "tercet-backup"), "the backup runs"
    # After the run by hand, the backup would be stale only after a day.
    fresh = "tercet_backup_age_seconds < tercet_backup_stale_after_seconds and tercet_backup_stale_after_seconds < 3600"
    wait_for("Prometheus sees the running backup at five nodes", lambda: len(query(ops, fresh) or []) == 5, pause=1)
    watched = 'count by (who) (tercet_service_certificate_expires_in_seconds{who=~"svc/(backup|gateway-1|prometheus)"} > 80 * 86400)'
    wait_for("Prometheus watches the services' certificates", lambda: len(query(ops, watched) or []) == 3, pause=1)
    wait_for("no alert is pending or fires", lambda: query(ops, "ALERTS") == [], pause=1)
    assert "error" in ops.sh("tercet status --endpoint a1:7201 --timeout 2 --json 2>&1 || true"), "no answer without a certificate"

    a1 = machines["a1"]
    before = pid(a1, "tercet@a1")
    a1.sh("dpkg -i tercet_*.deb; systemctl reload tercet@a1")
    assert pid(a1, "tercet@a1") == before, "neither a package nor a reload ends a node"
    a1.sh("systemctl stop tercet@a1; dpkg --purge tercet; test ! -e /usr/bin/tercet")
    wait_for("a rule notices the stopped node", lambda: query(ops, 'ALERTS{alertname="TercetNodeDown"}') or None, pause=1)
    a1.sh("dpkg -i tercet_*.deb; systemctl start tercet@a1")
    read = RESUME + "tercet read --journal drill_probe --to 1 --local --endpoint a1:7201 || true"
    wait_for("a1 has kept its data and settings", lambda: "chainHash" in ops.sh(read) or None, pause=0.5)
    return "eight steps, a payment, both drills, and a second installation"


if __name__ == "__main__":
    isolate()
    run(trial)
