"""The playbooks and units take nothing that is missing for a first installation, and report success only for services that work.

Disks are missing after a reboot, settings are mistyped, --limit hides the nodes, the machine ops is lost, and at last all nodes' disks are empty.
"""

import json

import pytest
from kit import wait_for
from kit.installation import package
from kit.machines import Server, blocks_of, introduce, isolate
from kit.playbooks import BEGIN, PAUSE_GEO, STORE, changed, equip, pids, play, query, set_up, tercet, wait_until_safe

ON_OPS = "deploy.yml --limit ops"
BRIEFLY = "-e tercet_service_seconds=25"


def install(ops, nodes):
    # Refused before anything connects to the store.
    bucket = {"tercet_backup_url": "s3://bank/ledger", "tercet_backup_environment": {"AWS_ACCESS_KEY_ID": "one"}}
    for pruning in ({}, {"AWS_REGION": "north"}, {"AWS_ACCESS_KEY_ID": "one"}):
        play(ops, f"prepare.yml --limit ops -e '{json.dumps(bucket | {'tercet_prune_environment': pruning})}'", refusal="Pruning deletes")
    bucket["tercet_prune_environment"] = {"AWS_ACCESS_KEY_ID": "two"}
    play(ops, f"prepare.yml --limit ops -e tercet_begin_ca=true -e '{json.dumps(bucket)}'", refusal="/root/safe is in /etc/fstab")
    assert not ops.sh("ls safe")
    ops.sh("mount safe")
    play(ops, "deploy.yml --limit tercet_nodes", refusal=f"If this is a new cluster, add {BEGIN}")
    assert not any(pids(nodes).values())
    ops.sh("echo '[[grants]]' > wrong.toml")
    play(ops, f"deploy.yml --limit tercet_nodes {BEGIN} -e tercet_access_file=/root/wrong.toml", refusal="access.toml")
    play(ops, f"deploy.yml --limit tercet_nodes {BEGIN}")
    play(ops, "prepare.yml --limit ops")
    ops.sh("cp topology.toml hosts.yml access.toml safe; umount safe")
    play(ops, ON_OPS, refusal="safe.key is missing")
    assert not ops.sh(f"find safe {STORE} -type f")
    ops.sh("mount safe")
    play(ops, f"{ON_OPS} -e '{json.dumps({'tercet_prune_environment': {'AWS_ACCESS_KEY_ID': 'two'}})}'")
    assert ops.sh("grep -l AWS_ACCESS_KEY_ID=two /etc/tercet/*.env | xargs stat -c '%n %a'") == "/etc/tercet/backup-prune.env 600\n"
    for playbook in ("rejoin.yml", "replace.yml"):
        play(ops, f"{playbook} -e node=a1 --limit ops", refusal="Name one node")


def mistype_settings(ops, nodes):
    """With the first setting a node exits. With the second it runs, and nobody reaches it."""

    def files():
        return [node.sh("cat /etc/tercet/*.env*") for node in nodes.values()]

    before, running = files(), pids(nodes)
    said = play(ops, f"deploy.yml {PAUSE_GEO} -e tercet_options=--key-fitler-mib=300", refusal="b1 were rolled back")
    assert "unexpected argument" in said
    play(ops, "deploy.yml --limit zone_b -e tercet_bind=127.0.0.1 -e tercet_wait_seconds=20", refusal="b1 were rolled back")
    assert files() == before and {name for name, pid in pids(nodes).items() if pid != running[name]} == {"b1"}
    for name in ("a1", "a2", "b1"):
        nodes[name].reboot()
    wait_until_safe(ops)


