"""The commands guard a journal that 0.5.0 has made without flags, before it is converted."""

import json

import pytest
from kit import DAY, EXIT_REFUSED, tercet_says
from kit.entries import payment
from kit.recorded import Recorded


@pytest.mark.long
def trial(dir):
    with Recorded(dir, "bc9efbb/open_work") as cluster:
        for node in cluster:
            node.start(*["--key-file", str(dir / "node.key")] * (node.name == "b1"))
        cluster.leader()

        def run(line, code=0, entry=None):
            return tercet_says(*line.split(), "--journal", "plain", "--endpoint", cluster.endpoints, code=code, stdin=entry and json.dumps(entry))

        def refuses(line, why, entry=None):
            before = run("journal show")
            said = run(line, EXIT_REFUSED, entry)
            assert why in said and run("journal show") == before, said

        assert "not converted yet" in run("journal show")
        refuses("account declare w1 --role customer", "tercet level raise")
        run("account declare cash --role internal --unlimited")
        for _ in range(2):
            assert "CNY from 0.00" in run("account declare fund --role internal")
        refuses("pay fund cash 0.01 CNY --key k", "LIMIT_EXCEEDED")
        refuses("pay cash fnud 0.01 CNY --key k", "ACCOUNT_UNKNOWN")
        refuses("pay cash fund 0.01 CNY --key k --business-date 2099-01-05", "has not begun")
        refuses("append --file -", "has not begun", payment("k", "cash", "fund", 1, "2099-01-05"))
        run("pay cash fund 0.01 CNY --key k")

        run("account limit fund --currency CNY --ceiling 5.00")
        assert "CNY from -1.00 to 5.00" in run("account limit fund --currency CNY --cap 1.00")
        refuses("journal amend --add-currency CHF", "--anyway=no-floor")
        run("journal amend --add-currency CHF --anyway=no-floor --reason meant")

        cutoff = {"key": "cut", "kind": "CUTOFF", "businessDate": DAY, "cutoff": {"closing": DAY, "next": "2026-02-02"}}
        refuses("append --file -", "--anyway=skipped-days", cutoff)
        run("append --file - --anyway=skipped-days --reason meant", entry=cutoff)
        assert "1 known already" in run("append --file -", entry=cutoff)
