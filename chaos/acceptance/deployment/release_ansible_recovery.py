"""With TLS and approvals, at most 10 commands lead from a dead city to a finished recovery. Each is one that Tercet has printed.

The city's nodes are encrypted, and have acknowledged payments that neither the remote site nor the backup holds. In a second disaster one machine
stays dead at first, and comes back later.

Invariant: after each recovery, the journal has every acknowledged payment exactly once.
"""

import json
import re

import pytest
from kit import is_setup, wait_for
from kit.installation import declare_accounts, package, payment_line
from kit.machines import blocks_of, isolate
from kit.playbooks import BEGIN, PEOPLE, changed, pids, play, set_up, tercet, voters, wait_until_safe

COMMANDS_MAX = 10
CITY = ("a1", "a2", "b1", "b2")
RUN = "tercet recovery run"
# a1 and c2 get their keys from the playbook.
KEYS = """
own_options:
  hosts:
    a2: {tercet_options: --key-file /etc/city.key}
    b1: {tercet_options: --key-command "cat /etc/city.key"}
    b2: {tercet_options: --key-command "cat /etc/city.key"}
    c1: {tercet_options: --unencrypted}
"""
JOURNAL = """
for who in human/clearing.1 svc/gateway-1; do tercet certs client --ca safe/ca --out certs/${who#*/} $who; done
. ./env; tercet journal create interbank --no-sessions --class city --currency CNY --business-date 2026-01-05 --certs certs/clearing.1
"""


class Operators:
    """The people at ops, whose shell has read the file env. `typed` has all their commands."""

    def __init__(self, ops):
        self.ops, self.typed = ops, []

    def type(self, command, code=0):
        self.typed.append(command)
        print(f"{len(self.typed):2} {command}", flush=True)
        said = self.ops.sh(f". ./env; set +e; {command} 2>&1; echo $?", timeout=1800)
        assert said.splitlines()[-1] == str(code), said[-5000:]
        return said

    def follow(self, advice, code=0):
        """Runs the commands below "Next:", and returns the output of the last one, which ends with `code`."""
        signers = iter(("ops.2", "ops.3"))
        commands = re.findall(r"^ +((?:tercet|ansible-playbook) .*)$", advice.split("Next:")[1].split("Meanwhile")[0], re.MULTILINE)
        assert commands, advice[-3000:]
        *first, last = [one + (f" --certs certs/{next(signers)}" if " approval sign " in one else "") for one in commands]
        for command in first:
            self.type(command)
        return self.type(last, code)

    def take_over(self):
        """The first advice obtains an approval, and the second uses it."""
        for _ in range(2):
            self.follow(self.type(RUN, 6))


def install(ops, nodes):
    for name in CITY:
        nodes[name].sh("head -c 32 /dev/urandom | base64 > /etc/city.key")
    ops.sh(f"mount safe; echo '{KEYS}' >> hosts.yml")
    play(ops, f"deploy.yml {BEGIN}")
    assert ops.sh("ls safe/nodes").split() == ["a1.key", "c2.key"]
    assert [name for name, node in nodes.items() if not (node.disk / name / "KEY").exists()] == ["c1"]
    ops.sh(blocks_of("Install a cluster")[1] + PEOPLE + JOURNAL + declare_accounts("interbank") + "umount safe")


def pay(ops, prefix):
    keys = [f"{prefix}-{number}" for number in range(10)]
    (ops.home / "payments").write_text("\n".join(map(payment_line, keys)))
    tercet(ops, "append --journal interbank --file payments --certs certs/gateway-1")
    return keys


def booked(ops):
    lines = map(json.loads, tercet(ops, "read --journal interbank --certs certs/audit.1 --endpoint c1:7201").splitlines())
    return sorted(line["entry"]["key"] for line in lines if not line.get("refused") and not is_setup(line["entry"]["key"]))


def statuses(ops):
    return [node["status"] for node in json.loads(tercet(ops, "status --json --endpoint c1:7201"))["nodes"] if node.get("status")]


