"""A month of clearing through the command line, with killed leaders and a takeover, against a replay in plain Python. No step has an override.

    TERCET_MONTH_DAYS=3 TERCET_MONTH_PAYMENTS=60 python chaos/acceptance trial_month

TERCET_MONTH_BANKS, _KILLS and _SEED are the other settings. PAYMENTS are those of one session. Amounts are minor units.

Invariant: no answer of Tercet reaches `Replay` or `Banks`. So the seed alone decides all inputs, and what must come of them.
"""

from pathlib import Path

import pytest
from kit import NEAR_RTT_MS, Cluster
from kit.month import DAYS, KILLS, SEED, Month


@pytest.mark.long
def trial(dir: Path) -> str:
    assert 3 <= DAYS <= 30, "the takeover needs a day on either side, and a return finds its payment within 30"
    print(f"seed {SEED}", flush=True)
    with Cluster(dir / "cluster", rtt_ms=NEAR_RTT_MS) as cluster:
        month = Month(cluster, dir)
        month.open()
        month.live()
        month.audit_days()
        month.audit_accounts()
    seen, tercet = month.seen, month.tercet
    seen.update(f"{one.kind.lower()} {answer}" for one, answer in month.replay.answers.items())
    needed = ["payment ACSP", "payment ACWC", "payment RJCT AM04", "reversal ACSP", "adjustment ACSP", "out of order"]
    assert all(seen[what] for what in needed), f"this seed and size leave something out: {seen}"
    assert tercet.kills == KILLS and (tercet.interrupted or not KILLS), (tercet.kills, tercet.interrupted)
    counts = ", ".join(f"{count} {what}" for what, count in sorted(seen.items()))
    return f"{DAYS} days, {tercet.kills} leaders killed ({tercet.interrupted} during a command), one takeover; {counts}"
