"""The journals that 0.5.0 has recorded are decided and converted by an operator who follows what the commands print."""

import json
import shlex

import pytest
from kit import EXIT_REFUSED, json_lines, run_tercet, wait_for
from kit.entries import payment
from kit.mixed import decide_all
from kit.recorded import Recorded


@pytest.mark.covers("level raise", "journal check", "journal decide")
def trial(dir):
    with Recorded(dir, "bc9efbb/open_work") as cluster:
        for node in cluster:
            node.start(*["--key-file", str(dir / "node.key")] * (node.name == "b1"))
        leader = cluster.leader()

        def tercet(*words, code=0, **how):
            return run_tercet(*words, "--endpoint", cluster.endpoints, code=code, **how)

        def decide(journal, *answers, code=0):
            return tercet("journal", "decide", journal, *answers, "--reason", "change 4711", code=code)

        def unconverted(code):
            listed = json.loads(tercet("level", "raise", "--dry-run", "--json", code=code).stdout)
            return {one["journal"]: one for one in listed["unconverted"]}

        def pay(key, payer, payee, amount, code=0):
            return tercet("append", "--journal", "plain", "--file", "-", stdin=json.dumps(payment(key, payer, payee, amount)), code=code).stderr

        pay("overdraft", "cash", "wallet", 500)
        pay("by mistake", "overdrawn", "wallet", 100)
        asked = unconverted(EXIT_REFUSED)
        assert sorted(asked) == ["covered", "live", "plain"]
        assert [one["question"] for one in asked["plain"]["questions"]] == ["rules", "floors", "class"]
        floorless = {one["account"]: (one["role"], one["balance"]) for one in asked["plain"]["accounts_without_floor"] if one["currency"] == "CNY"}
        assert (floorless["cash"], floorless["wallet"]) == (("undeclared", "-500"), ("undeclared", "600"))
        refused = wait_for("the nodes are registered", lambda: (done := tercet("level", "raise", code=EXIT_REFUSED)).stdout and done)
        assert all(words in refused.stdout for words in ("declared accounts", "restart of c1", "-5.00  cannot pay")), refused.stdout

        # The first command of each question is the safest answer, but for single accounts.
        for name in ("covered", "live"):
            for question in asked[name]["questions"]:
                command = next(one for one in question["commands"] if "journal decide" in one)
                run_tercet(*shlex.split(command.replace("TEXT", "'change 4711'"))[1:])
        tercet("account", "declare", "cash", "--journal", "plain", "--role", "internal", "--currency", "CNY", "--unlimited")
        decide("plain", "--accept-rules", "--floors", "unlimited")
        tercet("level", "raise", code=EXIT_REFUSED)
        assert leader.levels().level == 5
        assert "recorded --floors zero --class city" in decide("plain", "--accept-rules", "--floors", "zero", "--class", "city").stdout
        assert ("cash", "CNY") not in {(one["account"], one["currency"]) for one in unconverted(0)["plain"]["accounts_without_floor"]}
        assert "level raise" in tercet("journal", "check", "plain", code=EXIT_REFUSED).stderr

        for _ in range(2):
            tercet("level", "raise")
            assert unconverted(0) == {}
        classes = {one["name"]: one["defaultClass"] for one in json_lines(tercet("journal", "list", "--json").stdout)}
        assert classes == {"covered": "GEO", "live": "GEO", "plain": "CITY"}
        tercet("journal", "check", "plain")
        assert "nothing new" in decide("plain", "--accept-rules", "--floors", "zero", "--class", "city").stdout
        assert "too late" in decide("plain", "--floors", "unlimited", code=EXIT_REFUSED).stderr
        assert "never lowered" in decide("live", "--class", "city", code=EXIT_REFUSED).stderr

        pay("more", "cash", "wallet", 500)
        assert "LIMIT_EXCEEDED" in pay("again", "overdrawn", "wallet", 1, EXIT_REFUSED)
        assert "ACCOUNT_UNKNOWN" in pay("mistyped", "wallet", "walet", 1, EXIT_REFUSED)


@pytest.mark.long
def trial_a_journal_from_a_recovery_waits_for_its_end(dir):
    """Salvage creates a journal before it books its accounts. Without them, nobody would be asked about their floors."""
    with Recorded(dir, "bc9efbb/open_recovery") as cluster:
        remote = cluster["c1"].start()
        remote.wait_status()

        def tercet(*words, code=0):
            return run_tercet(*words, "--endpoint", remote.endpoint, code=code, cwd=dir)

        def unconverted():
            return [one["journal"] for one in json.loads(tercet("level", "raise", "--dry-run", "--json", code=None).stdout)["unconverted"]]

        remote.insist("journal", "list")
        decide_all(remote)
        tercet("journal", "create", "late", "--currency", "CNY", "--business-date", "2026-01-05")
        assert "waits for its end" in tercet("level", "raise", "--timeout", "3", code=6).stderr
        assert unconverted() == ["late"]
        tercet("salvage", "a1", "b1", "--book")
        wait_for("the conversion", lambda: not unconverted())
