"""The installation by hand of docs/deployment.md, on six machines with systemd and the deb, ends in a TLS cluster with a backup and its timers.

Afterwards the package is installed again and removed, a node is killed, and a restored cluster runs in the same units beside the original.
"""

import json
import os
import shutil
from pathlib import Path

import pytest
from harness import NODES, ROOT, TERCET, run, wait_for
from machines import Server, blocks_of, introduce, isolate, sh

EXAMPLE = ROOT / "node/deploy/ansible/example"
ENV = "export TERCET_ENDPOINT=a1:7201,b1:7201,c1:7201 TERCET_CERTS=/root/certs/ops.1\n"
# Long election time-outs, so that a busy machine keeps its leaders.
EDIT = "sed -i 's/= 30.0/= 300.0/g' topology.toml" if os.environ.get("TERCET_TRIAL_PATIENT") else "true"
POSTINGS = [{"account": account, "side": side, "amount": "100", "currency": "CNY"} for account, side in (("A", "DEBIT"), ("B", "CREDIT"))]

# What the page leaves to other pages.
CERTIFICATES = """
mkdir safe
tercet certs init --ca safe/ca --cluster clearing
tercet certs node --ca safe/ca --topology topology.toml --out certs
for who in human/{ops.1,sec.1,clearing.1,audit.1} svc/gateway-1; do tercet certs client --ca safe/ca --valid 90d --out "certs/${who#*/}" "$who"; done
tercet certs client --ca safe/ca --valid 90d --out backup svc/backup
for node in a1 a2 b1 b2 c1; do scp -r topology.toml "certs/$node" "$node:"; done
"""
FIRST_BACKUP = """
tercet access apply access.toml --certs certs/sec.1 --timeout 120
tercet keys new backup/backup.key
tercet keys new safe/safe.key
tercet backup run --once --to /var/lib/tercet-backup --key-file backup/backup.key --key-file safe/safe.key --certs backup
"""
RESTORE = """
tercet backup run --once --to /var/lib/tercet-backup --key-file backup/backup.key --certs backup
sed 's/"clearing"/"corrected"/; s/:7\\([123]\\)01/:8\\101/' topology.toml > new.toml
tercet restore plan --from /var/lib/tercet-backup --key-file safe/safe.key --topology new.toml --out plan.json
tercet certs init --ca safe/new --cluster corrected
tercet certs node --ca safe/new --topology new.toml --out new
tercet certs client --ca safe/new --out new/audit.1 human/audit.1
for node in a1 a2 b1 b2 c1; do
    tar -c -C /var/lib tercet-backup -C /root plan.json new.toml backup/backup.key "new/$node" | ssh "$node" tar -x
done
"""
RESTORED_NODE = """
node=$(hostname -s)
tercet restore run plan.json --from tercet-backup --node $node --data-dir /var/lib/tercet/corrected/$node --key-file backup/backup.key
install -m 0644 new.toml /etc/tercet/
install -D -m 0640 -g tercet -t /etc/tercet/restored new/$node/*.pem
cat > /etc/tercet/restored.env << END
TERCET_TOPOLOGY=/etc/tercet/new.toml
TERCET_NODE=$node
TERCET_DATA_DIR=/var/lib/tercet/corrected/$node
TERCET_OPTIONS="--bind 0.0.0.0"
END
systemctl start tercet@restored
"""


def payment(key):
    return json.dumps({"key": key, "kind": "PAYMENT", "businessDate": "2026-01-05", "postings": POSTINGS})


def package(dir):
    return Path(sh(f"'{ROOT}/node/deploy/package' --binary '{TERCET}' --out {dir}/packages deb", timeout=900).strip())


def boot(dir):
    """The machine ops, and those of the nodes by name."""
    nodes = {name: Server(dir, name, number) for name, number, _ in NODES}
    ops = Server(dir, "ops", 9)
    introduce(ops, [ops, *nodes.values()])
    return ops, nodes


def install_by_hand(ops, nodes, deb, is_level_two=False):
    """The release of level 2 has no timers, and no role `deliverer`."""
    on_each_node, on_ops = blocks_of("Install by hand")
    for machine in (ops, *nodes.values()):
        shutil.copy(deb, machine.home)
        machine.sh("dpkg -i tercet_*.deb")
    for name in ("topology.toml", "access.toml"):
        shutil.copy(EXAMPLE / name, ops.home)
    if is_level_two:
        on_ops = on_ops.replace(" tercet-backup-{prune,verify}.timer", "")
        ops.sh("sed -i s/deliverer/reader/ access.toml")
    ops.sh(EDIT + CERTIFICATES)
    for node in nodes.values():
        node.sh(on_each_node)
    ops.sh(ENV + FIRST_BACKUP + on_ops)


def check_timers(ops):
    """Both are scheduled, both jobs work, and verify fails its unit when an object is damaged."""
    for job in ("prune", "verify"):
        assert ops.sh(f"systemctl show --property=NextElapseUSecRealtime --value tercet-backup-{job}.timer").strip(), job
        ops.sh(f"systemctl is-enabled tercet-backup-{job}.timer; systemctl start tercet-backup-{job}")
    wrapped = next(file for file in (ops.root / "var/lib/tercet-backup").glob("*/keys/**/*") if file.is_file())
    whole = wrapped.read_bytes()
    wrapped.write_bytes(whole[:-8] + bytes(8))
    assert ops.sh("systemctl start tercet-backup-verify || systemctl is-failed tercet-backup-verify") == "failed\n"
    wrapped.write_bytes(whole)
    ops.sh("systemctl start tercet-backup-verify")


@pytest.mark.long
@pytest.mark.root
@pytest.mark.stage("deployment")
def trial(dir):
    deb = package(dir)
    ops, nodes = boot(dir)
    install_by_hand(ops, nodes, deb)
    ops.sh(ENV + "tercet journal create interbank --currency CNY --business-date 2026-01-05 --certs certs/clearing.1")
    ops.sh(ENV + f"echo '{payment('first')}' | tercet append --journal interbank --file - --certs certs/gateway-1")
    for name, node in nodes.items():
        status = node.sh(f"cat /proc/{node.pid(f'tercet@{name}')}/status")
        assert "Uid:\t0\t" not in status and "Seccomp:\t2" in status, status
    check_timers(ops)
    assert ops.pid("tercet-backup"), "the backup runs"

    a1 = nodes["a1"]
    before = a1.pid("tercet@a1")
    a1.sh("dpkg -i tercet_*.deb; systemctl reload tercet@a1")
    assert a1.pid("tercet@a1") == before, "neither a package nor a reload ends a node"
    a1.sh(f"kill -KILL {before}")
    wait_for("systemd starts a killed node again", lambda: a1.pid("tercet@a1") not in (0, before), pause=0.5)
    a1.sh("systemctl stop tercet@a1; dpkg --purge tercet; test ! -e /usr/bin/tercet; dpkg -i tercet_*.deb; systemctl start tercet@a1")
    read = "tercet read --journal interbank --local --endpoint {} --certs {} || true"
    wait_for("a1 has kept its data and settings", lambda: '"first"' in ops.sh(read.format("a1:7201", "certs/audit.1")), pause=0.5)

    ops.sh(ENV + RESTORE)
    for node in nodes.values():
        node.sh(RESTORED_NODE)
    wait_for("the restored cluster serves", lambda: '"first"' in ops.sh(read.format("c1:8201", "new/audit.1")), pause=0.5)
    return "a cluster by hand, its timers, a second installation, and a restored cluster beside it"


def setup_module():
    isolate(servers=True)


if __name__ == "__main__":
    run(trial)
