"""Every command that writes files has synced them and their directories when it ends, and what root writes in a user's tree is that user's.

Each command runs under strace, in a tree that belongs to another user if the trial runs as root. All faults are listed at the end.
"""

import json
import os
import re
import shutil
import stat
import struct
import subprocess

import pytest
from kit import CITY, DAY, ROOT, TERCET, Cluster, create_by_command, skip, skip_part, wait_for
from kit.backups import cut
from kit.syscalls import STRACE, fault_of, follow
from kit.takeover import take_over

SERVICE = 4321
IS_ROOT = os.geteuid() == 0
# Long election time-outs, so that a busy machine keeps its leaders.
PATIENT = {"a-b": 1.0, "a-c": 400.0, "b-c": 400.0}
KEY = ("--key-file", "first.key")
# Whoever has them can be anybody, so root gives them to nobody.
KEPT_BY_ROOT = {"ca/node-ca.key", "ca/client-ca.key"}
# They say nothing of customers or money. All else is private.
OPEN = re.compile(r"share(/.*)?|(ca|etc)/.*(?<!key)\.(pem|csr)")


class Home:
    """The tree in which the commands run."""

    def __init__(self, dir):
        self.dir, self.trace = (dir / "home").resolve(), dir / "trace"
        self.dir.mkdir()
        self.env, self.faults, self.commands, self.files = {}, [], 0, 0

    def listing(self):
        found = {str(path): path.lstat() for path in [self.dir, *self.dir.rglob("*")]}
        return {path: (one.st_ino, one.st_mtime_ns if stat.S_ISREG(one.st_mode) else 0) for path, one in found.items()}

    def __call__(self, *words, writes=True, code=0, tamper=()):
        """Runs a command, judges what it has written, and returns its output. `tamper`: more arguments of strace."""
        before = self.listing()
        for path in before if IS_ROOT else []:
            os.lchown(path, SERVICE, SERVICE)
        words = [str(word) for word in words]
        command = [*STRACE, *tamper, "-o", self.trace, TERCET, *words]
        done = subprocess.run(command, cwd=self.dir, env={**os.environ, **self.env}, umask=0o022, capture_output=True, text=True, timeout=240, check=False)
        faults = [] if done.returncode == code else [f"exit code {done.returncode}: {done.stderr[-600:]}"]
        after, traced = self.listing(), follow(self.trace.read_text(), str(self.dir), before)
        # What has only moved is not written.
        changed = {path for path, one in after.items() if one not in before.values()}
        written = sorted((changed | set(traced)) & set(after))
        if writes and not written:
            faults.append("it has written nothing")
        for path in written:
            name, found = os.path.relpath(path, self.dir), os.lstat(path)
            owner = 0 if name in KEPT_BY_ROOT else SERVICE
            why = [fault_of(traced[path]) if path in traced else "was written unseen"]
            why.append(IS_ROOT and (found.st_uid, found.st_gid) != (owner, owner) and f"belongs to {found.st_uid}:{found.st_gid}")
            why.append(not OPEN.fullmatch(name) and found.st_mode & 0o077 and f"has the mode {found.st_mode & 0o777:o}")
            why.append(name.endswith((".part", ".tmp", ".new")) and "is left over")
            faults += [f"{name} {one}" for one in why if one]
        self.commands, self.files = self.commands + 1, self.files + len(written)
        if faults:
            self.faults.append(f"tercet {' '.join(words)}: {len(faults)} faults: {'; '.join(faults[:4])}")
        return done.stdout

    def expect(self, holds, what):
        if not holds:
            self.faults.append(f"it is not so that {what}")


def without_a_cluster(home, topology):
    home("man", "share/man/man1")
    home.expect((home.dir / "share/man/man1/tercet.1").stat().st_mode & 0o777 == 0o644, "everybody reads the manual")
    home("keys", "new", "first.key")
    home("keys", "new", "second.key")
    home("certs", "init", "--ca", "ca", "--cluster", "outside")
    for _ in ("new", "renewed"):
        home("certs", "node", "--ca", "ca", "--topology", topology, "--out", "etc/certs", "a1")
    home("certs", "client", "--ca", "ca", "--out", "etc/gateway", "svc/gateway")
    home("certs", "csr", "--out", "etc/asked", "--cluster", "outside-0a1b2c3d", "svc/other")
    subprocess.run(["tar", "-xf", ROOT / "node/tests/fixtures/0160162/cluster.tar.zst", "-C", home.dir.parent], check=True)
    home("migrate", home.dir.parent / "old", "lib/migrated")


