"""Many requests in one AppendMany: each has its own outcome, through the leader and through a follower, and their order holds."""

from functools import partial

import grpc
import pytest
from kit import GEO, Cluster, Refused, eventually, expect_refusal, on_a_steady_disk, unless_refused, wait_for

COUNT = 200


def send(client, requests, **how):
    message = client.type("AppendManyRequest")(requests=requests)
    try:
        return list(client.stub("Ledger", "AppendMany")(message, timeout=60, **how).answers)
    except grpc.RpcError as error:
        raise Refused(error) from None


def reasons(answers):
    return [answer.refused.reason for answer in answers]


def order_and_outcomes(client, name):
    """Two journals in two groups, with bad requests between the good ones."""
    requests, wanted = [], []
    for number in range(COUNT):
        requests.append(client.entries("jk"[number % 2], [f"{name}-{number}"], durability_class=GEO if number == 51 else 0))
        wanted.append("")
        if number % 50 == 10:
            requests += [
                client.entries("j", [f"{name}-{number}"], amount=7),
                client.entries("j", [f"{name}-zero"], amount=0),
                client.entries("nowhere", ["k"]),
            ]
            wanted += ["KEY_CONFLICT", "AMOUNT_INVALID", "JOURNAL_NOT_FOUND"]
    answers = send(client, requests)
    assert reasons(answers) == wanted, reasons(answers)
    assert all(answer.leader_id and answer.epoch for answer in answers), answers[0]
    receipts = [answer.appended.receipts[0] for answer in answers if answer.HasField("appended")]
    assert [receipt.key for receipt in receipts] == [f"{name}-{number}" for number in range(COUNT)]
    for journal in "jk":
        own = [receipt for receipt in receipts if receipt.journal == journal]
        assert [receipt.seq for receipt in own] == list(range(own[0].seq, own[0].seq + COUNT // 2)), journal
        # The entries of one proposal have one time.
        assert len({receipt.recorded_at_us for receipt in own}) <= 10, f"{journal}: the requests did not stay together"
    again = send(client, requests)
    assert reasons(again) == wanted, reasons(again)
    replayed = [answer.appended.receipts[0] for answer in again if answer.HasField("appended")]
    assert [(r.seq, r.chain_hash, r.replayed) for r in replayed] == [(r.seq, r.chain_hash, True) for r in receipts]


def bad_input(client):
    def one(key):
        return client.type("AppendManyRequest")(requests=[client.entries("j", [key])]).SerializeToString()

    answers = client.call("AppendMany", one("before") + b"\x0a\x03\xff\xff\xff" + one("behind")).answers
    assert reasons(answers) == ["", "REQUEST_MALFORMED", ""], answers
    too_many = client.entries("j", [f"many-{number}" for number in range(8_193)])
    answers = send(client, [too_many, client.entries("j", ["beside"])])
    assert answers[0].refused.code == grpc.StatusCode.INVALID_ARGUMENT.value[0] and answers[1].HasField("appended"), answers
    for count, reason in [(0, "REQUEST_MALFORMED"), (1_025, "REQUEST_TOO_LARGE")]:
        expect_refusal(partial(send, client, [client.entries("j", [f"never-{number}"]) for number in range(count)]), reason)
    assert not client.append("j", ["never-0"])[0].replayed


def repeated_call(client):
    """A refusal of a repeated call is definite only if it holds for the earlier attempt, too."""
    requests = [client.entries("nowhere", ["k"]), client.entries("j", ["zero"], amount=0), client.entries("j", ["repeated"])]
    # Envoy's count, because gRPC removes its own from a first attempt.
    said = reasons(send(client, requests, metadata=[("x-envoy-attempt-count", "2")]))
    assert said == ["OUTCOME_UNKNOWN", "AMOUNT_INVALID", ""], said


def without_a_majority(cluster):
    """What the leader has proposed and cannot commit is unknown. It is never refused, and never acknowledged."""
    group = cluster["a1"].client.create_journal("j").group
    leader = cluster.leader(group)
    cluster.pause(*cluster.followers(group))
    requests = [leader.client.entries("j", [f"stuck-{number}"]) for number in range(10)]
    first = send(leader.client, requests)
    assert all(reasons(first)), first
    cluster.resume(*cluster)
    eventually(lambda: leader.client.append("j", ["after"]))
    booked = {stored.entry.key for stored in eventually(lambda: leader.client.read("j"))}
    for number, reason in enumerate(reasons(first)):
        assert reason == "OUTCOME_UNKNOWN" or f"stuck-{number}" not in booked, (number, reason)


def beyond_the_budget(cluster):
    """Without the remote site, no more is booked than the budget allows, however much comes together."""
    client = cluster["a1"].client
    cluster["c1"].kill()
    cluster["a1"].insist("policy", "set", "--geo", "adaptive", "--site-lost", "west", "--degrade-after-ms", "1000", "--budget-entries", "10")
    wait_for("the degraded regime begins", lambda: unless_refused(lambda: client.append("k", ["degraded"], durability_class=GEO)))
    said = reasons(send(client, [client.entries("k", [f"beyond-{number}"], durability_class=GEO) for number in range(30)]))
    assert 0 < said.count("") < 10 and "PLACEMENT_UNREACHABLE" in said, said


@pytest.mark.patient
@on_a_steady_disk
def trial(dir):
    with Cluster(dir, groups=2) as cluster:
        for journal in "jk":
            eventually(lambda journal=journal: cluster["a1"].client.create_journal(journal))
        for node in (cluster.leader(), cluster["c1"]):
            order_and_outcomes(node.client, node.name)
        bad_input(cluster["c1"].client)
        repeated_call(cluster["b1"].client)
        without_a_majority(cluster)
        beyond_the_budget(cluster)
