"""A UETR is found, and its payment can be returned, on any later date. A TxId that was used on two dates needs its own."""

from datetime import date, timedelta
from itertools import pairwise

import pytest
from kit import DAY, Cluster
from kit.importing import A, B, Journal, back, message, pay

UETR = "7e2ce700-0000-4000-8000-000000000001"
DATES = [str(date.fromisoformat(DAY) + timedelta(days)) for days in range(34)]


@pytest.mark.long
def trial(dir):
    with Cluster(dir) as cluster:
        journal, last = Journal(cluster, "old").set_up(), DATES[-1]
        first = journal.expect([message("M", pay("1", A, B, 100, uetr=UETR), pay("2", A, B, 50))], ["ACSP"] * 2)
        for closing, following in pairwise(DATES):
            journal.run("day", "cut", "--closing", closing, "--next", following)
        journal.expect([message("N", pay("2", A, B, 60, date=last))], ["ACSP"])
        [found] = journal.run("find", UETR.upper())
        assert ([int(stored["seq"]) for stored in found["entries"]], found["missing"]) == ([first[0]["seq"]], [])
        returns = [
            back("R1", "1", B, A, 1, date=last, more=f"<OrgnlUETR>{UETR}</OrgnlUETR>"),
            back("R2", "2", B, A, 2, date=last),
            back("R3", "2", B, A, 51, date=last, more=f"<OrgnlIntrBkSttlmDt>{DAY}</OrgnlIntrBkSttlmDt>"),
            back("R4", "2", B, A, 50, date=last, more=f"<OrgnlClrSysRef>{first[1]['seq']}</OrgnlClrSysRef>"),
            back("R5", "2", B, A, 60, date=last, more=f"<OrgnlIntrBkSttlmDt>{last}</OrgnlIntrBkSttlmDt>"),
        ]
        journal.expect([message("R", *returns)], ["ACSP", "PDNG NARR", "RJCT AM09", "ACSP", "ACSP"])
        assert journal.balances()[B] == 99
