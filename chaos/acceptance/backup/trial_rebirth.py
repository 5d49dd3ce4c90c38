"""A restored cluster lives beside its original, and takes nothing from it but the journals.

beside  A history that has seen a takeover is restored through one entry, with some of the original's ids, names and
        addresses. Empty nodes join by replay and by a copy. Then the copy has a takeover of its own, and is restored in turn, encrypted.
access  With TLS, the original's access table denies the id of the new leader. A node that replays it does not obey it.
"""

import json
import shutil
from pathlib import Path
from typing import Any

import pytest
from kit import ALONE, DAY, GEO, NEXT_DAY, TERCET, Node, Pki, cases, expect_refusal, named_stories, wait_for, wait_for_each
from kit.client import Client, Refused, eventually
from kit.restores import Backups, Named, ask
from kit.takeover import take_over
from kit.versions import speaks

# The entries after the original's takeover, each of 4 kB. A joining node is stopped in the middle of them.
BULK = 600
SLOW_BYTES_PER_SECOND = 300_000


def append(node: Node, journal: str, keys: list[str], **how: Any) -> list[Any]:
    return list(eventually(lambda: node.client.append(journal, keys, **how)))


def fill(node: Node) -> list[Any]:
    batches = ([f"bulk-{n}" for n in range(at, at + 20)] for at in range(0, BULK, 20))
    return [receipt for keys in batches for receipt in append(node, "j", keys, payload=b"x" * 4_000)]


def status(node: Node) -> Any:
    def answer() -> Any:
        assert node.is_running(), f"{node.name} has ended: {node.said()[-600:]}"
        return node.status()

    return wait_for(f"{node.name} answers", answer)


def entries(node: Node) -> int:
    return sum(group.entries for group in status(node).groups)


def caught_up(node: Node, other: Node) -> None:
    goal = entries(other)
    wait_for(f"{node.name} has caught up", lambda: entries(node) >= goal)
    wait_for(f"{node.name} is of its cluster", lambda: status(node).cluster_id == status(other).cluster_id)


def books(node: Node) -> list[str]:
    """What a restore keeps of the journals that are not cut."""
    verbs = [("read", "--journal", "far"), ("hold", "list", "--journal", "days"), ("balance", "--journal", "days"), ("read", "--journal", "days")]
    wait_for("the day file", lambda: node.command("day", "show", DAY, "--journal", "days")[0])
    return [ask(node, *verb, "--json") if verb[0] != "read" else ask(node, *verb) for verb in [*verbs, ("day", "show", DAY, "--journal", "days")]]


def unit_ids(node: Node) -> list[tuple[int, int, str]]:
    def of_group(group: int) -> list[Any]:
        return list(eventually(lambda: node.client.admin("ListUnits", group=group)).units)

    return [(group, unit.last_index, unit.id) for group in (0, 1) for unit in of_group(group)]


def history(original: Named) -> Any:
    """Leaves c1 alone in epoch 2. Returns the receipt of the last entry that is to be restored."""
    a1, c1 = original["a1"], original["c1"]
    original.run_voters()
    for name, default_class in [("j", 0), ("far", GEO), ("days", 0)]:
        eventually(lambda name=name, default_class=default_class: a1.client.create_journal(name, default_class))
    append(a1, "j", ["first"])
    a1.insist("policy", "set", "--geo", "adaptive", "--degrade-after-ms", "60000", "--budget-seconds", "600")
    append(a1, "days", ["paid"])
    hold = a1.client.entries("days", ["held"])
    hold.entries[0].kind = 6
    eventually(lambda: a1.client.call("Append", hold))
    a1.insist("day", "cut", "--journal", "days", "--closing", DAY, "--next", NEXT_DAY)
    a1.insist("day", "seal", DAY, "--journal", "days")
    append(a1, "far", ["in both sites"])
    a1.insist("archive", "cut")
    caught_up(c1, a1)
    a1.kill()
    original["b1"].kill()
    take_over(c1)
    append(c1, "far", ["alone"])
    last = fill(c1)[-1]
    c1.insist("archive", "cut")
    return last


def admission(copy: Named, backups: Backups, plan: Path, other_plan: Path) -> None:
    """A majority does not begin without the last voter, nor with one from another plan."""
    first, second, last = copy.voters
    backups.restore(plan, first, second)
    backups.restore(other_plan, last)
    copy.revive(*copy.voters)
    wait_for_each(copy.voters, "says why it waits", lambda node: any("is from cluster" in said for said in status(node).warnings))
    assert not any(group.leader_id for node in copy.voters for group in status(node).groups)
    last.kill()
    backups.restore(plan, last)
    # One is killed before it has ever taken part, and one has lost its index.
    first.kill()
    second.kill()
    shutil.rmtree(second.dir / "index")
    copy.run_voters()


