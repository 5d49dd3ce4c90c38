"""A summary of a busy date's claims keeps those that are still open: node/clearing/FORMAT.md."""

import base64
import struct

import pytest
from kit import DAY, Cluster
from kit.delivery import UETRS, A, B, Inbox
from kit.iso_messages import wrap
from kit.settlement import pay


def rows(j, *ids):
    j.tercet("import", j.save("rows.csv", "id,date,from,to,currency,amount\n" + "".join(f"{id},{DAY},{A},{B},CNY,1\n" for id in ids)))


def notes(j, kind):
    return j.rows("find", f"import-{kind}-{DAY}")[0]["entries"]


def listed(j):
    return [seq for (seq,) in struct.iter_unpack("<Q", base64.b64decode(notes(j, "summary")[-1]["entry"]["payload"])[40:])]


@pytest.mark.long
def trial(dir):
    with Cluster(dir / "cluster") as cluster:
        other, j = (Inbox(cluster["a1"], dir, name) for name in ("other", "busy"))
        # What two imports leave that have stalled after their claims.
        for id in ("first", "second"):
            rows(other, id)
        j.append(*(note["entry"] for note in notes(other, "claim")))
        stalled = [j.head() - 1, j.head()]
        rows(j, *(f"payment-{number:06}" for number in range(25_000)))
        assert listed(j) == stalled

        # A twin finds the claim through the summary, however many entries follow that.
        for id, uetr, between in (("first", UETRS[0], 1), ("second", UETRS[1], 5_001)):
            j.append(*[pay(B, A, 1)] * between)
            j.tercet("import", j.payment(id, wrap("TxId", id) + wrap("UETR", uetr), amount=1))
            key = other.rows("find", id)[0]["entries"][0]["entry"]["key"]
            assert j.rows("entry", key)[0]["entry"]["kind"] == "NOTE", "the stalled import can no longer book it"
        assert listed(j) == []
