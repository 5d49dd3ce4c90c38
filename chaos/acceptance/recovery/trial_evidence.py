"""FINISHED is proven by the recorded ends of the old logs, or else it names the person whose statement it rests on."""

import os
import shutil
from contextlib import ExitStack

from kit import ALONE, CITY, cases, eventually, grant, only_story, wait_for
from kit.protocol import GEO
from kit.recovery import JOURNALS, Clerk, append, payment


def pay(clerk, name, at="a1", **how):
    """Ten payments of 1."""
    for number in range(10):
        append(clerk.cluster[at], "plain", payment(f"{name}-{number}", 1), **how)


def snapshot(clerk, folder, *names):
    clerk.cluster.pause(*names)
    for name in names:
        shutil.copytree(clerk.cluster[name].dir, clerk.dir / folder / f"{name}.epoch-1")
    clerk.cluster.resume(*names)
    return clerk.dir / folder


def put_back(clerk, folder, *names):
    for node in map(clerk.cluster.nodes.get, names):
        node.kill()
        shutil.rmtree(node.dir)
        shutil.copytree(folder / f"{node.name}.epoch-1", node.dir)


def resume_from(clerk, snapshots):
    clerk.cluster.kill(*CITY)
    put_back(clerk, snapshots, *CITY)
    clerk.cluster.revive(*CITY)


def pay_in_both_groups(clerk, name):
    """Thirty payments of 1 in each."""
    for number in range(30):
        for journal in JOURNALS:
            append(clerk.cluster["a1"], journal, payment(f"{name}-{number}", 1))


def close_by_names(clerk):
    """Sends the report of release 0.4.0."""
    history = clerk.status()["histories"][0]["id"]
    report = {"sources": [f"{name}.epoch-1" for name in CITY]}
    eventually(lambda: clerk.cluster.leader().client.admin("RecordSalvage", id=history, newest_id=history, report=report))


def begin(clerk):
    clerk.begin()
    clerk.backup("run", "--once")


def assert_finishes(clerk, paid, is_proven):
    status = clerk.follow()
    assert (clerk.paid("plain")["plain"], status["proven"]) == (paid, is_proven), status
    verdict = clerk.ask("recovery", "status").stdout
    assert verdict.startswith("FINISHED: ") == is_proven, verdict
    return verdict


def copies(clerk):
    """Copies that end before their nodes' logs close nothing, whatever they are called and whatever anybody states."""
    begin(clerk)
    clerk.cut_off_remote()
    stale = snapshot(clerk, "stale", *CITY)
    pay(clerk, "lost")
    clerk.lose_the_city()
    for whole in clerk.dir.glob("salvage/*/*"):
        cut = shutil.copytree(whole, clerk.dir / "cut" / whole.name)
        shutil.rmtree(cut / "log")
        shutil.copytree(stale / whole.name / "log", cut / "log")
    for folder in ("stale", "cut"):
        assert "cut short, stale or damaged" in clerk.ask("salvage", folder, "--book", "--final", code=6).stderr
    assert_finishes(clerk, 10, is_proven=True)


def late_disk(clerk):
    """A disk that turns up after a statement opens the history again."""
    begin(clerk)
    clerk.cut_off_remote()
    stale = snapshot(clerk, "stale", "a2", "b2")
    pay(clerk, "lost")
    late = snapshot(clerk, "late", "a1")
    clerk.cluster.kill(*CITY)
    for name in CITY:
        shutil.rmtree(clerk.cluster[name].dir)
    clerk.cluster["c1"].start().wait_status()
    clerk.follow("salvage")
    stale.rename(clerk.dir / "salvage")
    clerk.salvage("--book")
    os.environ["SUDO_USER"] = "li.wei"
    assert "according to li.wei" in assert_finishes(clerk, 0, is_proven=False)

    late.rename(clerk.dir / "salvage" / "late")
    assert not clerk.status()["finished"]
    assert_finishes(clerk, 10, is_proven=False)


