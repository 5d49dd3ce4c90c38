"""The five commands of docs/operate/install.md end in a monitored TLS cluster whose backup passes a drill, and the runbooks fit that cluster.

The machines run systemd and sshd. Certificates are renewed, the city fails back after a takeover, nodes are replaced, a zone takes the
place of another, and the backup is restored. Playbooks are repeated, some after they were killed, and none goes on while the cluster
cannot spare a node.
"""

import json
import re
import shutil

import pytest
from kit import ROOT, wait_for
from kit.installation import EDIT, boot, check_timers, package
from kit.machines import Server, blocks_of, introduce, isolate
from kit.playbooks import BEGIN, PAUSE_GEO, PEOPLE, changed, kill_after, pids, play, play_twice, query, tercet, voters

TAKE_OVER = """
. ./env; export TERCET_ENDPOINT=c1:7201
rm -f takeover*
hash=$(tercet takeover --plan | sed -n 's/.*--confirm //p') &&
tercet takeover --confirm $hash --ask takeover --reason "the city has no power" &&
tercet approval sign takeover --certs certs/ops.2 && tercet approval sign takeover --certs certs/ops.3 &&
tercet takeover --confirm $hash --approved takeover --sig takeover.ops.2.sig --sig takeover.ops.3.sig 2>&1 || true
"""
WRITE_OFF = """
. ./env
tercet recovery write-off {0} --reason "nothing was paid" --ask write-off
tercet approval sign write-off --certs certs/ops.2 && tercet approval sign write-off --certs certs/ops.3
tercet recovery write-off {0} --reason "nothing was paid" --approved write-off --sig write-off.ops.2.sig --sig write-off.ops.3.sig
"""
RESTORE = """
tercet restore plan --from /var/lib/tercet-backup --key-file old/safe/safe.key --topology topology.toml --out plan.json
for node in {}; do
    tar -c -C /var/lib tercet-backup -C /root plan.json -C /etc/tercet/backup backup.key | ssh $node tar -x
    ssh $node tercet restore run plan.json --from tercet-backup --node $node --data-dir /var/lib/tercet/$node --key-file backup.key \
        --node-key-file /etc/tercet/$node.key
done
"""
RULES = 'import urllib.request as r; print(r.urlopen("http://localhost:9090/api/v1/rules").read())'
SOON = "-e tercet_spare_seconds=3"


def check_targets(ops, names):
    wanted = {f"{name}:7301" for name in names}
    wait_for(f"Prometheus scrapes {names}", lambda: {one["metric"]["instance"] for one in query(ops, "up == 1")} == wanted, patience=120, pause=2)


def check_health(ops):
    ops.sh(". ./env; for attempt in $(seq 60); do tercet health > /dev/null && exit; sleep 1; done; tercet health")


def check_keys(machines, said):
    """Every private key is on one machine only, and in no output. Only the safe has copies, of the nodes' data keys. Returns the keys."""
    found = {}
    for machine in machines:
        for file in machine.sh("find /etc/tercet /etc/prometheus /root -name key.pem -o -name '*.key' ! -path '/root/safe/nodes/*'").split():
            found[max(machine.sh(f"cat {file}").splitlines(), key=len)] = machine.name
    assert len(found) >= 19, found.values()
    for machine in machines:
        foreign = "\n".join(key for key, owner in found.items() if owner != machine.name)
        copies = {f"/root/safe/nodes/{other.name}.key" for other in machines[1:] if machine is machines[0]}
        assert set(machine.sh(f"grep -rlF '{foreign}' /etc /root /tmp /run/log /var/cache/tercet || true").split()) == copies, machine.name
    assert not [key for key in found if key in said]
    return set(found)


def install(ops, nodes):
    commands, acceptance = blocks_of("Install a cluster")
    assert len(commands.splitlines()) <= 5
    before, after = commands.split("editor topology.toml hosts.yml access.toml\n")
    ops.sh(before + EDIT)
    nodes["b2"].resolve({})
    play(ops, "deploy.yml", refusal="a1:7101 is out of reach")
    assert not ops.sh("ls safe/ca 2> /dev/null || true") and not nodes["a1"].sh("command -v tercet || true"), "a refusal changes nothing"
    introduce(ops, [ops, *nodes.values()])
    said = ops.sh(after.replace("deploy.yml", "deploy.yml -vvv 2>&1"), timeout=1800)
    assert re.search(r"^drill \S+: passed$", said, re.MULTILINE), said[-2000:]
    ops.sh(acceptance)
    assert "error" in ops.sh("tercet status --endpoint a1:7201 --timeout 2 --json 2>&1 || true"), "no answer without a certificate"
    assert "PERMISSION_DENIED" in tercet(ops, "journal create mine --currency CNY --business-date 2026-01-05 2>&1 || true")
    assert all((node.disk / name / "KEY").exists() for name, node in nodes.items()), "new nodes are encrypted"
    check_timers(ops)
    check_targets(ops, nodes)
    assert "TercetNoQuorum" in ops.sh(f"python3 -c '{RULES}'")

    running = pids(nodes)
    ops.sh("mv safe locked")
    assert not changed(play(ops, f"deploy.yml {BEGIN}")) and pids(nodes) == running
    assert not (ops.home / "safe").exists(), "no second authority or key is made"
    play(ops, "renew.yml -e tercet_renew_days=90", refusal="safe/ca")
    ops.sh("mv locked safe")
    return check_keys([ops, *nodes.values()], said)


