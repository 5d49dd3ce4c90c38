"""A file that has grown, a second outbox, a quiet bank, and a pack of a later version get a true answer, or are told what to do."""

import json
import sys

import pytest
from kit import DAY, TERCET, finished
from kit.delivery import BANKS, A, B, C, House, Inbox, run_stories
from kit.held_payments import Switch
from kit.sealed_days import SCRIPT
from kit.settlement import anyway


def table(*rows):
    """Each row has its id, receiving bank, amount, payee and status."""
    return "date,from,currency,id,to,amount,payee,status\n" + "".join(f"{DAY},{A},CNY,{row}\n" for row in rows)


def files(out):
    return {str(path.relative_to(out)): path.read_text() for path in out.glob("[!.]*/[!.]*")}


def growing_file(node, dir):
    """A booked row keeps its answer when its status changes, and waits when its payment changes."""
    for kept in ("full", "hash"):
        j = Inbox(node, dir, f"growing-{kept}")

        def answers(*rows, code=0, flags=(), j=j, kept=kept):
            said = j.tercet("import", j.save("day.csv", table(*rows)), "--payload", kept, "--pay-status", "S1", "--json", *flags, code=code)[0]
            return [row["status"] + row["reason"] for row in map(json.loads, said.splitlines())]

        assert answers(f"1,{B},1,Li,new") == ["ACSP"]
        assert answers(f"1,{B},1,Li,sent", f"2,{B},2,Wu,S1") == ["ACSP"] * 2
        for _ in range(2):
            assert answers(f"1,{B},1,Li,", f"2,{B},2,Wu,S2", f"3,{B},4,Ma,S1") == ["ACSP"] * 3
        j.tercet("deliver", "--out", "out", "--originals", "inbox")
        [credits] = files(j.dir / "out").values()
        assert all(word in credits for word in ("Li", "Wu")) and "S2" not in credits, "rows are delivered as they were booked"
        for _ in range(2):
            for changed in (f"1,{B},9,Li,sent", f"1,{C},1,Li,sent", f"1,{B},1,Xu,new", f"1,{B},1,Xu,paid"):
                assert answers(changed, code=6) == ["PDNGNARR"], changed
            assert answers(f"2,{B},2,Wu,S3") == ["ACSP"]
            # A hash does not show which cell has changed.
            assumed = answers(f"1,{B},1,Xu,new", code=(0, 6), flags=["--assume-same-customers"])
            assert assumed == ["PDNGNARR" if kept == "full" else "ACSP"]
            assert j.paid() == 7
            if j.date == DAY:
                j.cut()


def second_outbox_after_a_new_status(node, dir):
    """A changed status does not hide that the recorded files lack the row's customers."""
    j = Inbox(node, dir, "changed")
    for out in ("out", "second"):
        j.tercet("deliver", "--out", out, *["--begin"] * (out == "second"))
    j.tercet("import", j.save("day.csv", table(f"1,{B},1,Li,new")), "--payload", "hash")
    j.tercet("deliver", "--out", "out", "--without-originals")
    j.save("day.csv", table(f"1,{B},1,Li,sent"))
    assert "lack their customers" in j.tercet("deliver", "--out", "second", "--originals", "inbox", code=6)[1]


def second_outbox(node, dir):
    """Recorded files lose their customers only with --without-originals, and an inherited --envelope is named."""
    j = House(node, dir, "withheld")
    j.tercet("deliver", "--out", "out")
    j.tercet("deliver", "--out", "second", "--begin")
    j.tercet("import", j.message("FIToFICstmrCdtTrf", [j.payment(A, C)]))
    j.tercet("import", j.table((A, B)), "--payload", "hash")
    j.tercet("deliver", "--out", "out", "--envelope", "--without-originals")
    second = ["deliver", "--out", "second", "--originals", "inbox"]
    for _ in range(2):
        assert "--without-originals" in j.tercet(*second, code=6)[1] and not files(j.dir / "second")
    said = j.tercet(*second, "--without-originals")[1]
    assert "with --envelope" in said and "without the customers" in said and files(j.dir / "second") == files(j.dir / "out"), said
    assert not j.tercet(*second)[1]

    # The banks, which have collected nothing, get their customers under new numbers.
    third = ["deliver", "--out", "third", "--originals", "inbox", "--last-file", ",".join(f"{bank}=0" for bank in BANKS)]
    seq = j.tercet(*third, code=6)[1].partition("--void-from ")[2].partition("`")[0]
    for _ in range(2):
        j.tercet(*third, "--void-from", seq)
        assert sum("Secret 王" in text for text in files(j.dir / "third").values()) == 1


def quiet_bank(node, dir):
    """A bank without payments agrees with the day's file only if no row can be its own."""
    j = Inbox(node, dir, "quiet")
    for alias, bank in (("1002", B), ("1003", C)):
        j.tercet("account", "alias", alias, "--participant", bank)
    j.tercet("import", j.save("day.csv", table(f"1,{B},1,Li,", "2,1002,1,Wu,")))
    for bank in BANKS:
        assert not j.rows("reconcile", bank, "inbox/day.csv")[0]["nothing_compared"]
    for text, code in (
        (table(), 5),
        (table(f"1,{B},1,Li,").replace(DAY, "2025-01-05"), 5),
        (table(f"1,{B},1,Li,").replace(DAY, "2027-01-05"), 5),
        (table(f"1,{B},1,Li,", "3,1003,1,Ma,"), 5),
        (table(f"1,{B},1,Li,", "3,CCCCCNGX,1,Ma,"), 5),
        (table(f"1,{B},1,Li,", "3,,1,Ma,"), 2),
        (f"from,to,amount,currency\n{A},{B},1,CNY\n", 2),
    ):
        j.tercet("reconcile", C, j.save("other.csv", text), code=code)
    j.tercet("import", j.save("other.csv", table(f"3,{C},1,Ma,")))
    assert "missing in the file" in j.tercet("reconcile", C, "inbox/day.csv", code=5)[0]


def later_pack(node, dir):
    """A pack is made again with the same result. A verifier says when a pack is too new for it."""
    j = Switch(node, dir, "packs")
    j.hold("whole")
    j.post(("whole", 100))
    j.cut()
    j.tercet("day", "seal", DAY, "--close-late", *anyway("unsettled"))
    pack = j.dir / "pack"
    [made] = j.rows("pack", "make", DAY, "--out", pack)
    assert made["pack_version"] == 3 and j.rows("pack", "make", DAY, "--out", pack) == [made]
    (pack / "day.json").write_text('{"pack_version": 4}')
    (pack / "day.bin").unlink()
    for verifier in ([TERCET, "pack", "verify"], [sys.executable, SCRIPT]):
        assert "a later version needs" in finished([*verifier, pack, "--expect", made["day_hash"]], 5).stderr


STORIES = (growing_file, second_outbox, second_outbox_after_a_new_status, quiet_bank, later_pack)


@pytest.mark.covers("import", "deliver", "reconcile")
def trial(dir):
    run_stories(dir, STORIES)
