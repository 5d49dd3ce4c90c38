"""Old units leave the nodes for two backups, and their entries can still be read, retried and reversed, whatever the stores do.

    python chaos/acceptance trial_offload [--units N] [STORY...]

The cluster is plain and exists before it is told to offload. b1 keeps its units, until the story `seeding`. The stories follow each other.

flags     Wrong command lines are refused. A unit goes only when both backups have it intact, also if its node is killed meanwhile.
away      The stores are unmounted, and then hang. Old entries get a quick, honest refusal, everything else goes on, and nothing is repaired.
lost      An object is flipped in one store and then lost in the other. The other store helps out, and then b1. Then a store loses its key.
seeding   A node without an index, a follower that was away, a new node with stores and one without.
home      More days to keep bring the units back.
salvage   A takeover without any store, and a salvage that needs one.
"""

import argparse
import json
import os
import shutil
import time

import pytest
from kit import CITY, eventually, flip_bit, metrics_page, run_tercet, wait_for
from kit.offload import Bank, files, offloaded, refusal, warnings
from kit.takeover import take_over


def flags(bank, units):
    node, (north, south) = bank["c1"], bank.stores
    serve = ["serve", "--topology", node.topology, "--node", "c1", "--data-dir", bank.dir / "never"]
    for wrong, code, said in [
        (["--offload", north, "--key-file", bank.key], 2, "--single-store"),
        (["--offload", north, "--offload", f"file://{north}/", "--key-file", bank.key], 2, "twice"),
        (["--offload", north, "--single-store"], 78, "--key-file"),
        (["--keep-local-days", "0"], 2, "--offload"),
    ]:
        assert said in run_tercet(*serve, *wrong, code=code).stderr, wrong
    assert not (bank.dir / "never").exists()

    bank.add_units(1)
    for store in bank.stores:
        bank.back_up(store)
    flip_bit(bank.object(south, 0))
    bank.add_units(units - 1)
    bank.back_up(north)
    for other in bank.offloading():
        bank.restart(other, *bank.flags)
    wait_for("the flipped object is named", lambda: "south" in warnings(node) and "is damaged" in warnings(node))
    wait_for("a unit is waited for", lambda: "does not have" in node.command("archive", "show")[1])
    assert not any(files(other, "head") for other in bank)

    wrong_key = bank.dir / "wrong.key"
    wrong_key.write_text(os.urandom(32).hex())
    bank.restart(node, *bank.urls, "--offload-key-file", str(wrong_key), "--keep-local-days", "0")
    wait_for("the key is blamed", lambda: "cannot be used" in warnings(node) and "key" in warnings(node))
    node.kill()
    bank.back_up(south, "--repair")
    assert not files(node, "head")
    node.start(*bank.flags)
    wait_for("c1 has begun to offload", lambda: bool(files(node, "head")), pause=0.001)
    bank.restart(node, *bank.flags)
    bank.until_offloaded()
    bank.whole()
    assert len(files(bank["b1"], "unit")) == units and all(head.stat().st_size < 2_000 for head in files(node, "head"))

    shown = json.loads(node.command("archive", "show", "--units", "--json")[1])["nodes"]
    (own,) = [one for one in shown if one["node"] == "c1"]
    assert len(own["offload_stores"]) == 2 and [file["offloaded"] for file in own["groups"][0]["files"]] == [True] * units, own
    page = metrics_page(node)
    assert any('what="offloaded_units"' in line and line.endswith(f" {units}") for line in page.splitlines()), page

    reads = lambda: sum(store.reads for store in bank["a2"].status().offload_stores)
    for most in (2, 0):
        before = reads()
        eventually(lambda: bank.entry(bank["a2"], "2-3"))
        assert reads() - before <= most, (reads(), before)
    again = eventually(lambda: bank.append("1-1"))
    assert again.replayed and again.chain_hash == bank.receipts["1-1"].chain_hash
    eventually(lambda: bank.reverse("1-2"))
    bank.assert_reads_all(node)

    node.kill()
    assert json.loads(run_tercet("archive", "verify", node.dir, "--json").stdout)["offloaded_units"] == units
    assert "offloaded" in run_tercet("inspect", node.dir, code=None).stdout
    flip_bit(files(node, "head")[0])
    assert ".head" in run_tercet("archive", "verify", node.dir, code=5).stdout
    bank.restart(node, *bank.flags)
    wait_for("the head is repaired", lambda: "is repaired" in node.said())
    bank.until_offloaded([node])


def is_refused_honestly(bank, cause):
    """Only old entries are refused. a1 leads."""
    bank.transfer("a1")
    leader = bank["a1"]
    assert refusal(lambda: bank.entry(bank["c1"], "3-0"), cause) == "RECOVERING"
    assert refusal(lambda: bank.append("3-0", leader), cause) == "OUTCOME_UNKNOWN"
    assert refusal(lambda: bank.append("3-0", bank["a2"]), cause) == "OUTCOME_UNKNOWN"
    assert refusal(lambda: bank.reverse("3-1"), cause) == "RECOVERING"
    new = eventually(lambda: bank.append(f"new, {cause}"))
    assert eventually(lambda: bank.append(f"new, {cause}")).seq == new.seq
    assert not any(node.group().archive.damaged_units for node in bank)


