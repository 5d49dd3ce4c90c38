"""The city is lost: the remote site goes on alone, keeps every undegraded receipt of class geo, and fences the city when that comes back.

    python chaos/acceptance trial_takeover                  both stories
    python chaos/acceptance trial_takeover --entries 1000000    the first one, with so many entries before

1. All four nodes of the city are killed under load. c1 takes over; killed -9 at any time meanwhile, it goes on where it was.
2. The city is only cut off and goes on. c1 takes over all the same; when the lines heal, the city is fenced, and there is one history.
"""

import json
import re
import shutil
import subprocess
import sys
import time
from functools import partial

import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from kit import CITY, NEAR_RTT_MS, REMOTE_LINES, ROOT, SETUP_SEQS, TERCET, Client, Cluster, expect_refusal, wait_for
from kit.takeover import Writers, plan_of, take_over

# Milliseconds after the confirmation at which c1 is killed: together they meet every step.
KILLED_AFTER_MS = [0, 2, 5, 10, 20, 40, 80, 160, 320]


def lost(dir, entries):
    with Cluster(dir / "lost", rtt_ms=NEAR_RTT_MS) as cluster:
        remote = cluster["c1"]
        cluster["a1"].client.create_journal("j")
        for at in range(0, entries, 5_000):
            cluster["a1"].client.append("j", [f"before-{n}" for n in range(at, min(at + 5_000, entries))], timeout=60)
        writers = Writers(cluster, "j")
        wait_for("some receipts of both classes", lambda: len(writers.geo) > 100 and len(writers.city) > 100)
        cluster.kill(*CITY)
        writers.stop()
        # One node of five acknowledges nothing by itself.
        expect_refusal(lambda: remote.client.append("j", ["too early"], timeout=2))

        plan = plan_of(remote)
        assert plan["lost_zones"] == ["a", "b"] and plan["epoch"] == 2, plan
        remote.kill()
        kept = dir / "kept"
        shutil.copytree(remote.dir, kept)
        heads, worst = set(), 0.0
        for after_ms in [*KILLED_AFTER_MS, None]:
            if remote.is_running():
                remote.kill()
            shutil.rmtree(remote.dir)
            shutil.copytree(kept, remote.dir)
            remote.start().wait_status()
            began = time.monotonic()
            if after_ms is None:
                take_over(remote)
            else:
                request = remote.client.type("TakeoverRequest")(plan_hash=bytes.fromhex(plan["plan_hash"]))
                # Nobody leads, so the first attempt is taken.
                call = remote.client.stub("Admin", "Takeover").future(request)
                time.sleep(after_ms / 1000)
                remote.kill()
                call.cancel()
                remote.start().wait_status()
                began = time.monotonic()
                if remote.status().standing == "member" and remote.status().epoch == 1:
                    take_over(remote)
                else:
                    done, said = remote.command("takeover", "--resume")
                    assert done, f"killed after {after_ms} ms: {said}"
            receipt = remote.client.append("j", ["first alone"], timeout=20)[0]
            worst = max(worst, time.monotonic() - began)
            assert receipt.attestation.alone and list(receipt.attestation.zones) == ["c"], receipt
            assert remote.status().epoch == 2
            heads.add(receipt.seq)
        assert len(heads) == 1, f"another end after another kill: {heads}"
        check_certificate(remote, dir / "position.json")
        there = {record.entry.key: record.seq for record in remote.client.read("j")}
        missing = [key for key, (seq, _) in writers.geo.items() if there.get(key) != seq]
        assert not missing, f"acknowledged as geo and gone: {missing[:5]}"
        absent = sum(there.get(key) != seq for key, (seq, _) in writers.city.items())
        remote.stop()
        restore_epoch(remote, dir / "whole.json")
        return f"{len(writers.geo)} receipts of class geo are there, {absent} of {len(writers.city)} of class city are not; writable {worst:.1f} s after the confirmation at most"


def check_certificate(node, file):
    """It is recomputed from the replica, and a certificate of something else is found out."""
    said = node.says("certificate", "show", "--json")
    file.write_text(said)
    file.with_name("whole.json").write_text(said)
    certificate = json.loads(said)
    assert {one["certainty"] for one in certificate["statements"]} >= {"proven", "unknown"}, certificate
    assert "as certified" in node.says("certificate", "verify", str(file))
    recompute(node, file)
    journal = certificate["journals"][0]
    journal["chain_hash"] = journal["chain_hash"][::-1]
    file.write_text(json.dumps(certificate))
    assert "the certificate says" in node.refuses("certificate", "verify", str(file))