def city_runs_again(clerk):
    """Machines that resume the old epoch from snapshots open its history again as soon as they are fenced."""
    begin(clerk)
    clerk.cut_off_remote()
    pay(clerk, "lost")
    snapshots = snapshot(clerk, "snapshots", *CITY)
    clerk.cluster.kill(*CITY)
    remote = clerk.cluster["c1"]
    remote.start().wait_status()
    clerk.follow("rejoin")
    clerk.cluster.kill(*CITY)
    for name in CITY:
        shutil.copytree(clerk.cluster[name].dir, clerk.dir / "salvage" / name)
    clerk.salvage("--book", code=0)

    remote.kill()
    resume_from(clerk, snapshots)
    pay(clerk, "later")
    remote.start()
    wait_for("the history is open again", lambda: (now := remote.status()) and now.unsalvaged)
    assert_finishes(clerk, 20, is_proven=True)


def survivor_from_copy(clerk):
    """What a restarted survivor lacks may still have a receipt of class geo."""
    begin(clerk)
    older = snapshot(clerk, "older", "c1")
    pay(clerk, "geo", durability_class=GEO)
    clerk.cluster.kill(*CITY)
    put_back(clerk, older, "c1")
    clerk.lose_the_city()
    assert_finishes(clerk, 10, is_proven=True)


def leader_survives(clerk):
    """The guide offers the takeover although a node still calls itself the leader."""
    begin(clerk)
    pay(clerk, "kept")
    clerk.cut_off_remote()
    clerk.cluster.kill("b1", "b2")
    assert clerk.follow("takeover")["clearing"]
    assert_finishes(clerk, 10, is_proven=True)


def begin_with_access_table(clerk):
    """Returns the flags of its admin, and a function that denies exactly the services that it is given."""
    cluster = clerk.cluster
    cluster.secure()
    begin(clerk)
    table = clerk.dir / "access.toml"
    admin = ["--certs", cluster.pki.client("human/security")]
    roles = grant("svc/trial", "clearing-operator", "operator", journals=["*"]) + grant("human/security", "security-admin")
    roles += grant("svc/thief", "monitor") + grant("svc/other", "monitor")

    def deny(*names, code=0):
        table.write_text(roles + "".join(f'[[denied]]\nwho = "svc/{name}"\n' for name in names) + ALONE)
        clerk.ask("access", "apply", table, *admin, code=code)

    deny()
    return admin, deny


def denied_key(clerk):
    """A recovery is not finished while a key works that the lost history has denied."""
    admin, deny = begin_with_access_table(clerk)
    clerk.cut_off_remote()
    deny("thief", code=6)
    clerk.lose_the_city()
    deny("other")
    assert "NO LONGER DENIED: svc/thief" in clerk.ask("salvage", "salvage", "--book", code=6).stderr
    assert list(clerk.undecided().values()) == [""], "the lost table would lift a newer denial"
    deny()
    clerk.salvage("--book")
    (command,) = clerk.undecided().values()
    clerk.ask(*command.split()[1:], *admin)
    clerk.salvage("--book", code=0)
    assert_finishes(clerk, 0, is_proven=True)
    assert "svc/thief" in clerk.ask("access", "show").stdout


def early_denial(clerk):
    """What resumed snapshots write is lost even where the survivor's log is longer, and even if no journal shows the difference."""
    _, deny = begin_with_access_table(clerk)
    snapshots = snapshot(clerk, "snapshots", *CITY)
    pay_in_both_groups(clerk, "kept")
    clerk.cut_off_remote()
    resume_from(clerk, snapshots)
    deny("thief", code=6)
    clerk.lose_the_city()
    close_by_names(clerk)
    assert clerk.status()["stage"] == "salvage"
    assert "NO LONGER DENIED: svc/thief" in clerk.ask("salvage", "salvage", "--book", code=6).stderr


