"""A gridlock is booked with net limits, every verifier accepts it, and a salvage brings such a request back whole or not at all.

A pays B, B pays C and C pays A 100 each, with caps of 10.
"""

import json

import pytest
from google.protobuf.json_format import ParseDict
from kit import CITY, DAY, NEXT_DAY, REMOTE_LINES, Cluster, declaration, json_lines, run_tercet
from kit.entries import payment
from kit.takeover import take_over
from kit.verbs import J, append, keys, tercet


def ring(name, amounts=(100, 100, 100), date=DAY):
    return [payment(f"{name}-{payer}", payer, payee, amount, date) for payer, payee, amount in zip("ABC", "BCA", amounts)]


def payments(cluster):
    return [key for key in keys(tercet(cluster, "read", *J).stdout) if key[-2:] in ("-A", "-B", "-C") and key[0] == "r"]


def gridlock(cluster):
    tercet(cluster, "journal", "create", "j", "--currency", "CNY", "--business-date", DAY, "--class", "city")
    append(cluster, [declaration(name) for name in "XY"])
    for bank in "ABC":
        tercet(cluster, "account", "declare", bank, *J, "--role", "position", "--participant", bank, "--currency", "CNY", "--floor=-0.10")
    assert "LIMIT_EXCEEDED" in append(cluster, ring("r1"), code=3)
    said = append(cluster, ring("r1", (100, 100, 111)), "--net-limits", code=3)
    assert "in.ndjson:2: LIMIT_EXCEEDED" in said and "account C" in said and "short_by 1" in said, said
    assert "3 appended, 0 known" in append(cluster, ring("r1"), "--net-limits")
    assert "0 appended, 3 known" in append(cluster, ring("r1"), "--net-limits")


def together(cluster):
    """Through a follower, between ordinary requests: each has its own rule and its own echo."""
    client = cluster.followers()[0].client
    requests = [(ring("r0"), False), (ring("r2"), True), (ring("r0"), False), ([payment("plain", "X", "Y", 1, DAY)], False)]
    many = {"requests": [{"journal": "j", "entries": entries, "netLimits": net} for entries, net in requests]}
    answers = client.call("AppendMany", ParseDict(many, client.type("AppendManyRequest")())).answers
    told = [(one.refused.reason, len(one.appended.receipts), one.appended.net_limits) for one in answers]
    assert told == [("LIMIT_EXCEEDED", 0, False), ("", 3, True), ("LIMIT_EXCEEDED", 0, False), ("", 1, False)], told


def verifiers(cluster):
    tercet(cluster, "day", "cut", "--closing", DAY, *J, "--next", NEXT_DAY)
    day_hash = json.loads(tercet(cluster, "day", "seal", DAY, *J, "--close-late", "--json").stdout)["day_hash"]
    tercet(cluster, "pack", "make", DAY, *J, "--out", cluster.dir / "pack")
    assert cluster["a1"].command("verify", *J)[0]
    run_tercet("pack", "verify", cluster.dir / "pack", "--expect", day_hash)


@pytest.mark.long
def trial(dir):
    with Cluster(dir, lines=REMOTE_LINES) as cluster:
        remote = cluster["c1"]
        gridlock(cluster)
        together(cluster)
        verifiers(cluster)
        append(cluster, [payment("everywhere", "X", "Y", 1, NEXT_DAY)], "--class", "geo")
        before = payments(cluster)

        cluster.cut_lines(True)
        for name in ("r3", "r4"):
            append(cluster, ring(name, date=NEXT_DAY), "--net-limits")
        append(cluster, [payment("lone", "X", "Y", 1, NEXT_DAY)])
        cluster.kill(*CITY)
        assert "(1 with net limits)" in run_tercet("inspect", cluster["a1"].dir).stdout
        take_over(remote)
        # Somebody takes a key of the second ring for another payment.
        append(cluster, [payment("r4-B", "X", "Y", 1, NEXT_DAY)])
        position = dir / "position.json"
        position.write_text(remote.command("certificate", "show", "--json")[1])
        old = [cluster[name].dir for name in CITY]
        done = tercet(cluster, "salvage", *old, "--certificate", position)
        salvaged = json_lines(done.stdout)
        assert [line["salvage"].get("net_request", {}).get("entries") for line in salvaged] == [3] * 6 + [None], salvaged
        assert [line["salvage"]["now"] for line in salvaged] == ["new"] * 4 + ["conflict"] + ["new"] * 2, salvaged

        assert "3 to decide" in tercet(cluster, "salvage", *old, "--book", code=6).stderr
        assert payments(cluster) == [*before, "r4-B", "r3-A", "r3-B", "r3-C"]
        return "a gridlock was booked once, verified, and salvaged whole"
