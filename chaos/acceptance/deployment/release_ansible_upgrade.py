"""A cluster of the last release, installed by hand, is upgraded by the playbook under load. That is killed twice, and no payment fails.

    TERCET_RELEASED_DEB=... python chaos/acceptance release_ansible_upgrade

Invariant: each call of `tercet append` succeeds, in both classes, and every replica has exactly the payments that were sent.
"""

import contextlib
import json
import os
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit.installation import ENV, boot, install_by_hand, package, payment_line
from kit.machines import blocks_of, isolate
from kit.playbooks import kill_after, pids, play, play_twice, wait_until_safe

CLASSES = ("city", "geo")
BATCH = 20
RAISE = """
tercet certs client --ca safe/ca --out certs/recovery.1 human/recovery.1
for class in city geo; do
    tercet journal decide $class --accept-rules --floors unlimited --class $class --reason "the upgrade" --certs certs/clearing.1
done
tercet level raise --certs certs/recovery.1
"""


@contextlib.contextmanager
def load(ops):
    """Pays into a journal of each class with the released client, and checks all replicas afterwards."""
    ends = threading.Event()

    def pay(journal):
        sent = 0
        while not ends.wait(0.1):
            lines = "\n".join(payment_line(f"p-{number}") for number in range(sent, sent + BATCH))
            ops.sh(ENV + f"echo '{lines}' | ./released append --journal {journal} --file - --certs certs/gateway-1")
            sent += BATCH
        return sent

    for name in CLASSES:
        ops.sh(ENV + f"./released journal create {name} --class {name} --currency CNY --business-date 2026-01-05 --certs certs/clearing.1")
    with ThreadPoolExecutor() as threads:
        payers = {name: threads.submit(pay, name) for name in CLASSES}
        try:
            yield
        finally:
            ends.set()
    for name, payer in payers.items():
        records = [json.loads(line) for line in ops.sh(ENV + f"tercet read --journal {name} --certs certs/audit.1").splitlines()]
        paid = [record["entry"]["key"] for record in records if record["entry"]["kind"] == "PAYMENT" and not record.get("refused")]
        assert payer.result() > 20 * BATCH and paid == [f"p-{number}" for number in range(payer.result())]
        said = ops.sh(ENV + f"tercet verify --journal {name} --certs certs/audit.1")
        assert said.count(f"ok: {len(records):,} entries") == 6, said
        print(f"class {name}: {payer.result()} payments, none failed", flush=True)


@contextlib.contextmanager
def stating_level(machine, name, level):
    """Meanwhile the running node's directory looks like one of this level."""
    file = f"/var/lib/tercet/{name}/TOPOLOGY"
    machine.sh(f"cp -p {file} /root/TOPOLOGY; sed -i 's/^level = .*/level = {level}/' {file}")
    yield
    machine.sh(f"cp -p /root/TOPOLOGY {file}")


def runs(machine, unit):
    return machine.sh(f"/proc/{machine.pid(unit)}/exe --version")


@pytest.mark.long
@pytest.mark.root
@pytest.mark.patient
@pytest.mark.stage("ansible")
def trial(dir):
    deb = package(dir)
    ops, nodes = boot(dir)
    install_by_hand(ops, nodes, os.environ["TERCET_RELEASED_DEB"], founding=ENV + "tercet journal list --timeout 120")
    old = ops.sh("cp /usr/bin/tercet released; mkdir old; mv tercet_*.deb old; tercet --version")
    shutil.copy(deb, ops.home)
    new = ops.sh("dpkg -i tercet_*.deb > /dev/null; cp -n /usr/share/tercet/ansible/example/* .; tercet --version")
    assert new != old
    # Prometheus was not set up.
    ops.sh("sed -i '/^tercet_monitoring:/,$d; s|^    ansible_user: root|&\\n    tercet_operator_certs: /root/certs/ops.1|' hosts.yml")
    call = blocks_of("Replace the nodes", "operate/upgrade")[0].strip().rpartition("/")[2]

    def upgraded():
        return {name for name, node in nodes.items() if runs(node, f"tercet@{name}") == new}

    running = pids(nodes)
    with stating_level(nodes["c1"], "c1", 4):
        said = play(ops, call, refusal="c1 is at level 4")
    assert "0.5.0" in said and "--migrate" in said, said
    nodes["b2"].sh("cp /etc/tercet/b2.env .; sed -i 's/--bind/--restrict-metrics &/' /etc/tercet/b2.env")
    play(ops, call, refusal="Remove --restrict-metrics")
    nodes["b2"].sh("cp b2.env /etc/tercet")
    play(ops, call, refusal="has no access table")
    ops.sh(ENV + "./released access apply access.toml --certs certs/sec.1")

    with load(ops):
        nodes["c2"].sh("systemctl stop tercet@c2")
        play(ops, f"{call} --limit '!c2' -e tercet_spare_seconds=3", refusal="cannot spare c1")
        nodes["c2"].sh("systemctl start tercet@c2")
        running["c2"] = pids(nodes)["c2"]
        assert pids(nodes) == running and {node.sh("tercet --version") for node in nodes.values()} == {old}
        kill_after(ops, call, "Install the package", "b2")
        assert upgraded() == {"b1"}
        play(ops, f"{call} --limit tercet_nodes -e tercet_package=$(echo /root/old/*.deb)")
        assert not upgraded(), "the nodes can go back"
        kill_after(ops, call, "Restart the node", "c1")
        assert upgraded() == {"b1", "b2", "c1"}
        done = {name: pid for name, pid in pids(nodes).items() if name in upgraded()}
        play_twice(ops, call)
        assert upgraded() == set(nodes) and done.items() <= pids(nodes).items() and runs(ops, "tercet-backup") == new
        ops.sh(ENV + RAISE)
        play(ops, "deploy.yml", refusal="tercet_adopt")
        play(ops, "deploy.yml -e tercet_adopt=true")
    assert not any(list(node.disk.glob("*/KEY")) for node in nodes.values()), "nodes that have data get no key"
    wait_until_safe(ops)
    ops.sh("systemctl start tercet-backup-verify")
    ops.sh("tercet restore drill --from /var/lib/tercet-backup --key-file safe/safe.key --scratch /var/lib/tercet/scratch")
    return "an upgrade that was killed twice, a way back, and the playbooks' adoption of the cluster"


def setup_module():
    isolate(servers=True)