def lose_city(ops, nodes, name):
    """Returns the keys that the city has acknowledged before it lost its link, and after."""
    wait_for("the city leads", lambda: any(own["groups"][0]["role"] == "leader" for own in statuses(ops) if own["node"] in CITY), pause=1)
    safe = pay(ops, f"{name}-safe")
    wait_for("the remote site has them", lambda: safe[-1] in tercet(ops, "read --journal interbank --class geo --certs certs/audit.1"), pause=1)
    ops.sh("systemctl stop tercet-backup")
    for node in CITY:
        for remote in ("c1", "c2"):
            nodes[node].sh(f"ip route add blackhole {nodes[remote].address}")
    lost = pay(ops, f"{name}-lost")
    for node in CITY:
        nodes[node].switch_off()
    ops.sh("systemctl start tercet-backup")
    wait_for("c1 has noticed", lambda: "can take over" in tercet(ops, "recovery status || true"), patience=120, pause=2)
    return safe, lost


def power_returns(ops, nodes, names):
    def fenced():
        return {own["node"] for own in statuses(ops) if own["standing"] == "fenced"}

    for name in names:
        nodes[name].switch_on()
    wait_for(f"{names} are fenced", lambda: fenced() == set(names), patience=120, pause=2)


def first_disaster(ops, nodes):
    safe, lost = lose_city(ops, nodes, "first")
    people = Operators(ops)
    people.take_over()
    assert booked(ops) == safe
    power_returns(ops, nodes, CITY)
    people.type("mount safe")
    assert "FINISHED: every acknowledged entry is booked" in people.follow(people.type(RUN, 6))
    assert len(people.typed) <= COMMANDS_MAX
    assert not ops.sh("find /root /tmp -name '*.seg' || true"), "no copy of an old log is left"
    assert booked(ops) == sorted(safe + lost) and voters(ops) == set(nodes)
    return len(people.typed)


def repeat(ops, nodes):
    running = pids(nodes)
    said = play(ops, "recover.yml -e site=east")
    assert not changed(said) and "every acknowledged entry is booked" in said and pids(nodes) == running
    play(ops, "recover.yml -e site=east --limit ops", refusal="name a site")
    play(ops, "recover.yml -e site=east -e tercet_salvage_dir=/root/mistyped", refusal="/root/mistyped, which is not a directory")


def second_disaster(ops, nodes):
    wait_until_safe(ops)
    before = booked(ops)
    safe, lost = lose_city(ops, nodes, "second")
    people = Operators(ops)
    people.take_over()
    power_returns(ops, nodes, CITY[:-1])
    said = people.follow(people.type(RUN, 6), code=2)
    playbook = people.typed[-1]
    assert "NOT REACHED: b2" in said and "b2" not in voters(ops), said[-3000:]
    assert booked(ops) == sorted(before + safe + lost), "salvage does not wait for the dead machine"

    power_returns(ops, nodes, ["b2"])
    assert "FINISHED: every acknowledged entry is booked" in people.type(f"{playbook} -e gather=true")
    assert booked(ops) == sorted(before + safe + lost) and voters(ops) == set(nodes)
    assert len(list(ops.home.glob("salvage/*/NODE"))) == 8
    for name in CITY:
        key = nodes[name].sh(f"test -f /var/lib/tercet/{name}/KEY; cat /etc/city.key").strip()
        assert not ops.sh(f"grep -rlF '{key}' /root /tmp || true"), "a node's key stays on the node"


@pytest.mark.long
@pytest.mark.root
@pytest.mark.patient
@pytest.mark.stage("recovery")
def trial(dir):
    ops, nodes = set_up(dir, package(dir))
    install(ops, nodes)
    commands = first_disaster(ops, nodes)
    repeat(ops, nodes)
    second_disaster(ops, nodes)
    return f"{commands} commands from the dead city to a finished recovery, and a second disaster"


def setup_module():
    isolate(servers=True)