def clearing_day(home):
    journal = ("--journal", "cnaps")
    (home.dir.parent / "table.csv").write_text(f"id,date,from,to,amount,currency\nrow-1,{DAY},AAAACNBJ,BBBBCNSH,1.00,CNY\n")
    inbox = [*sorted((ROOT / "node/iso20022/tests/data").glob("made-day-[1-4]*")), home.dir.parent / "table.csv"]
    inbox[-1].with_suffix(".csv.done").touch()
    home("journal", "create", "cnaps", "--currency", "CNY", "--business-date", DAY, writes=False)
    home("account", "declare", "HOUSE", *journal, "--role", "settlement", "--participant", "TERCET", writes=False)
    for bank in sorted({bank for file in inbox[:-1] for bank in re.findall(r"BICFI>(\w{8})\w*<", file.read_text("latin-1"))}):
        home("account", "declare", bank, *journal, "--role", "position", "--participant", bank, "--currency", "CNY", "--unlimited", writes=False)
    home("import", *inbox, *journal, "--any-sender", "--answers", "out/answers")
    home("session", "close", "1", *journal, writes=False)
    home("settle", "prepare", "1", *journal, "--out", "out/rtgs/1")
    home("settle", "final", "1", *journal, "--reference", "RTGS-1", "--out", "out/notices")
    home("day", "cut", *journal, "--closing", DAY, "--next", "2026-01-06", writes=False)
    home("day", "seal", DAY, *journal, "--close-late", writes=False)
    home("reconcile", "AAAACNBJ", home.dir.parent / "table.csv", *journal, "--from", DAY, "--to", DAY, writes=False, code=5)
    home("export", *journal, "--out", "out/lake")

    statement = ("statement", "AAAACNBJ", *journal, "--from", DAY, "--to", DAY, "--csv")
    home(*statement, "--out", "out/banks/statement.csv")
    file = home.dir / "out/banks/statement.csv"
    home.expect(home(*statement, "--out", "/dev/stdout", writes=False) == file.read_text(), "/dev/stdout is an output")
    file.chmod(0o644)
    home(*statement, "--out", file)
    file.chmod(0o644)
    (home.dir / "latest.csv").symlink_to(file)
    home(*statement, "--out", "latest.csv")
    home.expect((home.dir / "latest.csv").is_symlink(), "a link stays one")

    entries = [json.loads(line)["entry"] for line in home("read", *journal, writes=False).splitlines()]
    home("prove", next(entry["key"] for entry in entries if entry.get("postings")), *journal, "--out", "out/proof.json")


def packs(home):
    make = ("pack", "make", DAY, "--journal", "cnaps", "--out")
    home(*make, "out/packs/day")
    home(*make, "out/packs/day")
    # As on NFS.
    home(*make, "out/packs/day", tamper=("-e", "inject=renameat2:error=EINVAL"))
    expect = ("--expect", json.loads((home.dir / "out/packs/day/day.json").read_text())["day_hash"])
    home("pack", "verify", "out/packs/day", *expect, writes=False)

    # Killed at each rename, and when the old pack is being removed.
    pack = shutil.copytree(home.dir / "out/packs/day", home.dir.parent / "pack")
    for call, number in [("unlinkat", 1), ("renameat2", 1), ("?rename,?renameat", 1), ("?rename,?renameat", 2)]:
        command = ["strace", "-f", "-o", home.trace, "-e", f"inject={call}:signal=KILL:when={number}", TERCET, *make, pack]
        subprocess.run(command, env={**os.environ, **home.env}, capture_output=True, timeout=240, check=False)
        home("pack", "verify", pack, *expect, writes=False)
        shutil.rmtree(pack.with_name(".pack.part"), ignore_errors=True)


def prepared(home):
    """A folder with a group or a default access control list gives its rights to all that is written below it, whatever the umask."""
    group, nobody = SERVICE + 1 if IS_ROOT else os.getgid(), 0xFFFFFFFF
    rules = [(1, 7, nobody), (2, 5, SERVICE), (4, 0, nobody), (16, 5, nobody), (32, 5, nobody)]
    listed = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *rule) for rule in rules)
    for number, words in enumerate([("deliver", "--local"), ("export",), ("pack", "make", DAY)]):
        for has_list in (False, True):
            out = home.dir.parent / f"prepared-{number}-{has_list}"
            out.mkdir(0o700)
            if has_list:
                os.setxattr(out, "system.posix_acl_default", listed)
            else:
                os.chown(out, -1, group)
                out.chmod(0o2750)
            for _ in ("new", "again"):
                command = [TERCET, *words, "--journal", "cnaps", "--out", out]
                subprocess.run(command, env={**os.environ, **home.env}, umask=0o077, stdout=subprocess.DEVNULL, timeout=240, check=True)
            home.expect(any(out.rglob("*/*")), f"{words} writes folders")
            for path in out.rglob("*"):
                has_reader = struct.pack("<HHI", *rules[1]) in os.getxattr(path, "system.posix_acl_access") if has_list else path.stat().st_gid == group
                home.expect(has_reader and path.stat().st_mode & 0o777 == (0o750 if path.is_dir() else 0o640), f"{path} is shared, and no more")


