"""Runs the installed playbooks on the machine ops, as an operator does."""

import json
import re
import shutil
import subprocess

from kit import wait_for
from kit.installation import EDIT, boot

PLAYBOOKS = "/usr/share/tercet/ansible"
BEGIN = "-e tercet_begin_cluster=true"
PAUSE_GEO = "-e tercet_pause_geo=true"
PEOPLE = "for who in ops.2 ops.3 audit.1; do tercet certs client --ca safe/ca --out certs/$who human/$who; done"
STORE = "/var/lib/tercet-backup"


def start(ops, call):
    script = f"echo $$ > playbook.pid; exec ansible-playbook {PLAYBOOKS}/{call}"
    command = [*ops.enter, "setsid", "--wait", "bash", "-c", script]
    return subprocess.Popen(command, env=ops.env, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def play(ops, call, refusal=None):
    """Runs a playbook to its end, and returns its output. It must succeed, or else fail with these words."""
    process = start(ops, call)
    said = process.communicate(timeout=1800)[0]
    if refusal:
        assert process.returncode != 0 and refusal in " ".join(said.split()), f"{call}: no refusal with {refusal!r}\n{said[-5000:]}"
    else:
        assert process.returncode == 0 and "PLAY RECAP" in said, f"{call}: exit code {process.returncode}\n{said[-5000:]}"
    print(f"{call}: {refusal or changed(said)}", flush=True)
    return said


def changed(said):
    """The machines on which a run has changed something."""
    return sorted(re.findall(r"^(\S+) +: ok=\d+ +changed=[1-9]", said, re.MULTILINE))


def play_twice(ops, call):
    said = play(ops, call)
    assert changed(said), f"{call} has changed nothing"
    again = play(ops, call)
    assert not changed(again), again
    return said


def kill_after(ops, call, task, host):
    """Kills a playbook with all its processes as soon as this task has changed this host."""
    process, lines, is_in_task = start(ops, call), [], False
    for line in process.stdout:
        lines.append(line)
        if line.startswith("TASK"):
            is_in_task = task in line
        if is_in_task and re.match(rf"changed: \[{host}\b", line):
            ops.sh('kill -KILL -- "-$(cat playbook.pid)"')
            process.wait()
            print(f"{call}: killed after {task!r} on {host}", flush=True)
            return
    raise AssertionError(f"{call} has not come to {task!r} on {host}\n{''.join(lines[-60:])}")


def pids(nodes):
    return {name: node.pid(f"tercet@{name}") for name, node in nodes.items()}


def tercet(ops, arguments):
    return ops.sh(f". ./env; tercet {arguments}")


def voters(ops):
    members = map(json.loads, tercet(ops, "member list --json").splitlines())
    return {member["node"] for member in members if member["role"] == "voter"}


def query(ops, expression):
    """The series that Prometheus has for an expression; none while it starts."""
    return json.loads(ops.sh(f"promtool query instant -o json http://localhost:9090 '{expression}' || echo null")) or []


def equip(dir, ops, deb):
    """Gives ops the package, the backup's disk, and the safe, which is not mounted."""
    ops.attach(dir / "backup", STORE, "nofail")
    ops.attach(dir / "safe", "/root/safe", "noauto")
    ops.reboot()
    shutil.copy(deb, ops.home)
    ops.sh("dpkg -i tercet_*.deb")


def set_up(dir, deb):
    ops, nodes = boot(dir)
    equip(dir, ops, deb)
    ops.sh("cp /usr/share/tercet/ansible/example/* .\n" + EDIT)
    return ops, nodes


def wait_until_safe(ops):
    wait_for("payments are safe", lambda: tercet(ops, "health > /dev/null && echo safe || true") == "safe\n", patience=120, pause=1)
