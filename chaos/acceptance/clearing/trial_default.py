"""The commands of docs/clearing/settlement.md#when-a-bank-does-not-pay, as they stand there.

The central bank and the banks read the files, and end with the page's figures.
"""

import json
import os
import re
from pathlib import Path

import pytest
from kit import NEAR_RTT_MS, ROOT, TERCET, Cluster, finished
from kit.settlement_models import CentralBank, Readers, agree

A, B, C, D = (letter * 4 + "CNBJ" for letter in "ABCD")
DEPOSITS = {"collateral-A": 200_00, "fund": 300_00}


@pytest.mark.patient
@pytest.mark.covers("pay", "append", "session close", "settle prepare", "settle cover", "settle final", "settle repay")
def trial(dir: Path) -> None:
    page = (ROOT / "docs/clearing/settlement.md").read_text(encoding="utf-8").split("\n## When a bank does not pay\n")[1]
    session, ready, cover, final, late, rest = re.findall(r"^```sh\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)
    desk = dir / "desk"
    (desk / "bin").mkdir(parents=True)
    (desk / "bin/tercet").symlink_to(Path(TERCET).resolve())
    central, banks = CentralBank("TERCET", sum(DEPOSITS.values())), Readers()
    with Cluster(dir / "cluster", rtt_ms=NEAR_RTT_MS) as cluster:
        env = os.environ | {"PATH": f"{desk / 'bin'}:{os.environ['PATH']}", "TERCET_ENDPOINT": cluster["a1"].endpoint}

        def shell(commands: str) -> str:
            done = finished(["bash", "-ec", commands], cwd=desk, env=env, timeout=120)
            central.read(desk.glob("rtgs/*"))
            banks.read(desk.glob("notices/*"))
            return done.stdout

        def books(**due: int) -> dict[str, int]:
            rows = map(json.loads, shell("tercet balance --journal rehearsal --json").splitlines())
            balances = {row["account"]: int(row["balance"]) for row in rows if row["balance"] != "0"}
            agree(central, banks, balances, DEPOSITS)
            assert {bank: central.cash[bank] for bank in due} == due, central.cash
            return balances

        shell(session)
        assert "does not cover them, by 800.00 CNY" in shell(ready)
        prepare, covering = cover.splitlines()
        central.can_pay[A] = 300_00
        shell(prepare)
        assert central.cash[B] == 0 and "would be covered" in shell(f"{covering} --dry-run") and central.waiting()
        shell(covering)
        assert "it was done before" in shell(covering)
        shell(final)
        assert books(**{A: -300_00, B: 900_00 - 133_33, C: 400_00 - 66_67, D: -300_00})[f"claim:{A}"] == -700_00
        assert all("you paid 300.00 CNY of 1000.00 CNY" in remark for remark in banks.remarks[A]), banks.remarks
        assert "FROZEN" in shell(f"tercet account show {A} --journal rehearsal --json")
        central.pay_late(A, 250_00)
        assert "-450.00" in shell(late) and "-450.00" in shell(late)
        assert books(**{B: 900_00, C: 400_00})["fund"] == 50_00
        central.pay_late(A, 450_00)
        shell(rest)
        assert books(**{A: -1000_00}) == DEPOSITS | {"deposits": -500_00}