def break_services(ops):
    settings = ops.sh("cat /etc/tercet/backup.env")
    # Root can write there, and the unit cannot.
    play(ops, f"{ON_OPS} {BRIEFLY} -e tercet_backup_url=/root/store", refusal="settings were rolled back")
    assert ops.sh("cat /etc/tercet/backup.env") == settings
    tercet(ops, "backup forget --store /root/store --certs /etc/tercet/backup")
    ops.sh(f"chmod a-w {STORE}/*/points/*")
    play(ops, f"{ON_OPS} {BRIEFLY}", refusal="writes no restore point")
    ops.sh(f"chmod u+w {STORE}/*/points/*; sed -i 's/scheme: https/scheme: http/' /etc/prometheus/prometheus.yml; systemctl restart prometheus")
    play(ops, f"{ON_OPS} -e tercet_service_seconds=45", refusal="Prometheus does not scrape")
    ops.sh("sed -i 's/scheme: http/scheme: https/' /etc/prometheus/prometheus.yml")


def reboot_without_the_backup(dir, ops):
    (dir / "backup").rename(dir / "unplugged")
    ops.reboot()
    play(ops, ON_OPS, refusal=f"{STORE} is in /etc/fstab")
    assert not ops.pid("tercet-backup")

    ops.sh("sed -i /tercet-backup/d /etc/fstab")
    ops.reboot()
    wait_for("the service refuses", lambda: "--existing" in ops.sh("journalctl -u tercet-backup"), pause=1)
    ops.sh("mount safe")
    play(ops, ON_OPS, refusal="tercet_begin_backup=true")
    assert not ops.sh(f"find {STORE} -type f")

    play(ops, f"{ON_OPS} -e tercet_begin_backup=true")
    wait_for("the alert fires", lambda: query(ops, 'ALERTS{alertname="TercetBackupReplaced",alertstate="firing"}') or None, patience=120, pause=3)
    (dir / "unplugged").rename(dir / "backup")


def lose_ops(dir, lost, nodes, deb):
    lost.switch_off()
    running, points = pids(nodes), set((dir / "backup").glob("*/points/*/*"))
    ops = Server(dir / "new", "ops", 9)
    introduce(ops, [ops, *nodes.values()])
    equip(dir, ops, deb)
    ops.sh("cp /usr/share/tercet/ansible/example/* .")
    play(ops, ON_OPS, refusal="Mount the authorities")
    assert not ops.sh("ls safe")
    ops.sh("mount safe")
    play(ops, ON_OPS, refusal="If ops is lost")
    ops.sh(blocks_of("If ops is lost")[0], timeout=900)
    assert not changed(play(ops, ON_OPS)) and pids(nodes) == running
    (backup,) = json.loads(ops.sh(f"tercet backup list --from {STORE} --key-file safe/safe.key --json"))["clusters"]
    assert backup["opened"] and points < set((dir / "backup").glob("*/points/*/*"))
    return ops


def empty_the_disks(ops, nodes):
    """Whether the nodes are stopped or have started on the empty disks, not even the first run's command founds another cluster."""
    for name, node in nodes.items():
        node.sh(f"systemctl stop tercet@{name}; cd /var/lib/tercet; mv {name} away")
    play(ops, f"deploy.yml {BEGIN}", refusal="has been founded before")
    assert not any(pids(nodes).values())
    for node in nodes.values():
        node.reboot()
    wait_for("all nodes wait", lambda: tercet(ops, "status --json || true").count('"status"') == 6, pause=1)
    play(ops, f"deploy.yml {BEGIN}", refusal="has been founded before")
    assert "clusterId" not in tercet(ops, "status --json || true")

    for name, node in nodes.items():
        node.sh(f"systemctl stop tercet@{name}; cd /var/lib/tercet; rm -r {name}; mv away {name}")
    # A machine that has lost its key gets it from the safe.
    nodes["a1"].sh("rm /etc/tercet/a1.key")
    play(ops, "deploy.yml")


@pytest.mark.long
@pytest.mark.root
@pytest.mark.patient
@pytest.mark.stage("recovery")
def trial(dir):
    deb = package(dir)
    ops, nodes = set_up(dir, deb)
    install(ops, nodes)
    mistype_settings(ops, nodes)
    break_services(ops)
    reboot_without_the_backup(dir, ops)
    empty_the_disks(lose_ops(dir, ops, nodes, deb), nodes)
    return "wrong settings are rolled back, missing disks begin nothing, and ops is replaced"


def setup_module():
    isolate(servers=True)
