"""`tercet verify` goes on from its last result and from a sealed day, says what it has read, and takes no other history for a continuation."""

import json
import shutil
from pathlib import Path
from typing import Any

import pytest
from kit import Cluster, terminate, wait_for
from kit.sealed_days import BANKS, DAYS, UNSETTLED, Journal, bank, payment


def covered(lines: list[Any]) -> dict[str, tuple[int, int]]:
    return {one["node"]: (one["detail"]["after_seq"], one["detail"]["seq"]) for one in lines if one["result"] == "ok"}


def pay(journal: Journal, key: str, day: int, amount: int = 5) -> int:
    """Returns the head."""
    journal.append(payment(key, day, BANKS[0], BANKS[1], amount))
    return len(journal.read())


def from_a_day(journal: Journal) -> None:
    """The late adjustment is behind the cut-off, and in the date's closing balances."""
    journal.append(payment("there", 0, BANKS[2], BANKS[3], 9), payment("back", 0, BANKS[3], BANKS[2], 9))
    journal.cut(0)
    cutoff = len(journal.read())
    journal.append(payment("next", 1, BANKS[1], BANKS[0], 3), payment("late", 0, BANKS[1], BANKS[0], 17, kind="ADJUSTMENT"))
    journal.cut(1)
    assert "not sealed" in journal.run("verify", "--from-day", DAYS[0], code=2).stderr
    day_hash = journal.json("day", "seal", DAYS[0], *UNSETTLED)[0]["day_hash"]
    head = pay(journal, "third", 2)
    lines = journal.json("verify", "--from-day", DAYS[0], "--day-hash", day_hash)
    assert list(covered(lines).values()) == [(cutoff, head)] * 5 and lines[0]["continues"]["day_hash"] == day_hash, lines
    said = journal.run("verify", "--from-day", DAYS[0]).stdout
    assert "as the cluster states it" in said and said.count(f"after seq {cutoff}, which is where reading began") == 5, said
    assert "HISTORY_FORKED" in journal.run("verify", "--from-day", DAYS[0], "--day-hash", "00" * 32, code=3).stderr


@pytest.mark.long
def trial(dir: Path) -> str:
    file = dir / "verified.json"
    with Cluster(dir / "one") as cluster:
        journal, names = Journal(cluster["a1"], "j"), [node.name for node in cluster]
        journal.create()
        journal.declare(*(bank(name, CNY=-1000) for name in BANKS))
        declared = len(journal.read())
        resume = lambda *more: covered(journal.json("verify", "--resume", file, *more))
        assert resume() == dict.fromkeys(names, (0, declared))
        first = pay(journal, "first", 0)
        assert resume() == dict.fromkeys(names, (declared, first))
        assert resume() == dict.fromkeys(names, (first, first))
        from_a_day(journal)

        # A run that fails keeps nothing, and a replica that has missed one is read whole.
        cluster["c1"].kill()
        head, before = len(journal.read()), file.read_bytes()
        journal.run("verify", "--resume", file, "--wait", "2", code=1)
        assert file.read_bytes() == before
        assert resume("--allow-unreachable", "--wait", "5") == dict.fromkeys(names[:4], (first, head))
        cluster["c1"].start()
        cluster.whole()
        assert resume() == {**dict.fromkeys(names[:4], (head, head)), "c1": (0, head)}
        assert json.loads(file.read_text())["result"]["recomputed"]["chain_hash"] == journal.json("verify")[0]["detail"]["chain_hash"]

        # All directories are put back: the same cluster, with another history.
        terminate(*cluster)
        for node in cluster:
            shutil.copytree(node.dir, dir / node.name)
        cluster.start()
        pay(journal, "lost", 2)
        resume()
        terminate(*cluster)
        for node in cluster:
            shutil.rmtree(node.dir)
            shutil.move(dir / node.name, node.dir)
        cluster.start()
        before = file.read_bytes()
        wait_for("the journal is read", lambda: len(journal.read()) == head)
        assert "ends before" in journal.run("verify", "--resume", file, code=3).stderr
        pay(journal, "other", 2)
        pay(journal, "more", 2)
        assert "another entry" in journal.run("verify", "--resume", file, code=3).stderr
        assert file.read_bytes() == before
    return "resumed, from a day, and forked"