def away(bank, _):
    bank.unmount()
    for node in bank.offloading():
        bank.restart(node, *bank.flags)
    is_refused_honestly(bank, "north")
    assert "cannot be used" in warnings(bank["a1"]), warnings(bank["a1"])

    # Opening a pipe waits for its writer, as a mount does for a server that is gone.
    hanging = [bank.object(store.with_suffix(".away"), 2) for store in bank.stores]
    contents = [path.read_bytes() for path in hanging]
    for path in hanging:
        path.unlink()
        os.mkfifo(path)
    bank.mount()
    is_refused_honestly(bank, "answer")
    assert bank["a2"].stop() == 0
    for store, content in zip(bank.stores, contents, strict=True):
        (store / "whole").write_bytes(content)
        (store / "whole").rename(bank.object(store, 2))

    node = bank.restart(bank["a2"])
    wait_for("the missing flag is named", lambda: "--offload" in warnings(node))
    assert refusal(lambda: bank.entry(node, "1-0"), "--offload") == "RECOVERING"
    bank.restart(node, *bank.flags)
    bank.whole()
    for node in bank:
        bank.assert_reads_all(node)
        assert node.name == "c1" or "is repaired" not in node.said()
    assert eventually(lambda: bank.append("3-0")).replayed
    eventually(lambda: bank.reverse("3-1"))


def lost(bank, _):
    node, (north, south) = bank["c1"], bank.stores
    flip_bit(bank.object(north, 1))
    bank.restart(node, "--offload", str(north), "--offload", str(south), *bank.flags[4:])
    bank.assert_reads_all(node)
    wait_for("the object is named", lambda: "north" in warnings(node) and "is damaged" in warnings(node))
    assert offloaded(node) == bank.units

    bank.object(south, 1).unlink()
    bank.restart(node, *bank.flags)
    bank.assert_reads_all(node)
    wait_for("the unit is here again", lambda: len(files(node, "unit")) == 1 and "is missing" in warnings(node))
    # c1 knows the key of this store, and no new process could read what c1 would drop.
    node.pause()
    for store in bank.stores:
        bank.back_up(store, "--repair")
    (wrapped,) = north.glob("*/keys/*/*")
    wrapped.rename(bank.dir / "wrapped")
    node.resume()
    wait_for("the key is missed", lambda: "/keys/" in warnings(node))
    assert len(files(node, "unit")) == 1
    (bank.dir / "wrapped").rename(wrapped)
    bank.until_offloaded()
    bank.whole()


def seeding(bank, _):
    behind = bank["b2"]
    behind.kill()
    bank.add_units(2)
    for store in bank.stores:
        bank.back_up(store)
    bank.restart(bank["b1"], *bank.flags)
    bank.until_offloaded([node for node in bank if node is not behind])
    bank.unmount()
    for name in ("a1", "a2", "b1", "c1"):
        bank.restart(bank[name], *bank.flags)
    bank.restart(behind, *bank.flags)
    bank.until_offloaded([behind])
    bank.replace(bank["c1"], *bank.urls, "--offload-key-file", str(bank.key), "--keep-local-days", "0")
    bank.until_offloaded([bank["c1"]])
    bank.mount()

    bank.replace(behind)
    assert len(files(behind, "unit")) == bank.units and not files(behind, "head")
    bank["a2"].kill()
    shutil.rmtree(bank["a2"].dir / "index")
    bank.restart(bank["a2"], *bank.flags)
    bank.whole()
    for node in bank:
        bank.assert_reads_all(node)
    # A new backup reads the offloaded records through the nodes.
    behind.kill()
    bank.back_up(bank.dir / "third")
    run_tercet("backup", "verify", "--from", bank.dir / "third", "--key-file", bank.key, "--offline")
    bank.restart(behind, *bank.flags)
    bank.until_offloaded([behind])


def home(bank, _):
    node = bank.restart(bank["a2"], *bank.flags[:-1], "36500")
    wait_for("the units are here", lambda: offloaded(node) == 0 and not files(node, "head"))
    bank.restart(node)
    bank.assert_reads_all(node)
    bank.whole()


def salvage(bank, _):
    remote = bank["c1"]
    bank.unmount()
    bank.restart(remote, *bank.flags)
    last = eventually(lambda: bank.append("last"))
    wait_for("c1 has it", lambda: remote.group().entries >= last.seq)
    bank.kill(*CITY)
    take_over(remote)
    eventually(lambda: bank.append("in the new epoch", remote))
    position = bank.dir / "position.json"
    position.write_text(wait_for("the certificate", lambda: (s := remote.command("certificate", "show", "--json"))[0] and s[1]))
    command = ["salvage", bank["a1"].dir, "--certificate", position, "--endpoint", remote.endpoint]
    done = run_tercet(*command, code=None)
    assert done.returncode != 0 and "--offload" in done.stderr and not done.stdout, done
    bank.mount()
    assert "LOST" not in run_tercet(*command, "--offload", bank.stores[0], "--key-file", bank.key).stderr
    bank.assert_reads_all(remote)


STORIES = [flags, away, lost, seeding, home, salvage]


@pytest.mark.long
def trial(dir):
    parser = argparse.ArgumentParser()
    parser.add_argument("--units", type=int, default=4, help="at least 3")
    parser.add_argument("stories", nargs="*", help="`flags` always runs first")
    asked = parser.parse_args()
    with Bank(dir) as bank:
        for story in STORIES:
            if story is flags or not asked.stories or story.__name__ in asked.stories:
                began = time.monotonic()
                story(bank, asked.units)
                print(f"{story.__name__}: {time.monotonic() - began:.1f} s", flush=True)