def renew(ops, nodes, keys):
    def serials():
        return {json.loads(line)["serial"] for line in tercet(ops, "certs show --json").splitlines()}

    running, before = pids(nodes), serials()
    call = "renew.yml -e tercet_renew_days=100 -e tercet_valid_days=200"
    kill_after(ops, call, "Make a key", "a1")
    said = play_twice(ops, call + " -vvv")
    assert len(serials() - before) == 6 and pids(nodes) == running
    # Those of the nodes, the backup, Prometheus and the operator.
    assert len(check_keys([ops, *nodes.values()], said) - keys) == 9
    tercet(ops, "certs check --days 150")
    ops.sh("systemctl start tercet-backup-verify")


def approve(ops, block):
    """Asks and signs as a page's block says, and returns the call of its playbook."""
    ask, sign, call = block.splitlines()
    ops.sh(f". ./env\n{ask}\nTERCET_CERTS=certs/ops.2 {sign}")
    return call.rpartition("/")[2]


def approve_replacement(ops, name):
    return approve(ops, blocks_of("Replace a node", "operate/routine")[0].replace("b2", name))


def fail_back(ops, nodes):
    """Of the nodes that were given up, a1 runs and is fenced when it rejoins, and the others are stopped."""
    city = {name: nodes[name] for name in ("b2", "b1", "a2", "a1")}
    for name, node in city.items():
        node.sh(f"systemctl disable --now tercet@{name}")
    wait_for("c1 takes over", lambda: "has begun" in ops.sh(TAKE_OVER), patience=120, pause=2)
    for call in ("deploy.yml", "upgrade.yml"):
        play(ops, call, refusal="NOT FENCED: a1, a2, b1, b2.")
    assert not changed(play(ops, "deploy.yml --limit '!a1:!a2:!b1:!b2'"))
    assert not any(pids(city).values())

    city["a1"].sh("systemctl start tercet@a1")
    wait_for("a1 is fenced", lambda: "NOT FENCED: a2, b1, b2." in tercet(ops, "status"), pause=1)
    play(ops, "rejoin.yml -e node=a2", refusal="APPROVAL_NEEDED")
    assert not city["a2"].pid("tercet@a2") and not (city["a2"].root / "run/tercet-rejoin").exists()
    _, rejoin, failback = blocks_of("Fail back", "operate/lose-a-site")
    for name, node in sorted(city.items()):
        (play_twice if name == "a1" else play)(ops, approve(ops, rejoin.replace("a1", name)))
        node.sh(f"test -f /var/lib/tercet/{name}.epoch-1/NODE; test ! -e /run/tercet-rejoin; systemctl is-enabled tercet@{name}")
    assert "the city votes again" in ops.sh(f". ./env\n{failback.strip()} 2>&1")
    assert voters(ops) == set(nodes)
    (history,) = json.loads(tercet(ops, "recovery status --json || true"))["histories"]
    ops.sh(WRITE_OFF.format(history["id"]))
    check_health(ops)


def refuse(ops, nodes):
    """With zone b down, every other node is needed."""
    call = approve_replacement(ops, "a2")
    for name in ("b1", "b2"):
        nodes[name].sh(f"systemctl stop tercet@{name}")
    running = pids(nodes)
    play(ops, f"{call} {SOON}", refusal="cannot spare a2")
    play(ops, f"deploy.yml --limit '!zone_b' -e tercet_options=--key-filter-mib=300 {SOON} {PAUSE_GEO}", refusal="cannot spare c1")
    assert pids(nodes) == running
    play(ops, "deploy.yml")
    after = pids(nodes)
    assert {name for name in nodes if after[name] != running[name]} == {"b1", "b2"}, "only the stopped nodes are started"
    return call


def replace(dir, ops, nodes, call):
    play(ops, "replace.yml -e node=a2", refusal="APPROVAL_NEEDED")
    assert nodes["a2"].pid("tercet@a2"), "a refusal leaves the node running"
    kill_after(ops, call, "Declare its data lost", "a2")
    play_twice(ops, call)
    assert len(list(nodes["a2"].disk.glob("a2.replaced-*/NODE"))) == 1

    nodes["b2"].switch_off()
    nodes["b2"] = Server(dir / "new", "b2", 4)
    introduce(ops, [ops, *nodes.values()])
    play(ops, approve_replacement(ops, "b2"))
    assert voters(ops) == set(nodes) and all((nodes[name].disk / name / "KEY").exists() for name in ("a2", "b2"))


