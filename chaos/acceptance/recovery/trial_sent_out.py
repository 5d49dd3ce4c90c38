"""What the lost city has instructed or delivered needs a decision, although its sender has no receipt. Its disks are kept until then."""

import json
from contextlib import ExitStack

import pytest
from kit import CITY, DAY
from kit.delivery import A, B, Inbox
from kit.recovery import Clerk
from kit.settlement import pay


def unanswered(journal, key):
    """A payment of 500 that is booked in the city, and waits in vain for the remote site."""
    line = json.dumps({"key": key, "businessDate": DAY, **pay(A, B, 500_00)})
    journal.tercet("append", "--file", "-", "--class", "geo", "--timeout", "2", stdin=line, code=4)
    assert key in journal.tercet("read")[0]


@pytest.mark.long
def trial(dir):
    with ExitStack() as stack:
        clerk = Clerk(dir, stack)
        clerk.begin()
        clerk.backup("run", "--once")
        settled, delivered = journals = [Inbox(clerk.cluster["a1"], dir, name) for name in ("settled", "delivered")]
        clerk.cut_off_remote()
        for journal in journals:
            unanswered(journal, "sent")
        settled.close(1)
        settled.tercet("settle", "prepare", 1, "--out", "rtgs", "--anyway")
        delivered.tercet("deliver", "--out", "out", "--class", "city")
        unanswered(delivered, "unsent")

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
        assert clerk.undecided() == {"settled:sent": "--accept", "delivered:sent": "--accept"}
        assert [journal.paid() for journal in journals] == [0, 0]
        clerk.salvage("--book", "--accept", "settled:sent", "--accept", "delivered:sent")
        settled.tercet("settle", "prepare", 1, "--out", "again")
        clerk.salvage("--book", code=0)
        assert (settled.instructed("again"), delivered.paid()) == (settled.instructed("rtgs"), 500)
