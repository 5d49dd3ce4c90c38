"""Runs each file of chaos/scenarios with tercet-chaos."""

import os
import re
import subprocess
import tomllib

import pytest
from kit import ROOT, TERCET, skip
from kit.surroundings import CHAOS

# .ci/run takes these, for the guarantees of docs/develop/guarantees.md. All others are long.
MAIN = {
    "stale-leader",  # G2, G10
    "power-loss",  # G1
    "zone-kill",  # G3, G5, G12
    "city-lost",  # G6
    "whole-story",  # G7, with TLS
    "disk-full",  # G9
}
SCENARIOS = {path.stem: path for path in sorted((ROOT / "chaos/scenarios").glob("*.toml"))}
assert MAIN <= SCENARIOS.keys()
SLOW = re.compile(
    r"NOT MET +(RTO of|the leader changed|leadership has not moved within|\d+ appends were acknowledged; at least)"
    r"|tercet-chaos: fault \d+ .* was due at"
)


def case(name, path):
    needs_root = "loop_disk_mib" in tomllib.loads(path.read_text(encoding="utf-8")).get("cluster", {})
    return pytest.param(path, id=name, marks=[pytest.mark.long] * (name not in MAIN) + [pytest.mark.root] * needs_root)


def play(scenario, out):
    command = [CHAOS, "run", scenario, "--out", out, *["--fail-on-skip"] * (os.environ.get("CI") == "true")]
    environment = os.environ | {"TERCET_BIN": str(TERCET)}
    done = subprocess.run(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    print(done.stdout)
    return done.returncode, done.stdout.splitlines()


def is_only_slow(lines):
    """Whether a scenario has failed only by being slow or by changes of the leader, which a busy machine can cause."""
    faults = [line for line in lines if line.startswith(("VIOLATED", "NOT MET", "tercet-chaos:"))]
    return bool(faults) and all(map(SLOW.match, faults))


# One after the other, because each keeps most of a core busy.
@pytest.mark.xdist_group("scenarios")
@pytest.mark.parametrize("scenario", [case(*named) for named in SCENARIOS.items()])
def test_scenario(dir, machine, scenario):
    code, lines = play(scenario, dir / "first")
    if is_repeated := code != 0 and is_only_slow(lines):
        machine.enter(alone=True)
        code, lines = play(scenario, dir / "alone")
    assert code == 0
    for line in lines:
        if line.startswith("SKIPPED"):
            skip(line.removeprefix("SKIPPED").lstrip(": "))
    verdicts = [" ".join(line.split()) for line in lines if line.startswith(("RTO", "verdict"))]
    assert verdicts
    return " | ".join(verdicts + ["repeated alone, after it was too slow beside others"] * is_repeated)


@pytest.mark.long
@pytest.mark.xdist_group("scenarios")
@pytest.mark.parametrize("nodes", [["c1"], ["b1"], ["a1", "a2", "b1", "b2", "c1"]], ids=["c1", "b1", "all"])
@pytest.mark.parametrize("flush_ms", [20, 100, 500])
def test_payments_go_on_within_a_second_and_30_flushes(dir, machine, nodes, flush_ms):
    bound_ms = 1000 + 30 * flush_ms
    delays = "\n".join(f'{node} = "{flush_ms}ms"' for node in nodes)
    text = SCENARIOS["slow-flush"].read_text(encoding="utf-8")
    for old, new in [
        ('c1 = "100ms"', delays),
        ('for = "6s"', f'for = "{bound_ms + 2000}ms"'),
        ('rto_at_most = "4s"', f'rto_at_most = "{bound_ms}ms"'),
    ]:
        assert old in text
        text = text.replace(old, new)
    scenario = dir / "slow-flush.toml"
    scenario.write_text(text, encoding="utf-8")
    return test_scenario(dir, machine, scenario)
