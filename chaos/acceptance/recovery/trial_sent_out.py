"""What the lost city has instructed or delivered needs a decision, although its sender has no receipt. Its disks are kept until then."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

import pytest
from kit import CITY, Refused, expect_refusal, wait_for
from kit.delivery import A, B, Inbox
from kit.protocol import GEO, PAYMENT
from kit.recovery import WITHOUT_REMOTE_SITE, Clerk, entry


def pay_unanswered(journal):
    """A payment of 500 that is booked in the city, and waits in vain for the remote site."""
    with pytest.raises(Refused):
        journal.node.client.ask("Append", timeout=2, journal=journal.name, entries=[entry("p", PAYMENT, A, B, 500_00)], durability_class=GEO)
    wait_for("the city has booked it", journal.paid)


def assert_no_answer_rests_on_it(journal):
    """Neither a look-up shows it, nor is its key refused as taken."""
    client, other = journal.node.client, entry("p", PAYMENT, A, B, 1)
    for ask in (
        partial(client.ask, "GetEntry", journal=journal.name, key="p"),
        partial(client.ask, "Append", journal=journal.name, entries=[other]),
        partial(client.ask, "Append", journal=journal.name, entries=[other], on_refusal="RECORD"),
    ):
        assert expect_refusal(ask).reason in ("PLACEMENT_UNREACHABLE", "OUTCOME_UNKNOWN")
    assert "PLACEMENT_UNREACHABLE" in journal.tercet("find", "p", "--timeout", 2, code=(3, 4))[1]


@pytest.mark.long
def trial(dir):
    with ExitStack() as stack:
        clerk = Clerk(dir, stack)
        clerk.begin()
        clerk.backup("run", "--once")
        settled, delivered, unsent = journals = [Inbox(clerk.cluster["a1"], dir, name) for name in ("settled", "delivered", "unsent")]
        # The leaders take class geo until they miss the remote node.
        clerk.cut_off_remote(how=partial(clerk.cluster.pause, "c1"))
        with ThreadPoolExecutor() as pool:
            list(pool.map(pay_unanswered, journals))
        clerk.cluster.kill("c1")
        assert_no_answer_rests_on_it(unsent)
        settled.close(1)
        settled.tercet("settle", "prepare", 1, "--out", "rtgs", *WITHOUT_REMOTE_SITE)
        delivered.tercet("deliver", "--out", "out", "--class", "city")

        clerk.cluster.kill(*CITY)
        clerk.cluster["c1"].start().wait_status()
        clerk.follow("rejoin")
        old = clerk.cluster["a1"]
        old.kill()
        assert "nothing is deleted" in clerk.ask("rejoin", "--data-dir", old.dir, "--discard").stderr
        assert (old.dir.with_name("a1.epoch-1") / "log").is_dir()
        old.start("--join").wait_status()
        clerk.follow("salvage")
        assert clerk.gather()

        clerk.salvage("--book")
        assert clerk.undecided() == {"settled:p": "--accept", "delivered:p": "--accept"}
        # The survivor was restarted, so nothing shows that the third payment has no receipt.
        assert [journal.paid() for journal in journals] == [0, 0, 500]
        clerk.salvage("--book", "--accept", "settled:p", "--accept", "delivered:p", code=0)
        settled.tercet("settle", "prepare", 1, "--out", "again")
        assert settled.files("again") == settled.files("rtgs")
        assert [journal.paid() for journal in journals] == [500, 500, 500]
