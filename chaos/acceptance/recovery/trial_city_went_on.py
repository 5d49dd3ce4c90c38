"""The city has gone on without the remote site, so the premises of the takeover are false.

Clearing goes on in the name of those who confirmed, until a fenced node shows the truth. Then the encrypted logs are read from the fenced
nodes, by the present access table, and the payment is back. Salvage says that a standby has used the number of a lost file.
"""

import json
import os
import shutil

import pytest
from kit import ALONE, CITY, DAY, REMOTE_LINES, Cluster, eventually, expect_refusal, run_tercet, wait_for
from kit.delivery import A, B, Desk
from kit.settlement import named, pay

SECRET = "paid-in-the-city-alone"
TABLE = f"""
[[grants]]
who = "svc/trial"
roles = ["operator", "clearing-operator", "deliverer"]
journals = ["*"]
[[grants]]
who = "svc/security"
roles = ["security-admin"]
[[grants]]
who = "svc/ops"
roles = ["operator"]
[[grants]]
who = "svc/stolen"
roles = ["operator", "clearing-operator"]
journals = ["*"]
{ALONE}"""


class House(Desk):
    def __init__(self, node, dir):
        super().__init__(node, dir, "j", named(A, B), flags=())
        (self.dir / "rows.csv").write_text(f"id,date,from,to,amount,currency\nT1,{DAY},{A},{B},1,CNY\n")
        (self.dir / "rows.csv.done").touch()


def apply(node, dir, table):
    (dir / "access.toml").write_text(table)
    node.says("access", "apply", str(dir / "access.toml"), certs="svc-security")


def run(cluster, who, code):
    done = run_tercet(
        "recovery", "run", "--json", "--endpoint", cluster["c1"].endpoint, "--certs", cluster.pki.dir / who.replace("/", "-"), code=code, timeout=300
    )
    print(done.stderr)
    return done


def assert_handed_out_encrypted(client):
    def ask(**what):
        return client.admin("ReadOldDirectory", node="a1", directory="a1", **what)

    listed = eventually(lambda: ask(wrapping_key=os.urandom(32)))
    segments = [file.name for file in listed.files if file.name.endswith(".seg")]
    pieces = b"".join(ask(file=name).piece for name in segments)
    assert listed.key_file and pieces and SECRET.encode() not in pieces
    for name in ("KEY", "log/../KEY"):
        assert expect_refusal(lambda name=name: ask(file=name)).reason == "TAKEOVER_REFUSED"


@pytest.mark.long
def trial(dir):
    run_tercet("keys", "new", dir / "nodes.key")
    key = ("--key-file", str(dir / "nodes.key"))
    with Cluster(dir / "cluster", tls=True, lines=REMOTE_LINES, start=False) as cluster:
        cluster.start_all(*key).whole().registered()
        remote, house = cluster["c1"], House(cluster["a1"], dir)
        for who in ("svc/ops", "svc/security", "svc/stolen"):
            cluster.pki.client(who)
        apply(cluster["a1"], dir, TABLE)
        cluster.wait_for_first_access_table()
        house.append(pay(A, B, 100))
        house.tercet("deliver", "--out", "out")
        shutil.copytree(house.dir / "out", house.dir / "standby")
        late = Desk(cluster["a1"], dir, "late", named(A, B), flags=())
        late.append(pay(A, B, 3))
        idle = Desk(cluster["a1"], dir, "idle", named(A, B), flags=())
        idle.append(pay(A, B, 4))
        idle.tercet("deliver", "--out", "out")
        cluster.cut_lines(True)
        # Its first plan waits for the remote site, so this outbox has been begun, and has no file.
        late.tercet("deliver", "--out", "out", "--timeout", "3", code=6)
        cluster["a1"].insist("policy", "set", "--geo", "adaptive", "--site-lost", "west")
        house.append(pay(A, B, 20, key=SECRET))
        house.tercet("deliver", "--out", "out", "--class", "city")
        cluster.kill(*CITY)

        planned = run(cluster, "svc/ops", 6)
        assert "so it goes on at once" in planned.stderr
        (confirm,) = json.loads(planned.stdout)["next"]
        run_tercet(*confirm["command"].split()[1:], timeout=60)
        house.node = remote
        house.tercet("import", "rows.csv")
        house.tercet("deliver", "--out", "standby", "--class", "city", "--without-originals")
        assert "STATED by svc/ops, not proven" in remote.refuses("recovery", "status")
        apply(remote, dir, TABLE + '[[denied]]\nwho = "svc/stolen"\n')

        cluster.cut_lines(False)
        for name in CITY:
            cluster[name].start(*key)
        wait_for("the old logs stop clearing", lambda: bool((now := remote.status()) and now.unsalvaged and not now.unfenced))
        for words in (("session", "close", 1), ("import", "rows.csv"), ("deliver", "--out", "out", "--class", "city")):
            assert "a recovery is open" in house.tercet(*words, code=3)[1]

        assert "needs the role clearing-operator" in run(cluster, "svc/ops", 6).stderr
        assert "PERMISSION_DENIED" in remote.refuses("salvage", "--from-nodes", certs="svc-stolen")
        assert_handed_out_encrypted(remote.client)
        assert house.balances()[B] == 200

        assert "has given their numbers to other files" in run(cluster, "svc/trial", 6).stderr
        remote.says("salvage", "--from-nodes", "--book", "--leave", "j:deliver-plan-2", "--reason", "the banks compare")
        (history,) = json.loads(run(cluster, "svc/trial", 6).stdout)["histories"]
        assert history["proven"] and house.balances()[B] == 220, history
        house.close(1)
        late.node = idle.node = remote
        assert "--last-file" in idle.tercet("deliver", "--out", "out", "--class", "city", code=3)[1], "another outbox may have gone on"
        (late.dir / "out").rename(late.dir / "begun")
        assert "give --begin" in late.tercet("deliver", "--out", "begun", "--class", "city", code=3)[1]