def operation(home, cluster):
    home("member", "remove", "b2", "--ask", "asked", "--reason", "a trial", "--certs", cluster.pki.client("human/first"))
    home("approval", "sign", "asked", "--certs", cluster.pki.client("human/second"))
    (home.dir / "drill.toml").write_text('name = "trial"\ntargets = { rto = "1m" }\nsteps = [{ do = "switchover", to = "b" }]\n')
    home("drill", "run", "drill.toml", "--out", "reports/drill")
    home("audit", "export", writes=False)


def backup_and_restore(home, cluster):
    store = home.dir / "backups/ledger"
    home("backup", "run", "--to", store, *KEY, "--once")
    home("keys", "rewrap", "--backup", store, *KEY, "--new-key-file", "first.key", "--new-key-file", "second.key")
    home("restore", "drill", "--from", store, *KEY, "--out", "reports/restore", "--scratch", "scratch")
    (home.dir / "new.toml").write_text(cluster.toml("a1").replace('"outside"', '"restored"'))
    home("restore", "plan", "--from", store, *KEY, "--topology", "new.toml", "--out", "plan.json")
    restore = ("restore", "run", "plan.json", *KEY, "--node-key-file", "first.key")
    home(*restore, "--node", "a1", "--data-dir", "lib/restored/a1")
    (home.dir / "lib/empty").mkdir(0o700)
    home(*restore, "--node", "a2", "--data-dir", "lib/empty")
    (home.dir / "lib/mounted/lost+found").mkdir(0o700, parents=True)
    home(*restore, "--node", "b1", "--data-dir", "lib/mounted")
    home("keys", "rewrap", "--data-dir", "lib/restored/a1", *KEY, "--new-key-file", "second.key")


def lost_city(home, cluster):
    cluster.kill(*CITY)
    dir = cluster["a1"].dir.rename(home.dir / "lib/a1")
    for unit in dir.glob("archive/0/*.unit"):
        unit.write_bytes(unit.read_bytes()[:-1])
    home("archive", "repair", "--data-dir", dir, "--from", cluster["a2"].dir)
    for name in ("EPOCH", "EPOCH.old"):
        (dir / name).unlink()
    home("epoch", "restore", dir)
    home("archive", "verify", dir, "--scratch", "scratch", writes=False)
    home("inspect", dir, writes=False)

    take_over(cluster["c1"])
    (home.dir / "position.json").write_text(home("certificate", "show", "--json", writes=False))
    home("salvage", dir, *(cluster[name].dir for name in CITY[1:]), "--certificate", "position.json", "--scratch", "scratch", "--receipts", "receipts.ndjson")
    home("rejoin", "--data-dir", dir)


@pytest.mark.patient
@pytest.mark.covers("migrate", "epoch restore", "archive repair", "backup run", "restore plan", "restore run", "restore drill")
def trial(dir):
    home = Home(dir)
    try:
        with Cluster(dir / "cluster", rtt_ms=PATIENT, tls=True) as cluster:
            remote = cluster["c1"]
            home.env["TERCET_ENDPOINT"] = remote.endpoint
            without_a_cluster(home, remote.topology)
            create_by_command(remote.endpoint, "j", accounts="AB")
            clearing_day(home)
            packs(home)
            prepared(home)
            operation(home, cluster)
            cut(cluster["a1"])
            wait_for("a2 has the unit, too", lambda: any(cluster["a2"].dir.glob("archive/0/*.unit")))
            backup_and_restore(home, cluster)
            lost_city(home, cluster)
    finally:
        print(*home.faults, sep="\n", end="\n" if home.faults else "")
    assert not home.faults, f"{len(home.faults)} of {home.commands} commands are at fault"
    if not IS_ROOT:
        skip_part("the owners: that needs root")
    return f"{home.commands} commands, {home.files} files and directories"


def setup_module():
    if not shutil.which("strace") or subprocess.run([*STRACE, "true"], capture_output=True, check=False).returncode:
        skip("strace is not installed, or may not trace here")