def recompute(node, file):
    """An auditor needs Python and the page that describes the bytes."""
    page = (ROOT / "proto/WIRE.md").read_text(encoding="utf-8")
    program = file.with_name("certificate.py")
    program.write_text(re.search(r"```python certificate\n(.*?)```", page, re.S).group(1), encoding="utf-8")
    journal, entries = file.with_name("journal.json"), file.with_name("entries.ndjson")
    journal.write_bytes(subprocess.check_output([TERCET, "journal", "show", "j", "--json", "--endpoint", node.endpoint]))
    with open(entries, "w", encoding="utf-8") as out:
        subprocess.run([TERCET, "read", "--journal", "j", "--endpoint", node.endpoint], stdout=out, check=True)
    check = lambda: subprocess.run([sys.executable, program, file, journal, entries], capture_output=True, text=True)
    done = check()
    assert done.returncode == 0 and "as certified" in done.stdout, done.stderr
    lines = entries.read_text().splitlines(keepends=True)
    entries.write_text("".join(lines[:5] + [lines[5].replace('"amount":"', '"amount":"1')] + lines[6:]))
    assert check().returncode == 1, "another amount has the same hashes"


def restore_epoch(node, certificate):
    """A node whose file EPOCH is lost does not guess, and does not take the first one for an answer."""
    epoch = lambda *verb: subprocess.run([TERCET, "epoch", *verb], capture_output=True, text=True)
    assert "epoch 2, member" in epoch("show", node.dir).stdout
    assert "nothing to restore" in epoch("restore", node.dir).stderr
    (node.dir / "EPOCH").unlink()
    node.start()
    assert node.wait_exit() != 0 and "EPOCH is missing" in node.said()
    assert epoch("restore", node.dir).returncode == 0
    node.start()
    assert node.wait_exit() != 0 and "later epoch" in node.said(), node.said()[-400:]
    (node.dir / "EPOCH").unlink()
    assert epoch("restore", node.dir, "--certificate", certificate).returncode == 0
    node.start()
    wait_for("it leads again", lambda: (g := node.group()) and g.role == "leader")


def cut_off(dir):
    with Cluster(dir / "cut", groups=2, lines=REMOTE_LINES, rtt_ms=NEAR_RTT_MS) as cluster:
        remote, leader = cluster["c1"], cluster.leader()
        leader.client.create_journal("j")
        leader.client.create_journal("in-another-group")
        leader.client.append("j", ["both"])
        wait_for("c1 has it", lambda: (g := remote.group()) and g.entries == SETUP_SEQS + 1)
        cluster.cut_lines(True)
        leader.client.append("j", ["city only"])
        take_over(remote)
        remote.client.append("j", ["remote only"], timeout=20)
        remote.client.append("in-another-group", ["remote only"], timeout=20)
        leader.client.append("j", ["city still"])
        # Whoever has heard of the takeover is not served by those who have not.
        old = leader.client.entries("j", ["from the new epoch"])
        refused = expect_refusal(lambda: leader.client.stub("Ledger", "Append")(old, timeout=5, metadata=[("tercet-epoch", "2")]))
        assert refused.reason == "EPOCH_AHEAD", refused
        consumed = leader.client.read_appended("j")[1]
        began = time.monotonic()
        cluster.cut_lines(False)
        fenced = lambda node: (status := node.status()) and status.standing == "fenced"
        for name in CITY:
            wait_for(f"{name} is fenced", lambda: fenced(cluster[name]), patience=30)
        took = time.monotonic() - began
        for name in CITY:
            node = cluster[name]
            with Client(node.client_port).channel as channel:
                ask = health_pb2_grpc.HealthStub(channel).Check
                wait_for(f"{name} serves nobody", lambda: ask(health_pb2.HealthCheckRequest()).status == 2)
            expect_refusal(partial(node.client.append, "j", ["late"], timeout=2), "FENCED")
        # A consumer of the lost history finds out, instead of going on behind entries that are others now.
        refused = expect_refusal(lambda: remote.client.read("j", from_seq=consumed.seq + 1, after_chain_hash=consumed.chain_hash))
        assert (refused.reason, refused.metadata["seq"]) == ("HISTORY_FORKED", str(consumed.seq)), refused
        assert not remote.client.read("j", from_seq=consumed.seq + 1, after_chain_hash=remote.client.read_appended("j")[1].chain_hash)
        again = cluster["b1"]
        again.stop()
        again.start()
        wait_for("b1 stays fenced", lambda: fenced(again))
        keys = [record.entry.key for record in remote.client.read_appended("j")]
        assert keys == ["both", "remote only"], keys
        return f"the city was fenced {took:.1f} s after the lines had healed"


@pytest.mark.covers("takeover")
def trial(dir, entries=0):
    said = lost(dir, entries)
    return said if entries else f"{said}; {cut_off(dir)}"