def joins_by_replay(copy: Named, joining: Node, original_id: str) -> None:
    """It is killed while its ledger is in the original's epoch 2, whose only voter had its id, and starts again without any peer."""
    leader = copy.leader()
    copy.shape_lines(rate=SLOW_BYTES_PER_SECOND)
    joining.start("--join")
    leader.insist("member", "add", joining.name)
    wait_for("a part of the bulk", lambda: status(joining).groups[0].entries > 50)
    copy.cut_lines(True)
    assert status(joining).groups[0].entries < BULK, "the replay was to be interrupted"
    assert status(joining).cluster_id == status(leader).cluster_id
    assert "no takeover" in ask(joining, "certificate", "show", code=3)
    joining.kill()
    copy.pause(*copy.voters)
    joining.start("--join")
    seen = status(joining)
    copy.resume(*copy.voters)
    assert seen.epoch == 1 and not any(original_id in (joining.dir / name).read_text() for name in ("NODE", "TOPOLOGY"))
    copy.shape_lines(rate=None)
    copy.cut_lines(False)
    caught_up(joining, leader)
    wait_for("the same units", lambda: unit_ids(joining) == unit_ids(leader))


def joins_by_copy(copy: Named, joining: Node) -> None:
    leader = copy.voters[0]
    for number in range(8):
        append(leader, "j", [f"unit-{number}"])
        leader.insist("archive", "cut")
    wait_for("the units are written", lambda: all(len(unit_ids(node)) > 10 for node in copy.voters))
    joining.kill()
    shutil.rmtree(joining.dir)
    leader.insist("member", "replace", joining.name)
    joining.start("--join")
    caught_up(joining, leader)
    assert "has copied its files" in joining.said(), joining.said()[-2000:]
    wait_for("the same units", lambda: unit_ids(joining) == unit_ids(leader))


def refused_epoch(node: Node, epoch: int) -> Refused:
    call = node.client.stub("Ledger", "Append")
    return expect_refusal(lambda: call(node.client.entries("j", ["stale"]), metadata=[("tercet-epoch", str(epoch))], timeout=20))


def second_disaster(copy: Named, dir: Path) -> None:
    """The copy has an epoch 2 of its own. What only its city held is salvaged, and a node of the city comes back."""
    a1, remote = copy.voters[0], copy.voters[2]
    caught_up(remote, a1)
    remote.kill()
    append(a1, "j", ["city only"])
    for node in copy:
        if node.is_running():
            node.kill()
    remote.start()
    status(remote)
    take_over(remote)
    append(remote, "j", ["in the copy's epoch 2"])
    certificate = dir / "position.json"
    certificate.write_text(ask(remote, "certificate", "show", "--json"))
    salvaged = ask(remote, "salvage", a1.dir, copy.voters[1].dir, "--certificate", certificate)
    assert [json.loads(line)["entry"]["key"] for line in salvaged.splitlines()] == ["city only"], salvaged
    ask(remote, "rejoin", "--data-dir", a1.dir)
    a1.start("--join")
    caught_up(a1, remote)
    assert status(a1).epoch == 2