def branch_in_backup(clerk):
    """A backup that ends before the disks can still hold payments that they lack, also if a lagging mirror of it was salvaged."""
    begin(clerk)
    mirror = shutil.copytree(clerk.backup.url, clerk.dir / "mirror")
    clerk.cut_off_remote()
    snapshots = snapshot(clerk, "snapshots", *CITY)
    pay(clerk, "backed-up")
    clerk.backup("run", "--once")
    resume_from(clerk, snapshots)
    pay_in_both_groups(clerk, "later")
    clerk.lose_the_city()
    for flags in ([], ["--from", mirror, "--key-file", clerk.backup.key]):
        clerk.salvage("--book", *flags, code=0)
        assert not clerk.status()["finished"]
    clerk.may_write_off = 1
    os.environ["SUDO_USER"] = "li.wei"
    assert "according to li.wei" in assert_finishes(clerk, 40, is_proven=False)


def pattern_left_out(clerk):
    """A decision about many entries does not extend to those that nobody knew of."""
    begin(clerk)
    clerk.cut_off_remote()
    append(clerk.cluster["a1"], "plain", *(payment(f"pay-{number}", 1) for number in range(201)))
    snapshot(clerk, "stale", *CITY)
    pay(clerk, "pay-late")
    clerk.lose_the_city()
    clerk.ask("salvage", "stale", "--book", "--leave", "plain:pay-*", "--reason", "paid again", code=6)
    assert sorted(clerk.salvage("--book")) == [f"plain:pay-late-{number}" for number in range(10)]
    clerk.salvage("--book", "--accept", "plain:pay-*", "--leave", "plain:pay-late-0", "--reason", "paid again", code=0)
    clerk.salvage("--book", "--history", clerk.status()["histories"][0]["id"], code=0)
    assert_finishes(clerk, 9, is_proven=True)


def way_back(clerk):
    """Fenced nodes that take over themselves carry their logs on, so their ends need no salvage."""
    cluster = clerk.cluster
    begin(clerk)
    clerk.cut_off_remote()
    pay(clerk, "first")
    cluster.kill(*CITY)
    cluster["c1"].start().wait_status()
    clerk.follow("rejoin")
    pay(clerk, "second", at="c1")
    cluster.kill("c1")
    assert_finishes(clerk, 20, is_proven=True)


def machines_from_snapshots(clerk):
    """One disk shows that the others have gone back. Leaving it out of the next salvage proves nothing."""
    begin(clerk)
    clerk.cut_off_remote()
    snapshots = snapshot(clerk, "snapshots", "a2", "b1", "b2")
    pay(clerk, "lost")
    put_back(clerk, snapshots, "a2", "b1", "b2")
    clerk.lose_the_city()
    clerk.salvage("--book")
    clerk.ask("salvage", *(dir for dir in clerk.dir.glob("salvage/*/*") if dir.name != "a1.epoch-1"), "--book", code=6)
    assert_finishes(clerk, 10, is_proven=False)


def earlier_release(clerk):
    """A report of release 0.4.0 has no ends. It closes a history as a statement, and the status still finds what it has missed."""
    begin(clerk)
    clerk.cut_off_remote()
    pay(clerk, "lost")
    clerk.lose_the_city()
    close_by_names(clerk)
    assert clerk.ask("recovery", "status", "--dir", "none").stdout.startswith("FINISHED as stated")
    assert "hold 10 entries" in clerk.status()["summary"]
    assert_finishes(clerk, 10, is_proven=True)


PLAYED = (copies, late_disk, city_runs_again, survivor_from_copy, leader_survives, denied_key, early_denial, branch_in_backup)
PLAYED += (pattern_left_out, way_back, machines_from_snapshots, earlier_release)
STORIES = {story.__name__: story for story in PLAYED}


@cases(*STORIES, long=list(STORIES)[1:], flag="--only")
def trial(dir):
    with ExitStack() as stack:
        only_story(STORIES)(Clerk(dir, stack))
