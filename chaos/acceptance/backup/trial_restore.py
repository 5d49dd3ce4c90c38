"""The manual's commands for a backup: the set-up, a wrong batch, the drill, and the loss of all five nodes under load.

    python chaos/acceptance trial_restore
    python chaos/acceptance trial_restore --entries 1000000    with so many more entries in the backup
    python chaos/acceptance trial_restore --only batch         the wrong batch and the drill; `loss` is the rest
    python chaos/acceptance trial_restore --golden DIR         also records a golden history (node/tests/node/golden.rs)

Then the restored cluster loses its city, and its backup is pruned and damaged.
"""

import argparse
import base64
import json
import os
import random
import re
import shlex
import shutil
import subprocess
import time
from datetime import UTC, datetime, timedelta, timezone
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from kit import NEAR_RTT_MS, ROOT, SETUP_SEQS, TERCET, Client, Cluster, Refused, Workers, eventually, flip_bit, run_tercet, wait_for
from kit.sealed_days import BANKS, DAYS, UNSETTLED, Journal, payment, two_days
from kit.takeover import lose_the_city

PAGES = ["docs/operate/backup.md", "docs/operate/restore.md", "docs/operate/drills.md"]
MANUAL = "\n".join((ROOT / page).read_text(encoding="utf-8") for page in PAGES)
KILLS = 20
# The golden history's key is no secret.
GOLDEN_KEY = "printf %064d 1"
KEY = ["--key-file", "safe.key"]


class Named(Cluster):
    """A cluster of two groups that is not started."""

    def __init__(self, dir: Path, name: str) -> None:
        # Ten nodes and a replay share the machine.
        timing = "heartbeat_ms = 250\nelection_min_ms = 2000\nelection_max_ms = 4000"
        super().__init__(dir / name, groups=2, start=False, tls=False, rtt_ms=NEAR_RTT_MS, name=name, timing=timing)


class Operator:
    """Runs commands in one directory. `words` replaces the examples' names in those of the page."""

    def __init__(self, dir: Path) -> None:
        self.dir, self.store, self.scratch = dir, dir / "store", dir / "scratch"
        self.scratch.mkdir()
        self.words = {"s3://bank/ledger": str(self.store), "--certs /etc/tercet/a1": "--trial"}
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("TERCET_")} | {"TMPDIR": str(self.scratch)}

    def page(self, heading: str, **more: str) -> list[list[str]]:
        """The commands under a heading."""
        section = re.split(r"^#+ ", MANUAL.split(f"# {heading}\n")[1], flags=re.MULTILINE)[0]
        text = "".join(section.split("```")[1::2])
        for old, new in (self.words | more).items():
            text = text.replace(old, new)
        return [shlex.split(line, comments=True)[1:] for line in map(str.strip, text.splitlines()) if line.startswith("tercet ")]

    def start(self, words: list[Any], log: Path) -> subprocess.Popen[bytes]:
        with log.open("ab") as out:
            return subprocess.Popen([TERCET, *map(str, words)], cwd=self.dir, env=self.env, stdin=subprocess.DEVNULL, stdout=out, stderr=out)

    def run(self, *words: Any, code: int = 0) -> str:
        """Standard output, and standard error after it unless that must be JSON."""
        done = run_tercet(*words, code=code, timeout=1800, cwd=self.dir, env=self.env)
        if "--json" in words:
            assert all(json.loads(line) for line in done.stderr.splitlines())
            return done.stdout
        return done.stdout + done.stderr

    def plan(self, topology: Path, *more: Any, code: int = 0) -> str:
        return self.run("restore", "plan", "--from", self.store, *KEY, "--topology", topology, "--out", "other.json", *more, code=code)

    def read(self, name: str) -> Any:
        return json.loads((self.dir / name).read_text())

    def restore(self, cluster: Named, heading: str) -> None:
        """Restores and starts every node."""
        self.words |= {"/var/lib/tercet/corrected": str(cluster.dir), "/var/lib/tercet": str(cluster.dir)}
        for verb in ("restore run", "serve"):
            for node in cluster:
                names = {"--node a1": f"--node {node.name}", f"{cluster.dir}/a1": str(node.dir)}
                (words,) = [words for words in self.page(heading, **names) if " ".join(words).startswith(verb)]
                if verb == "serve":
                    node.process = self.start(words, node.log)
                else:
                    self.run(*words)
        cluster.whole()
        self.env["TERCET_ENDPOINT"] = cluster.endpoints


