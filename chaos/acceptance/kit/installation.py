"""Installs a cluster on machines as docs/operate/install.md describes it."""

import json
import os
import shutil
from pathlib import Path

from kit import ROOT, SIX_NODES, TERCET
from kit.entries import declaration, payment
from kit.machines import Server, blocks_of, introduce, sh

EXAMPLE = ROOT / "node/deploy/ansible/example"
ENV = "export TERCET_ENDPOINT=a1:7201,b1:7201,c1:7201 TERCET_CERTS=/root/certs/ops.1\n"
# Long election time-outs, so that a busy machine keeps its leaders.
EDIT = "sed -i 's/= 30.0/= 300.0/g' topology.toml" if os.environ.get("TERCET_TRIAL_PATIENT") else "true"
# What the page leaves to other pages.
CERTIFICATES = """
mkdir safe
tercet certs init --ca safe/ca --cluster clearing
tercet certs node --ca safe/ca --topology topology.toml --out certs
for who in human/{ops.1,sec.1,clearing.1,audit.1} svc/gateway-1; do tercet certs client --ca safe/ca --valid 90d --out "certs/${who#*/}" "$who"; done
tercet certs client --ca safe/ca --valid 90d --out backup svc/backup
for node in a1 a2 b1 b2 c1 c2; do scp -r topology.toml "certs/$node" "$node:"; done
"""
FIRST_BACKUP = """
tercet keys new backup/backup.key
tercet keys new safe/safe.key
tercet backup run --once --to /var/lib/tercet-backup --key-file backup/backup.key --key-file safe/safe.key --certs backup
"""


def package(dir):
    return Path(sh(f"'{ROOT}/node/deploy/package' --binary '{TERCET}' --out {dir}/packages deb", timeout=900).strip())


def boot(dir):
    """The machine ops, and those of the nodes by name."""
    nodes = {name: Server(dir, name, number) for name, number, _ in SIX_NODES}
    ops = Server(dir, "ops", 9)
    introduce(ops, [ops, *nodes.values()])
    return ops, nodes


def install_by_hand(ops, nodes, deb, founding=None):
    """`founding` takes the place of the page's `tercet init`."""
    on_each_node, init, on_ops = blocks_of("Install by hand")
    for machine in (ops, *nodes.values()):
        shutil.copy(deb, machine.home)
        machine.sh("dpkg -i tercet_*.deb")
    for name in ("topology.toml", "access.toml"):
        shutil.copy(EXAMPLE / name, ops.home)
    ops.sh(EDIT + CERTIFICATES)
    for node in nodes.values():
        node.sh(on_each_node)
    ops.sh(founding or init)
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


def payment_line(key):
    return json.dumps(payment(key, "A", "B", 100))


def declare_accounts(journal):
    """The command that declares the accounts of `payment_line`."""
    lines = "\n".join(json.dumps(declaration(name)) for name in "AB")
    return f"echo '{lines}' | tercet append --journal {journal} --file - --certs certs/clearing.1\n"