def exchange_zone(dir, ops, nodes):
    nodes["d1"] = Server(dir, "d1", 7)
    introduce(ops, [ops, *nodes.values()])
    file = ops.home / "topology.toml"
    first = file.read_text()
    file.write_text(first.replace("groups = 1", "groups = 2"))
    play(ops, "deploy.yml", refusal="cluster.groups")
    nodes["a1"].sh("grep -x 'groups = 1' /etc/tercet/topology.toml")

    (added,) = re.findall(r"^```toml\n(.*?)^```$", (ROOT / "docs/operate/routine.md").read_text(), re.DOTALL | re.MULTILINE)
    far = re.search(r'"a-c" = ([\d.]+)', first)[1]
    file.write_text(first.replace("rtt_ms = {", f'rtt_ms = {{ "a-d" = {far}, "b-d" = {far}, "c-d" = {far},') + "\n" + added)
    kill_after(ops, "deploy.yml", "Restart the node", "b2")
    play(ops, "deploy.yml")
    ops.sh(". ./env\n" + blocks_of("Add or remove a node", "operate/routine")[0].replace("c2", "d1"))
    check_targets(ops, nodes)

    for name in ("c1", "c2"):
        tercet(ops, f"member remove {name} --ask remove-{name} --reason closed; tercet approval sign remove-{name} --certs certs/ops.2")
        tercet(ops, f"member remove {name} --approved remove-{name} --sig remove-{name}.ops.2.sig")
        nodes.pop(name).sh(f"systemctl disable --now tercet@{name}")
    tables = [table for table in file.read_text().split("\n\n") if not re.search(r'^name = "(west|c|c1|c2)"', table, re.MULTILINE)]
    file.write_text(re.sub(r' "c-d" = [\d.]+,|, "[ab]-c" = [\d.]+', "", "\n\n".join(tables)).replace("learner", "voter"))
    running = pids(nodes)
    play(ops, f"deploy.yml {SOON}", refusal="its site's only voter")
    assert pids(nodes) == running, "a run that cannot finish restarts nothing"
    play_twice(ops, f"deploy.yml {PAUSE_GEO}")
    assert voters(ops) == set(nodes)
    check_targets(ops, nodes)
    check_health(ops)
    warnings = [node["status"].get("warnings") for node in json.loads(tercet(ops, "status --json"))["nodes"]]
    assert not any(warnings), warnings


def restore(ops, nodes):
    """The nodes are lost, and ops is not. The new cluster gets another backup.key, which does not open the original's backup."""
    for name, node in nodes.items():
        node.sh(f"systemctl disable --now tercet@{name}; rm -r /etc/tercet/* /var/lib/tercet/*")
    ops.sh("""mkdir old; mv safe certs env old; sed -i 's/"clearing"/"restored"/' topology.toml""")
    said = play(ops, "prepare.yml", refusal="for a restore")
    ops.sh(re.search(r"`(systemctl stop .*?)`", " ".join(said.split()))[1])
    play(ops, "prepare.yml")
    ops.sh(RESTORE.format(" ".join(nodes)) + "rm /etc/tercet/backup/backup.key")
    play(ops, "deploy.yml", refusal="safe.key is missing")
    ops.sh("cp old/safe/safe.key safe")
    play(ops, "deploy.yml")
    for key, opened in (("old/safe/safe.key", {"clearing", "restored"}), ("/etc/tercet/backup/backup.key", {"restored"})):
        clusters = json.loads(ops.sh(f"tercet backup list --from /var/lib/tercet-backup --key-file {key} --json"))["clusters"]
        assert len(clusters) == 2 and {one["cluster_name"] for one in clusters if one["opened"]} == opened, clusters
    ops.sh("systemctl start tercet-backup-prune tercet-backup-verify; systemctl is-active tercet-backup")
    check_targets(ops, nodes)

    # A file without the cluster's id, as one that was written by hand, counts by its URL.
    ops.sh("rm safe/safe.key; sed -i /^CLUSTER_ID=/d /etc/tercet/backup.env")
    play(ops, "deploy.yml --limit ops -e tercet_backup_url=/var/lib/other", refusal="safe.key is missing")
    play(ops, "deploy.yml --limit ops")


@pytest.mark.long
@pytest.mark.root
@pytest.mark.patient
@pytest.mark.stage("ansible")
def trial(dir):
    deb = package(dir)
    ops, nodes = boot(dir)
    shutil.copy(deb, ops.home)
    renew(ops, nodes, install(ops, nodes))
    ops.sh(PEOPLE)
    fail_back(ops, nodes)
    replace(dir, ops, nodes, refuse(ops, nodes))
    exchange_zone(dir, ops, nodes)
    assert tercet(ops, "verify --journal acceptance --certs certs/audit.1").count("ok: 4 entr") == 5
    restore(ops, nodes)
    return "five commands, a renewal, a failback, two replacements, another zone and a restore"


def setup_module():
    isolate(servers=True)
