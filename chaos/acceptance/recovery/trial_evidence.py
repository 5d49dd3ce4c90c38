"""FINISHED is proven by the recorded ends of the old logs, or else it names the person whose statement it rests on."""

import os
import shutil
from contextlib import ExitStack

from kit import ALONE, CITY, cases, eventually, grant, only_story, wait_for
from kit.checkpoints import Named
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

    for folder in ("log", "lib/tercet"):
        (clerk.dir / "disk/var" / folder).mkdir(parents=True)
    (late / "a1.epoch-1").rename(clerk.dir / "disk/var/lib/tercet/a1")
    (clerk.dir / "salvage/disk1").symlink_to(clerk.dir / "disk")
    assert not clerk.status()["finished"]
    assert_finishes(clerk, 10, is_proven=False)


def unread_sources(clerk):
    """Nothing is finished beside a source that cannot be read, even if the others are enough."""
    begin(clerk)
    clerk.cut_off_remote()
    clerk.lose_the_city()
    assert_finishes(clerk, 0, is_proven=True)
    old, late = next(clerk.dir.glob("salvage/*/a1.epoch-1")), clerk.dir / "salvage/late"

    def assert_unread(path):
        status = clerk.status()
        assert status["stage"] == "unread" and path.name in status["summary"], status
        clerk.salvage("--book")

    for part in ("NODE", "log"):
        shutil.copytree(old, late, ignore=shutil.ignore_patterns(part))
        assert_unread(late)
        shutil.rmtree(late)
    late.symlink_to(clerk.dir / "unmounted")
    assert_unread(late)
    late.unlink()
    with Named(clerk.dir, "unknown") as unknown:
        unknown.serve()
        unknown.registered()
    assert_unread(unknown["a1"].dir.rename(late))
    shutil.rmtree(late)

    clerk.tercet("keys", "new", "wrong.key")
    wrong = ["--from", clerk.backup.url, "--key-file", "wrong.key"]
    clerk.ask("recovery", "status", *wrong, code=6)
    clerk.salvage("--book", *wrong)
    clerk.ask("salvage", "mistyped", "--book", code=6)
    (clerk.dir / "salvage/running").symlink_to(clerk.cluster["c1"].dir)
    assert clerk.status()["finished"]


def nobody_asked(clerk):
    """A verdict that needs a restarted survivor waits until somebody has vouched for it, and names only that person."""
    begin(clerk)
    clerk.cut_off_remote()
    pay(clerk, "lost")
    clerk.cluster.kill(*CITY)
    for name in ("a2", "b2"):
        shutil.rmtree(clerk.cluster[name].dir)
    clerk.cluster["c1"].start().wait_status()
    clerk.follow("salvage")
    clerk.gather()
    assert clerk.run(clerk.status()["next"][0], (0, 6)) == 6
    (step,) = clerk.status()["next"]
    assert step["decision"] and "c1 did not take over from an older copy" in step["why"], step
    os.environ["SUDO_USER"] = "li.wei"
    clerk.run(step)
    os.environ["SUDO_USER"] = "zhao.min"
    history = clerk.status()["histories"][0]["id"]
    clerk.salvage("--book", "--history", history, code=0)
    assert {one["by"] for one in clerk.status()["histories"][0]["statements"]} == {"li.wei (no certificate)"}
    assert_finishes(clerk, 10, is_proven=False)


def restore_through(clerk, receipt, at="a1"):
    clerk.backup.node = clerk.cluster[at]
    clerk.backup("run", "--once")
    original = clerk.backup.node.status().cluster_id
    clerk.cluster.kill(*clerk.cluster)
    clerk.cluster = clerk.new_cluster()
    source = ["--from", clerk.backup.url, "--cluster", original, "--key-file", clerk.backup.key]
    target = ["--through", f"plain:{receipt.seq}", "--anyway=other-history", "--reason", "it is the cluster in use"]
    clerk.tercet("restore", "plan", *source, "--topology", clerk.cluster["a1"].topology, *target)
    for node in clerk.cluster:
        clerk.tercet("restore", "run", "plan.json", "--node", node.name, "--data-dir", node.dir, "--key-file", clerk.backup.key)
    clerk.cluster.serve()
    clerk.cluster.registered()


def restored_before_takeover(clerk):
    """An epoch behind the target has to be read, although no directory of the epoch before has heard of it."""
    clerk.begin()
    (right,) = append(clerk.cluster["a1"], "plain", payment("right", 100))
    clerk.cut_off_remote()
    clerk.cluster.kill(*CITY)
    clerk.cluster["c1"].start().wait_status()
    clerk.follow("fence")
    pay(clerk, "later", at="c1")
    city = [clerk.cluster[name].dir for name in CITY]
    restore_through(clerk, right, at="c1")
    book = ["--book", "--final", "--after-target"]
    assert "epoch 2: none of its data directories was read" in clerk.ask("salvage", *city, *book, code=6).stderr
    clerk.gather()
    clerk.salvage(*book, code=0)
    assert_finishes(clerk, 110, is_proven=False)


def restored_too_late(clerk):
    """A second restore, to before the first one's target, gets the payments of both clusters back, and not the wrong ones."""
    clerk.begin()
    (right,) = append(clerk.cluster["a1"], "plain", payment("right", 100))
    # Group 0 goes on behind the second target, whichever group has the journal.
    append(clerk.cluster["a1"], "unique", payment("other", 5))
    (first_wrong,) = append(clerk.cluster["a1"], "plain", payment("wrong-1", 1000))
    append(clerk.cluster["a1"], "plain", payment("wrong-2", 1000))
    restore_through(clerk, first_wrong)
    pay(clerk, "later")
    restore_through(clerk, right)
    clerk.gather()
    assert len(clerk.status()["histories"]) == 2
    clerk.salvage("--book", "--final", "--after-target", "--leave", "plain:wrong-*", "--reason", "a wrong file", code=0)
    assert clerk.paid("unique") == {"unique": 5}
    assert_finishes(clerk, 110, is_proven=False)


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
    wait_for("the fenced nodes have told their ends", lambda: len(clerk.status()["histories"][0]["ends"]) == len(CITY))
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
    (clerk.dir / "salvage").rename(clerk.dir / "aside")
    assert clerk.ask("recovery", "status").stdout.startswith("FINISHED as stated")
    (clerk.dir / "aside").rename(clerk.dir / "salvage")
    assert "hold 10 entries" in clerk.status()["summary"]
    assert_finishes(clerk, 10, is_proven=True)


PLAYED = (copies, late_disk, city_runs_again, survivor_from_copy, leader_survives, denied_key, early_denial, branch_in_backup)
PLAYED += (pattern_left_out, way_back, machines_from_snapshots, earlier_release)
PLAYED += (unread_sources, nobody_asked, restored_before_takeover, restored_too_late)
STORIES = {story.__name__: story for story in PLAYED}


@cases(*STORIES, long=list(STORIES)[1:], flag="--only")
def trial(dir):
    with ExitStack() as stack:
        only_story(STORIES)(Clerk(dir, stack))
