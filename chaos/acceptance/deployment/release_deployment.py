"""The installation by hand of docs/operate/install.md, on six machines with systemd and the deb, ends in a TLS cluster with a backup and its timers.

Afterwards the package is installed again and removed, a node is killed, and a restored cluster runs in the same units beside the original.
"""


import pytest
from kit import wait_for
from kit.installation import ENV, boot, check_timers, declare_accounts, install_by_hand, package, payment_line
from kit.machines import blocks_of, isolate

RESTORE = """
tercet backup run --once --to /var/lib/tercet-backup --key-file backup/backup.key --certs backup
sed 's/"clearing"/"corrected"/; s/:7\\([123]\\)01/:8\\101/' topology.toml > new.toml
tercet restore plan --from /var/lib/tercet-backup --key-file safe/safe.key --topology new.toml --out plan.json
tercet certs init --ca safe/new --cluster corrected
tercet certs node --ca safe/new --topology new.toml --out new
tercet certs client --ca safe/new --out new/audit.1 human/audit.1
for node in a1 a2 b1 b2 c1 c2; do
    tar -c -C /var/lib tercet-backup -C /root plan.json new.toml backup/backup.key "new/$node" | ssh "$node" tar -x
done
"""
RESTORED_NODE = """
node=$(hostname -s)
tercet restore run plan.json --from tercet-backup --node $node --data-dir /var/lib/tercet/corrected/$node --key-file backup/backup.key \\
    --anyway=plan-outdated --reason "a copy beside the original"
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


@pytest.mark.long
@pytest.mark.root
@pytest.mark.stage("deployment")
def trial(dir):
    deb = package(dir)
    ops, nodes = boot(dir)
    install_by_hand(ops, nodes, deb)
    ops.sh(blocks_of("Install by hand")[1])
    assert "PERMISSION_DENIED" in ops.sh(ENV + "tercet journal create mine --currency CNY --business-date 2026-01-05 2>&1 || true")
    ops.sh(ENV + "tercet journal create interbank --currency CNY --business-date 2026-01-05 --certs certs/clearing.1")
    ops.sh(ENV + declare_accounts("interbank"))
    ops.sh(ENV + f"echo '{payment_line('first')}' | tercet append --journal interbank --file - --certs certs/gateway-1")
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
