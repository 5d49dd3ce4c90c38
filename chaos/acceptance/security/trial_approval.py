"""Approvals: what weakens the cluster takes several people, with a quorum and without one.

Li Wei operates, the others approve. Every attempt with too few people, with the wrong ones, with a changed file or for the second time is
refused, and changes nothing.
"""

import json
import shutil

import grpc
import pytest
from kit import CITY, NEAR_RTT_MS, Client, Cluster, Pki, Refused, expect_refusal, succeeded, wait_for
from kit.approvals import TABLE, People, refused


def members(cluster, people):
    said = people.succeeds("a1", "li.wei", "member", "list")
    return sorted(line.split(",")[0] for line in said.splitlines())


def with_a_quorum(cluster, people):
    """To remove a member takes one other operator."""
    before, removal = members(cluster, people), ("member", "remove", "b2", "--force")
    refused(people.may("c1", "li.wei", *removal), "1 other person has to approve")
    file = people.asks("c1", "li.wei", *removal)
    sign = lambda who, *how: people.signs(file, who, *how)
    does = lambda *signatures, node="c1", who="li.wei": people.does(node, who, file, signatures, *removal)
    refused(does(), "signed by nobody")
    refused(does(sign("sun")), "has that of 0")
    good = sign("wang.fang", "--signer", f"openssl dgst -sha256 -sign {cluster.pki.dir}/human-wang.fang/key.pem")
    refused(does(good, who="zhao.min"), "only they may use it")
    changed = people.dir / "changed"
    changed.write_text(file.read_text().replace("b2", "a2"))
    refused(people.does("c1", "li.wei", changed, [good], "member", "remove", "a2", "--force"), "does not belong to this text")
    refused(people.does("c1", "li.wei", file, [good], "member", "remove", "a2", "--force"), "something else was approved")
    assert members(cluster, people) == before, "a refused attempt has changed the members"
    succeeded(does(good))
    assert not any("b2" in line for line in members(cluster, people)), "b2 is a member still"
    # It can be added by one person, but not removed again by the same approval, whichever node is asked.
    people.succeeds("a1", "li.wei", "member", "add", "b2")
    there = members(cluster, people)
    for node in ("c1", "a1"):
        refused(does(good, node=node), "was done")
    assert members(cluster, people) == there, "a replay has changed the members"


def a_drill_is_no_switchover(cluster, people):
    """Faults need an approval, whatever an operation was called when it began."""
    operator = Client(cluster["a1"].client_port, credentials=Pki.credentials(cluster.pki.dir / "human-li.wei"))
    begin = lambda what: operator.admin("SetOperation", id=78, what=what, lasts_ms=5_000)
    begin("switchover")
    expect_refusal(lambda: begin("drill a"), "APPROVAL_NEEDED")
    operator.admin("SetOperation", id=78)


def an_empty_node_lets_nobody_in(cluster, people):
    """Regression: a replaced node took it that there is no access table until it had copied the log. Whoever came then could do everything."""
    node = cluster["b2"]
    node.kill()
    change = ("member", "replace", "b2")
    file = people.asks("a1", "li.wei", *change)
    signature = people.signs(file, "wang.fang")
    wait_for("b2 is replaced", lambda: people.does("a1", "li.wei", file, [signature], *change)[0])
    shutil.rmtree(node.dir)
    node.start("--join")
    nobody = Pki.credentials(cluster.pki.client("human/nobody"))

    def is_refused():
        caller = Client(node.client_port, credentials=nobody)
        try:
            caller.admin("GetAccess", timeout=2)
        except Refused as refusal:
            return refusal.reason == "PERMISSION_DENIED"
        except grpc.RpcError:  # from reflection, before the node listens
            return False
        finally:
            caller.close()
        raise AssertionError("somebody without a role reads the access table")

    wait_for("b2 knows the table", is_refused, pause=0.005)


def the_table_itself(cluster, people):
    """Takes two security-admins; whoever is denied by it has approved in vain."""
    file = people.asks("b1", "li.wei", "member", "remove", "b2")
    signature = people.signs(file, "wang.fang")
    table = people.dir / "access.toml"
    table.write_text(TABLE + '\n[[denied]]\nwho = "human/wang.fang"\n')
    change = ("access", "apply", str(table))
    refused(people.may("a1", "sun", *change), "1 other person")
    asked = people.asks("a1", "sun", *change)
    succeeded(people.does("a1", "sun", asked, [people.signs(asked, "qian")], *change))
    denied = lambda: "APPROVAL_NEEDED" in people.does("b1", "li.wei", file, [signature], "member", "remove", "b2")[1]
    wait_for("the approval of somebody who is denied counts no more", denied)
    done, said = people.may("b1", "wang.fang", "member", "list")
    assert not done, "a denied certificate is let in"


def without_a_quorum(cluster, people):
    """A takeover takes two others, and leaves the proof in its record."""
    remote = cluster["c1"]
    cluster.kill(*CITY)
    plan = people.may("c1", "li.wei", "takeover", "--plan", "--json")
    assert plan[0], plan
    confirm = ("takeover", "--confirm", json.loads(plan[1])["plan_hash"])
    refused(people.may("c1", "li.wei", *confirm), "2 other people")
    file = people.asks("c1", "li.wei", *confirm)
    signatures = {who: people.signs(file, who) for who in ("wang.fang-tablet", "zhao.min")}
    for too_few in ([], ["zhao.min"], ["zhao.min", "zhao.min"]):
        refused(people.does("c1", "li.wei", file, [signatures[who] for who in too_few], *confirm), "2 other people")
    assert (remote.status().standing, remote.status().epoch) == ("member", 1), "a refused takeover has begun"
    attempt = lambda: people.does("c1", "li.wei", file, signatures.values(), *confirm)
    # Right after the loss the city is not known to be silent yet.
    wait_for("the takeover", lambda: attempt()[0])
    assert remote.status().epoch == 2
    assert "epoch 2 has begun" in succeeded(attempt())
    assert remote.status().epoch == 2


@pytest.mark.long
@pytest.mark.patient
def trial(dir):
    with Cluster(dir, tls=True, groups=2, rtt_ms=NEAR_RTT_MS) as cluster:
        people = People(cluster, dir)
        cluster["a1"].client.create_journal("j")
        cluster["a1"].client.append("j", ["before"])
        (dir / "access.toml").write_text(TABLE)
        people.succeeds("a1", "sun", "access", "apply", str(dir / "access.toml"))
        cluster.wait_for_first_access_table()
        with_a_quorum(cluster, people)
        a_drill_is_no_switchover(cluster, people)
        an_empty_node_lets_nobody_in(cluster, people)
        the_table_itself(cluster, people)
        without_a_quorum(cluster, people)
        assert "nothing is missing" in people.succeeds("c1", "auditor", "audit", "verify", "--allow-unreachable", "--wait", "1")
        return "a member, the access table and a takeover needed 1, 1 and 2 other people; replays and forgeries changed nothing"
