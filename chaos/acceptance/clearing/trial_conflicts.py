"""After a takeover the inbox is imported again, and caps decide otherwise than in the lost city. The runbook's commands make it good.

In the end every payment is booked as often as the city told its bank, however often the inbox is imported and salvage is run.
"""

import json

import pytest
from kit import CITY, Cluster, json_lines, wait_for
from kit.importing import A, B, C, D, back, message, said
from kit.importing import pay as transfer
from kit.runbooks import assert_shown
from kit.settlement import Journal, anyway, named, pay
from kit.takeover import lose_the_city


def cap(j, bank, yuan):
    j.tercet("account", "limit", bank, "--currency", "CNY", f"--floor=-{yuan}.00")


def imported(j, *files):
    return said(map(json.loads, j.tercet("import", *files, "--any-sender", "--json", code=(0, 6))[0].splitlines()))


def salvage(j, cluster, code, *flags):
    """Returns the lines by transaction id or key, and what was said."""
    written, words = j.tercet("salvage", *(cluster[name].dir for name in CITY), "--certificate", "position.json", *flags, own=False, code=code)
    lines = json_lines(written)
    ids = [line["entry"].get("references", {}) for line in lines]
    return {one.get("instructionId") or one.get("transactionId") or line["entry"]["key"]: line for one, line in zip(ids, lines)}, words


def labels(lines):
    """What an append would find of each line that has postings. The post of the hold is called `post`."""
    return {"post" if line["entry"]["kind"] == "POST" else name: line["salvage"]["now"] for name, line in lines.items() if "postings" in line["entry"]}


def in_the_city(j):
    """A may pay 100, and pays 150 because C has paid it first. D may pay 100, and is refused 80 because it has paid 30 before."""
    inbox = {"1": message("M1", transfer("T1", A, B, 150), transfer("T2", D, B, 80), transfer("T3", B, C, 5))}
    inbox["2"] = message("M2", back("R1", "T1", B, A, 20))
    (j.dir / "inbox").mkdir()
    for name, text in inbox.items():
        (j.dir / f"inbox/{name}.xml").write_text(text)
    j.append(pay(C, A, 9000, key="cover"), pay(D, C, 3000, key="before"))
    assert imported(j, "inbox") == ["ACSP", "RJCT AM04", "ACSP", "ACSP"]
    j.append(pay(B, C, 9000, key="hold", kind="HOLD"))
    j.tercet("hold", "post", "hold")
    j.append(pay(C, D, 700, key="last"))


@pytest.mark.patient
def trial(dir):
    with Cluster(dir / "cluster") as cluster:
        remote, j = cluster["c1"], Journal(cluster["a1"], dir, "interbank", named(A, B, C, D), cap=10000)
        wait_for("c1 has the accounts", lambda: (group := remote.group()) and group.entries == cluster.leader().group().entries)
        remote.kill()
        in_the_city(j)
        promised = j.balances()
        j.node = lose_the_city(cluster)
        (j.dir / "position.json").write_text(j.tercet("certificate", "show", "--json", own=False)[0])
        early, _ = salvage(j, cluster, 0)
        assert set(labels(early).values()) == {"new"} and "T2" not in early, early

        # The hold comes while its payer's cap is lower, and the inbox without the payments that came before it.
        hold = json.dumps({"businessDate": j.date, **pay(B, C, 9000, key="hold", kind="HOLD")})
        cap(j, B, 10)
        j.tercet("append", "--file", "-", "--record-refusals", stdin=hold, code=6)
        cap(j, B, 100)
        assert imported(j, "inbox", *anyway("open-recovery")) == ["RJCT AM04", "ACSP", "ACSP", "PDNG NARR"]
        lines, words = salvage(j, cluster, 6)
        conflicts = dict.fromkeys(["T1", "T2", "hold"], "conflict")
        assert labels(lines) == conflicts | {"post": "conflict", "cover": "new", "before": "new", "T3": "present", "R1": "conflict", "last": "new"}, labels(lines)
        results = {name: [one["result"] for one in lines[name]["salvage"]["outcomes"].values()] for name in conflicts}
        assert results == {"T1": ["booked", "refused"], "T2": ["refused", "booked"], "hold": ["booked", "refused"]}, results
        assert words.count("CONFLICT") == 5 and "5 conflicts" in words and "now refused as LIMIT_EXCEEDED" in words, words
        assert_shown("> lost.ndjson", words)

        j.tercet("reverse", "--key", lines["T2"]["salvage"]["outcomes"]["now"]["key"])
        _, words = salvage(j, cluster, 6, "--book")
        assert "3 booked now" in words and "4 to decide" in words, words

        # Rebooking does not pass a cap, and a refusal uses up no key.
        cap(j, A, 10)
        assert "LIMIT_EXCEEDED" in salvage(j, cluster, 6, "--book", "--rebook")[1]
        cap(j, A, 100)
        for turn in range(2):
            # The old nodes are not fenced, so the history stays open.
            _, words = salvage(j, cluster, 6, "--book", "--rebook")
            assert f"{0 if turn else 2} booked now" in words and " 0 to decide" in words, words
            again, words = salvage(j, cluster, 0, "--receipts", "receipts.ndjson")
            assert "conflict" not in words.lower() and again["T1"]["salvage"]["now"] == "present", words
            receipts = {one["key"]: one for one in map(json.loads, (j.dir / "receipts.ndjson").read_text().splitlines())}
            receipt = receipts[lines["T1"]["entry"]["key"]]
            assert (receipt["old"]["seq"], receipt["new"]["key"]) == (lines["T1"]["salvage"]["seq"], receipt["key"] + ":2"), receipt
            assert imported(j, "inbox")[2:] == ["ACSP", "ACSP"]
            assert j.balances() == promised
        # Its bank has read the rejection, and sends the payment in a new message.
        (j.dir / "again.xml").write_text(message("M3", transfer("T1", A, B, 150)))
        cap(j, A, 1000)
        imported(j, "again.xml")
        assert j.balances() == promised