def beside(dir: Path) -> None:
    backups = Backups(dir / "backups")
    with (
        Named(dir, "original", [("a1", 1, "a"), ("b1", 3, "b"), ("c1", 5, "c")]) as original,
        Named(dir, "copy", [("a1", 1, "a"), ("x", 7, "b"), ("y", 8, "c")], (("z", 5, "b"),)) as copy,
        Named(dir, "third", [("p", 5, "a"), ("q", 6, "b"), ("r", 7, "c")]) as third,
    ):
        c1, last = original["c1"], history(original)
        kept = books(c1)
        (wrong,) = append(c1, "j", ["wrong"])
        eventually(lambda: c1.client.create_journal("later"))
        backups.take(original, c1)
        before = status(c1)

        # The original keeps sending its takeover record to this address.
        a1 = copy["a1"]
        a1.peer = original["a1"].peer
        copy.write()
        plan, other_plan = (backups.plan(original, copy, name, "--through", f"j:{last.seq}") for name in ("one", "other"))
        admission(copy, backups, plan, other_plan)
        assert books(a1) == kept
        assert {(seen.epoch, seen.standing) for seen in map(status, copy.voters)} == {(1, "member")}
        assert "adaptive" not in ask(a1, "policy", "show") and a1.levels().level == speaks(TERCET)
        (again,) = append(a1, "j", [last.key], payload=b"x" * 4_000)
        assert again.replayed and (again.seq, again.chain_hash) == (last.seq, last.chain_hash), again
        expect_refusal(lambda: a1.client.read("j", from_seq=wrong.seq + 1, after_chain_hash=wrong.chain_hash), "HISTORY_FORKED")
        assert "restored" in refused_epoch(a1, 2).details
        assert append(a1, "j", ["wrong"], amount=1)[0].seq == wrong.seq
        placed = append(a1, "far", ["in the copy"])[0].attestation
        assert "c" in placed.zones and not placed.alone and not placed.degraded, placed
        assert "JOURNAL_NOT_FOUND" in ask(a1, "journal", "show", "later", code=3)
        eventually(lambda: a1.client.create_journal("later"))

        joins_by_replay(copy, copy["z"], before.cluster_id)
        assert books(copy["z"])[1:] == kept[1:]
        joins_by_copy(copy, copy["z"])

        # The plan is run once more, on a node that has acknowledged entries.
        x = copy["x"]
        x.kill()
        whole = x.dir.rename(x.dir.with_name("x.whole"))
        backups.restore(plan, x)
        assert x.start().wait_exit() != 0 and "has run already" in x.said(), x.said()[-600:]
        shutil.rmtree(x.dir)
        whole.rename(x.dir)
        copy.run_voters()

        second_disaster(copy, dir)
        after = status(c1)
        assert (after.epoch, after.standing, entries(c1)) == (2, "member", sum(group.entries for group in before.groups)), after
        assert [group.term for group in after.groups] == [group.term for group in before.groups]

        backups.take(copy, copy["y"], "--begin")
        chain = ask(copy["y"], "read", "--journal", "j")
        copy.stop()
        backups.restore(backups.plan(copy, third, "third"), third["p"], more=("--node-key-file", backups.key[1]))
        # The other voters are empty, so they get their first entries from a leader that has not committed anything yet.
        third.run_voters(*map(str, backups.key))
        assert ask(third["p"], "read", "--journal", "j") == chain and books(third["p"])[1:] == kept[1:]
        caught_up(third["r"], third["p"])
        append(third["p"], "far", ["in the third"])
        ask(third["p"], "verify", "--journal", "j")


def table(dir: Path, more: str = "") -> Path:
    grants = {"svc/trial": '["operator"]', "svc/clearing": '["clearing-operator"]\njournals = ["*"]', "svc/backup": '["backup"]'}
    grants |= {"human/security": '["security-admin"]', "human/auditor": '["auditor"]'}
    file = dir / "access.toml"
    file.write_text("".join(f'[[grants]]\nwho = "{who}"\nroles = {roles}\n' for who, roles in grants.items()) + more + ALONE)
    return file


def access(dir: Path) -> None:
    backups = Backups(dir / "backups")
    with Named(dir, "secured", [("a1", 1, "a"), ("b1", 3, "b"), ("c1", 5, "c")]) as original:
        original.secure()
        original.run_voters()
        a1, pki = original["a1"], original.pki
        eventually(lambda: a1.client.create_journal("j"))
        ask(a1, "access", "apply", table(original.dir, '[[denied]]\nwho = "node/2"\n# intended: node/2\n'), "--certs", pki.client("human/security"))
        a1._client = Client(a1.client_port, credentials=Pki.credentials(pki.client("svc/clearing")))
        fill(a1)
        backups.take(original, a1, "--certs", pki.client("svc/backup"))
    with Named(dir, "renewed", [("a2", 2, "a"), ("b1", 3, "b"), ("c1", 5, "c")], (("a1", 1, "a"),)) as copy:
        copy.secure()
        backups.restore(backups.plan(original, copy, "renewed", "--access", table(copy.dir)), *copy.voters)
        copy.run_voters()
        leader, joining = copy["a2"], copy["a1"]
        assert "denied" not in ask(leader, "access", "show")
        for group in (0, 1):
            copy.transfer(leader.name, group)
        copy.shape_lines(rate=3 * SLOW_BYTES_PER_SECOND)
        joining.start("--join")
        leader.insist("member", "add", joining.name)
        caught_up(joining, leader)
        wait_for("the new node uses the access table", lambda: "access table is version" in joining.said())
        assert joining.said().count("access table is version") == 1, joining.said()
        # The audit goes on in the same chain.
        ask(leader, "audit", "verify", "--certs", copy.pki.client("human/auditor"))


@pytest.mark.long
@cases("beside", "access")
def trial(dir: Path) -> None:
    for story in named_stories(beside, access):
        story(dir / story.__name__)