class Writers(Workers):
    """Clients that append until they are stopped. `receipts`: by seq, the key, the chain hash and when it was acknowledged."""

    def __init__(self, cluster: Named) -> None:
        self.receipts: dict[int, tuple[str, bytes, float]] = {}
        super().__init__(partial(self.write, [cluster["a1"], cluster["b1"]]), 2, patience=30)

    def write(self, nodes: list[Any], number: int, stopped: Any) -> None:
        node = nodes[number]
        client, count = Client(node.client_port), 0
        while not stopped.wait(0.05):
            count += 1
            try:
                receipts = client.append("load", [f"{node.name}-{count}-{at}" for at in range(3)], timeout=5.0)
            except Refused:
                continue
            self.receipts |= {receipt.seq: (receipt.key, receipt.chain_hash, time.time()) for receipt in receipts}
        client.close()


def seconds(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


def newest_point(operator: Operator) -> float:
    names = [point.name for point in operator.store.glob("*/points/*/*Z")]
    return datetime.strptime(max(names), "%Y%m%dT%H%M%S.%f%z").timestamp()


def of(plan: Any, name: str) -> Any:
    return next(journal for journal in plan["journals"] if journal["name"] == name)


def books(cluster: Named) -> list[Any]:
    """All that clients see of the clearing journal."""
    journal = Journal(cluster["a1"], "interbank")
    day = journal.json("day", "show", DAYS[0], "--balances")
    return [journal.read(), journal.json("balance"), journal.json("hold", "list"), journal.json("session", "list"), day]


def fill(operator: Operator, cluster: Named, entries: int) -> None:
    journal, client = Journal(cluster["a1"], "interbank"), cluster["a1"].client
    two_days(journal, operator.dir)
    journal.run("day", "seal", DAYS[0], *UNSETTLED)
    eventually(lambda: client.create_journal("load"))
    if entries:
        eventually(lambda: client.create_journal("bulk"))
    for at in range(0, entries, 5_000):
        eventually(partial(client.append, "bulk", [f"b{n}" for n in range(at, min(at + 5_000, entries))], timeout=60))
    operator.run("archive", "cut")


def refusals(operator: Operator, original: Named, topology: Path) -> None:
    """Nothing is guessed, and a refused plan writes no file."""
    one_group = operator.dir / "one-group.toml"
    one_group.write_text(topology.read_text().replace("groups = 2", "groups = 1"))
    remote = operator.dir / "remote.toml"
    remote.write_text(topology.read_text().replace("127.0.0.1", "ledger.invalid"))
    for file, more, said in [
        (original["a1"].topology, [], "new name"),
        (one_group, [], "groups = 2"),
        (remote, [], "--access"),
        (topology, ["--until", "2026-01-05 14:03"], "ambiguous"),
        (topology, ["--until", "2001-01-01T00:00Z"], "before the first entry"),
        (topology, ["--until", "2999-01-01T00:00Z"], "reaches only to"),
        (topology, ["--through", "inter:bank:1"], '"interbank"'),
        (topology, ["--through", "interbank:99999999"], "ends at seq"),
        (topology, ["--epoch", "2"], "no such epoch"),
    ]:
        assert said in (found := operator.plan(file, *more, code=2)), found
    assert not (operator.dir / "other.json").exists()
    assert "is no plan" in operator.run("restore", "plan", "--from", operator.store, *KEY, "--topology", topology, "--out", "safe.key", code=2)


def wrong_batch(operator: Operator, original: Named, writers: Writers) -> None:
    heading, journal = "A wrong batch was booked at 14:03", Journal(original["a1"], "interbank")
    before = books(original)
    good = len(before[0])
    moment = datetime.now(timezone(timedelta(hours=8)))
    journal.append(*(payment(f"wrong-{n}", 2, BANKS[0], BANKS[2], 1_000) for n in (1, 2, 3)))
    journal.append(payment("right-1", 2, BANKS[1], BANKS[2], 5))
    journal.run("settle", "prepare", "2", "--value-date", DAYS[2], "--out", operator.dir / "rtgs")
    journal.run("settle", "final", "2", "--reference", "RTGS-2", "--out", operator.dir / "notices")
    eventually(lambda: original["a1"].client.create_journal("later"))
    with Named(operator.dir, "corrected") as corrected:
        topology = corrected["a1"].topology
        operator.words |= {"new.toml": str(topology), "4711": str(good)}
        operator.words["2026-01-05 14:03 +08:00"] = moment.isoformat(" ")
        plans = []
        for words in operator.page(heading):
            if words[:2] == ["restore", "run"]:
                break
            said = operator.run(*words)
            if words[:2] == ["restore", "plan"]:
                plans.append(operator.read("plan.json"))
                assert all(word in said for word in ("reserved", "wrong-1", "settled as RTGS-2", "the whole journal")), said
        assert len(plans) == 2
        for plan in plans:
            cut = of(plan, "interbank")
            assert (cut["last_seq"], cut["chain_hash"]) == (good, base64.b64decode(before[0][-1]["chainHash"]).hex()), cut
            assert (cut["lost_entries"], cut["last_sealed"]) == (len(journal.read()) - good, DAYS[0]), cut
            assert {1, 2} & {one["session"] for one in cut["unsettled_sessions"]} == {2}, cut
            # The other group is cut at the same moment.
            load, until = of(plan, "load"), seconds(plan["until"])
            assert load["group"] != cut["group"] and seconds(load["first_lost_entry"]["recorded_at"]) > until, load
            assert not load["last_entry"] or seconds(load["last_entry"]["recorded_at"]) <= until, load
        refusals(operator, original, topology)
        assert f"ends at seq {good + 3}, not at {good + 1}" in operator.plan(topology, "--through", f"interbank:{good + 1}")

        operator.restore(corrected, heading)
        assert books(corrected) == before
        # The key is forgotten here, and the original goes on.
        (receipt,) = eventually(lambda: corrected["b1"].client.append("load", ["after"]))
        assert receipt.seq == of(plans[-1], "load")["last_seq"] + 1
        Journal(corrected["b1"], "interbank").append(payment("wrong-1", 2, BANKS[0], BANKS[2], 10))
        count = len(writers.receipts)
        wait_for("the original takes appends", lambda: len(writers.receipts) > count)
        assert journal.read()[good]["entry"]["postings"][0]["amount"] == "1000"
    shutil.rmtree(corrected.dir)
    operator.env["TERCET_ENDPOINT"] = original.endpoints


def drill(operator: Operator, original: Named) -> None:
    young = ["restore", "drill", "--from", operator.store, *KEY, "--rpo", "10h", "--out", "untested"]
    assert "the RPO target was not tested" in operator.run(*young, code=6)
    names = {"a1:7201": original.endpoints, "$out": "reports/restore", " --rpo 10m": ""}
    said = [operator.run(*words) for heading in ("Rehearse a restore", "Look after it") for words in operator.page(heading, **names)]
    (file,) = (operator.dir / "reports").glob("*/report.json")
    report = json.loads(file.read_text())
    assert report["verdict"] == "passed" and report["rto_ms"] > 0 and report["rpo_ms"] >= 0 and report["missing"] is not None, report
    assert report["cluster_id"] in said[0], said
    assert of(report, "interbank")["chain_hash"] == base64.b64decode(books(original)[0][-1]["chainHash"]).hex()
    assert "Recovery time (RTO)" in file.with_suffix(".html").read_text()
    file.write_text(json.dumps(report | {"rto_ms": 1.0}))
    operator.run("drill", "verify", file, code=5)


def damaged_directories(operator: Operator, dir: Path) -> None:
    """A second run confirms no directory that has lost a part, or has one of another directory."""
    words = ["restore", "run", "plan.json", "--node", "a1", *KEY, "--data-dir"]
    other = dir.with_name("restored-again")
    operator.run(*words, other)

    def exchange(folder: Path) -> None:
        shutil.rmtree(folder)
        shutil.copytree(other / folder.name, folder)

    for damage, patterns in [
        (Path.unlink, ["archive/*/*.unit", "log/*", "index/metadata/*", "tables/*/*", "archive/*/TERMS", "TOPOLOGY"]),
        (shutil.rmtree, ["index", "index/slabs"]),
        (flip_bit, ["tables/*/*", "archive/*/*.unit"]),
        (exchange, ["index", "log"]),
    ]:
        for pattern in patterns:
            damaged = shutil.copytree(dir, dir.with_name("damaged-copy"))
            damage(max(sorted(damaged.glob(pattern)), key=lambda file: file.stat().st_size))
            assert "does not hold what the plan restores" in operator.run(*words, damaged, code=5), pattern
            shutil.rmtree(damaged)


def killed_restores(operator: Operator, cluster: Named) -> None:
    """A kill leaves no directory or a whole one, and the same command finishes the work."""
    dir = cluster.dir / "killed"
    words = ["restore", "run", "plan.json", "--node", "a1", "--data-dir", dir]
    operator.run("keys", "new", "wrong.key")
    for keys in ([], ["--key-file", "wrong.key"], ["--key-file", "no.key"]):
        operator.run(*words, *keys, code=78)
    (operator.dir / "edited.json").write_text((operator.dir / "plan.json").read_text().replace('"last_index": ', '"last_index": 1'))
    assert "was changed" in operator.run(*words[:2], "edited.json", *words[3:], *KEY, code=2)
    assert "not empty" in operator.run(*words[:-1], operator.dir, *KEY, code=2)
    assert not list(cluster.dir.glob("killed*"))
    began = time.monotonic()
    operator.run(*words, *KEY)
    took, interrupted = time.monotonic() - began, 0
    for _ in range(KILLS):
        if dir.exists():
            assert "already" in operator.run(*words, *KEY)
            operator.run("archive", "verify", dir)
            shutil.rmtree(dir)
        process = operator.start([*words, *KEY], operator.dir / "killed.log")
        time.sleep(random.uniform(0, took))
        process.kill()
        process.wait()
        interrupted += not dir.exists()
    operator.run(*words, *KEY)
    assert interrupted and list(cluster.dir.glob("killed*")) == [dir]
    operator.run(*words, "--key-file", "wrong.key", code=78)
    damaged_directories(operator, dir)
    assert "node a1" in operator.run(*words[:4], "a2", *words[5:], *KEY, code=2)
    dir.rename(cluster["a1"].dir)
    # An empty directory, and one that is like a file system of its own.
    cluster["a2"].dir.mkdir(0o700)
    cluster["b1"].dir.mkdir(0o700)
    (cluster["b1"].dir / "lost+found").mkdir()


def everything_is_gone(operator: Operator, restored: Named, before: list[Any], writers: Writers) -> None:
    heading = "Everything is gone"
    operator.words["new.toml"] = str(restored["a1"].topology)
    commands = operator.page(heading)
    at = next(at for at, words in enumerate(commands) if words[:2] == ["restore", "run"])
    for words in commands[:at]:
        operator.run(*words)
    plan = operator.read("plan.json")
    killed_restores(operator, restored)
    operator.restore(restored, heading)
    assert "mounted" in operator.run("backup", "run", "--once", "--to", "unmounted", "--key-file", "backup.key", code=3)
    assert "--begin" in operator.run("backup", "run", "--once", "--to", operator.store, "--key-file", "backup.key", code=3)
    assert not (operator.store / plan["cluster_id"]).exists(), "a backup has begun without the key in the safe"
    for words in commands[at + 2 :]:
        operator.run(*words)
    assert books(restored) == before
    client = restored["b2"].client
    stored = {entry.seq: (entry.entry.key, entry.chain_hash) for entry in eventually(lambda: client.read("load"))}
    assert len(stored) == of(plan, "load")["last_seq"]
    for seq, (key, chain_hash, when) in writers.receipts.items():
        assert stored[seq] == (key, chain_hash) if seq in stored else when > seconds(plan["backup"]["time"]), seq
    first = SETUP_SEQS + 1
    old, new = eventually(lambda: client.append("load", [stored[first][0], "new"]))
    assert (old.seq, old.chain_hash, new.seq) == (first, stored[first][1], len(stored) + 1) and old.replayed, (old, new)
    operator.run("verify", "--journal", "load")
    # The plan's cluster has a history of its own by now.
    assert "new plan" in operator.run("restore", "run", "plan.json", "--node", "a1", "--data-dir", "again", *KEY, code=2)


def several_clusters(operator: Operator, topology: Path) -> None:
    """The original is marked, and a key that opens only one cluster serves for that one."""
    plan, store = operator.read("plan.json"), operator.dir / "two-keys"
    old, new = plan["backup"]["cluster_id"], plan["cluster_id"]
    assert "SUPERSEDED" in operator.plan(topology, "--cluster", old, code=3)
    operator.plan(topology, "--cluster", old, "--anyway=other-history", "--reason", "the restored cluster was a rehearsal")
    shutil.copytree(operator.store, store)
    said = operator.run("keys", "rewrap", "--backup", store, "--cluster", old, *KEY, "--new-key-file", "wrong.key")
    assert f"cluster {old}: removed the keys" in said, said
    listed = json.loads(operator.run("backup", "list", "--from", store, *KEY, "--json"))["clusters"]
    marks = {one["cluster_id"]: (one["opened"], one["origin"], one["superseded_by"]) for one in listed}
    assert marks == {old: (False, None, new), new: (True, old, None)}, marks
    for verb in (["verify", "--offline"], ["prune"]):
        said = operator.run("backup", *verb, "--from", store, *KEY, code=6)
        assert f"cluster {new}: " in said and old in said, said


def second_disaster(operator: Operator, restored: Named, topology: Path, golden: Path | None) -> None:
    """The city books an entry that the remote site never gets, and is lost."""
    own = ["--cluster", operator.read("plan.json")["cluster_id"]]
    assert own[1] in operator.plan(topology, code=2)
    back_up = ["backup", "run", "--once", "--to", operator.store, *KEY]
    remote, count = restored["c1"], len(eventually(lambda: restored["a1"].client.read("load")))
    wait_for("the remote site has every entry", lambda: len(remote.client.read("load", consistency="LOCAL")) == count)
    remote.kill()
    eventually(lambda: restored["a1"].client.append("load", ["only-in-the-city"]))
    moment = datetime.now(UTC).isoformat()
    operator.run(*back_up)
    lose_the_city(restored)
    operator.env["TERCET_ENDPOINT"] = remote.endpoint
    for key in ("alone-1", "alone-2"):
        eventually(partial(remote.client.append, "load", [key]))
        operator.run(*back_up)
    said = operator.plan(topology, *own, "--until", moment)
    assert "lies in epoch 1" in said and "--epoch 1-" in said and of(operator.read("other.json"), "load")["last_seq"] == count, said
    assert "only-in-the-city" in operator.plan(topology, *own, "--epoch", "1")
    if golden:
        record(operator, remote, golden)
    damage(operator, topology, own)

    # A plan stays valid when its point is pruned and the backup grows.
    operator.plan(topology, *own)
    eventually(lambda: remote.client.append("load", ["alone-3"]))
    operator.run(*back_up)
    operator.run("backup", "prune", "--from", operator.store, *own, *KEY, "--keep", "0s")
    assert not (operator.store / own[1] / operator.read("other.json")["backup"]["point"]).exists()
    run = ["restore", "run", "other.json", "--node", "c1", "--data-dir", "third", *KEY, "--node-key-file", "wrong.key"]
    assert "has grown" in operator.run(*run, code=3) and not (operator.dir / "third").exists()
    said = operator.run(*run, "--anyway=plan-outdated", "--reason", "a copy beside the original")
    assert "has grown" in said and "is encrypted" in said, said
    assert not any(b"alone-2" in file.read_bytes() for file in (operator.dir / "third").rglob("*") if file.is_file())


def damage(operator: Operator, topology: Path, own: list[str]) -> None:
    """A plan never restores less unasked."""
    operator.plan(topology, *own)
    group = of(operator.read("other.json"), "load")["group"]
    tail = max((operator.store / own[1]).glob(f"tails/2-*/{group}/*"), key=lambda tail: int(tail.name.split("-")[1]))
    whole = tail.read_bytes()
    tail.write_bytes(whole[:-20] + bytes([whole[-20] ^ 1]) + whole[-19:])
    assert tail.name in operator.run("restore", "run", "other.json", "--node", "a1", "--data-dir", "damaged", *KEY, code=5)
    assert not list(operator.dir.glob("damaged*"))
    drill = ["restore", "drill", "--from", operator.store, *own, *KEY, "--json"]
    assert tail.name in json.loads(operator.run(*drill, code=5))["verdict"]
    for fault in ("damaged", "missing"):
        said = operator.plan(topology, *own, code=5)
        assert f"{tail.name} is {fault}" in said and "--repair" in said, said
        tail.unlink(missing_ok=True)
    assert "lies beyond the cut" in operator.plan(topology, *own, "--until", said.split("intact for --until ")[1].split(")")[0])
    operator.run("restore", "run", "other.json", "--node", "a1", "--data-dir", "before-the-damage", *KEY)
    older = json.loads(operator.plan(topology, *own, "--point", said.split("--point ")[1].split()[0], "--json"))
    assert of(older, "load")["last_entry"]["key"] == "alone-1" and older == operator.read("other.json")
    tail.write_bytes(whole)
    points = sorted((operator.store / own[1]).glob("points/2-*/*"))
    for count, point in enumerate(reversed(points), 1):
        point.rename(operator.dir / point.name)
        is_last = count == len(points)
        assert ("--epoch 1-" if is_last else "no point names") in operator.plan(topology, *own, code=5 if is_last else 0)
    for point in points:
        (operator.dir / point.name).rename(point)
    assert "the target is" in json.loads(operator.run(*drill, "--rpo", "0s", code=5))["verdict"]


def record(operator: Operator, node: Any, golden: Path) -> None:
    """A backup of a history with a restore and a takeover, and what the running node says of it."""
    operator.run("backup", "run", "--once", "--to", golden / "backup", "--key-command", GOLDEN_KEY)
    journals = node.client.ask("ListJournals").journals
    heads = {journal.name: [journal.head.seq, journal.head.chain_hash.hex()] for journal in journals}
    (golden / "heads.json").write_text(json.dumps(heads, indent=2) + "\n")


@pytest.mark.long
def trial(dir: Path) -> str:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--entries", type=int, default=0)
    parser.add_argument("--only", choices=["batch", "loss"])
    parser.add_argument("--golden", type=lambda text: Path(text).resolve())
    arguments = parser.parse_args()
    operator = Operator(dir)
    with Named(dir, "original") as original:
        original.start()
        operator.env["TERCET_ENDPOINT"] = original.endpoints
        fill(operator, original, arguments.entries)
        *set_up, continuous = operator.page("Set up a backup")
        assert len(set_up) == 4
        for words in set_up:
            operator.run(*words)
        original.extra.append(operator.start([*continuous, "--interval", "1"], dir / "backup.log"))
        writers = Writers(original)
        wait_for("some receipts", lambda: len(writers.receipts) > 10)
        Journal(original["a1"], "interbank").append(payment("reserved", 2, BANKS[1], BANKS[0], 23, kind="HOLD"))
        if arguments.only != "loss":
            wrong_batch(operator, original, writers)
            drill(operator, original)
        if arguments.only == "batch":
            return "a wrong batch and the drill"
        before, now = books(original), time.time()
        wait_for("a point after the books were read", lambda: newest_point(operator) > now, pause=0.5)
    writers.stop()
    shutil.rmtree(original.dir)
    with Named(dir, "restored") as restored:
        everything_is_gone(operator, restored, before, writers)
        topology = Named(dir, "next")["a1"].topology
        several_clusters(operator, topology)
        second_disaster(operator, restored, topology, arguments.golden)
    assert not list(operator.scratch.iterdir())
    return f"{len(writers.receipts)} receipts under load, {KILLS} kills"
