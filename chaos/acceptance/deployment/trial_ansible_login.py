"""recover.yml gathers with the login that Ansible uses, wherever its settings come from, and check.yml tries that login.

Invariant: nothing is connected to. `ssh` is a mock that records what OpenSSH makes of its arguments, and runs the command here.
"""

import json
import os
import shutil
import subprocess
import sys

import pytest
from kit import ROOT

PLAYBOOKS = ROOT / "node/deploy/ansible"
SETTINGS = ("hostname", "port", "user", "identityfile", "proxyjump", "proxycommand", "stricthostkeychecking", "connecttimeout")
SSH = """#!/usr/bin/env bash
# Ansible passes its command as one argument, and gather.py as two.
if [[ $* == *old-directories* ]]; then caller=gather words=2; else caller=ansible words=1; fi
settings=$(ssh -G -F none "${@:1:$#-words}")
echo "$settings" > "$0.$caller"
[ $caller = ansible ] || eval "${GATHER_FAULT:-}"
exec sh -c "${*:$#-words+1}"
"""
SHARED = {
    "ansible_host": "127.0.0.1",
    "ansible_ssh_executable": "{{ inventory_dir }}/ssh-{{ inventory_hostname }}",
    "ansible_python_interpreter": sys.executable,
    "tercet_dir": "{{ inventory_dir }}",
    "keys_dir": "{{ inventory_dir }}/my keys",
    "bastion": "127.0.0.9",
}
HOSTS = {
    "plain": {},
    "templated": {
        "ansible_user": "{{ 'o' ~ 'ps' }}",
        "ansible_port": "{{ 2000 + 22 }}",
        "ansible_ssh_private_key_file": "{{ keys_dir }}/ops",
        "ansible_ssh_common_args": "-o ProxyJump={{ bastion }}",
        "ansible_host_key_checking": "{{ 1 == 2 }}",
    },
    "aliases": {"ansible_ssh_host": "127.0.0.{{ 1 + 1 }}", "ansible_port": 1, "ansible_ssh_port": 2, "ansible_ssh_user": "old", "ansible_ssh_timeout": 3},
    "precedence": {"ansible_port": 3, "ansible_ssh_extra_args": "-o Port=4 -o User=late -o 'ProxyCommand=ssh -W %h:%p {{ bastion }}'"},
}


def run_playbook(dir, playbook, *flags, fault=""):
    env = os.environ | {"ANSIBLE_PIPELINING": "1", "ANSIBLE_HOME": str(dir / "home"), "LC_ALL": "C.UTF-8", "GATHER_FAULT": fault}
    command = ["ansible-playbook", "-i", "hosts.json", "--user", "flag", "--private-key", "flag.key", dir / "playbooks" / playbook, *flags]
    return subprocess.run(command, cwd=dir, env=env, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)


def assert_same_logins(dir, playbook):
    done = run_playbook(dir, playbook)
    assert done.returncode == 0, done.stdout
    for host in HOSTS:
        records = [dir / f"ssh-{host}.{caller}" for caller in ("ansible", "gather")]
        expected, found = ([line for line in record.read_text().splitlines() if line.startswith(SETTINGS)] for record in records)
        assert expected and found == expected, host
        records[1].unlink()


@pytest.mark.long
@pytest.mark.root
@pytest.mark.stage("ansible")
def trial(dir):
    playbooks = shutil.copytree(PLAYBOOKS, dir / "playbooks")
    # The survey needs real machines.
    (playbooks / "roles/tercet/tasks/check.yml").write_text("[]")
    tasks = [{"raw": "true"}, {"import_role": {"name": "tercet", "tasks_from": "gather"}}]
    (playbooks / "gather.yml").write_text(json.dumps([{"hosts": "all", "gather_facts": False, "tasks": tasks}]))
    hosts = HOSTS | {"local": {"ansible_connection": "local"}}
    (dir / "hosts.json").write_text(json.dumps({"tercet_nodes": {"hosts": hosts, "vars": SHARED}}))
    for host in HOSTS:
        (dir / f"ssh-{host}").write_text(SSH)
        (dir / f"ssh-{host}").chmod(0o700)

    assert_same_logins(dir, "gather.yml")
    assert_same_logins(dir, "check.yml")
    for fault, said in [("echo Permission denied >&2; exit 255", "Permission denied"), ("echo Welcome", "Welcome")]:
        done = run_playbook(dir, "check.yml", "--limit", "plain", fault=fault)
        assert done.returncode != 0 and "could not copy" in done.stdout and said in done.stdout, done.stdout

    # The other playbooks do not need this login. Only their first play is run.
    for name in ("prepare.yml", "renew.yml", "upgrade.yml"):
        (playbooks / name).write_text((playbooks / name).read_text().split("\n\n")[0])
        done = run_playbook(dir, name, "--limit", "plain", fault="exit 255")
        assert done.returncode == 0 and "could not copy" in done.stdout, done.stdout
