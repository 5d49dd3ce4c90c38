"""The chaos harness against real nodes: a scenario that violates an expectation fails, and so does one whose fault does not happen.

Each test asserts the reason for the failure, so that a slow machine cannot make it pass for another one.
"""

import json
import re
import subprocess
from pathlib import Path

import pytest
from kit import finished
from kit.surroundings import CHAOS

pytestmark = pytest.mark.long

PASS, REFUSED, VIOLATION = 0, 1, 5
NO_WRITES = "NOT MET +no append was acknowledged in the second half"
NEW_LEADER = "NOT MET +the leader changed"
DISKS = "[cluster]\nloop_disk_mib = 320"
PACKETS = "[cluster]\nnetwork = 'namespace'"
LOST_CITY = [
    "at = '1s', fault = 'kill', zone = 'a', for = '4s'",
    "at = '1s', fault = 'kill', zone = 'b', for = '4s'",
]


def command(directory: Path, steps: list[str], tables: str = "") -> list[str]:
    """Writes a scenario whose steps are inline tables, and returns the command that runs it."""
    scenario = directory / "scenario.toml"
    listed = ", ".join(f"{{ {step} }}" for step in steps)
    workload = "[workload]\nclients = 4\nduration = '1s'\ntail = '500ms'"
    scenario.write_text(f"name = 'x'\ndescription = ''\nsteps = [{listed}]\n{workload}\n{tables}\n")
    return [str(CHAOS), "run", str(scenario), "--out", str(directory / "out")]


def run(directory: Path, steps: list[str], tables: str, code: int, reason: str) -> str:
    """Runs a scenario, asserts its exit code and a line of its output, and returns the output."""
    ran = subprocess.run(command(directory, steps, tables), capture_output=True, text=True, timeout=300, check=False)
    if ran.stdout.startswith("SKIPPED"):
        pytest.skip(ran.stdout)
    output = ran.stdout + ran.stderr
    assert ran.returncode == code, output
    assert re.search(f"^{reason}", output, re.MULTILINE), output
    return output


def report(directory: Path) -> dict:
    return json.loads((directory / "out/report.json").read_text())


@pytest.mark.parametrize(
    ("step", "expect", "reason"),
    [
        pytest.param("node = 'c1', writes = 'stop'", "", r"\d+ appends were acknowledged during", id="stop"),
        pytest.param("node = 'all', writes = 'go on'", "", "no append was acknowledged in the second", id="go-on"),
        pytest.param("node = 'all', gap_at_most = '1s'", "", "RTO of", id="gap"),
        pytest.param("node = 'leader', leader_changes_at_most = 0", "", "the leader changed", id="changes"),
        pytest.param("node = 'all', leader_moves_within = '1s'", "", "leadership has not moved within", id="moves"),
        pytest.param("node = 'all', rate_at_least = 0.9", "", r"0\.\d+ of the rate was kept", id="rate"),
        pytest.param("node = 'all'", "rto_at_most = '1s'", "RTO of", id="rto"),
        pytest.param("node = 'c1'", "acknowledged_at_least = 1_000_000", r"\d+ appends .*; at least", id="count"),
    ],
)
def test_a_violated_expectation_fails(dir: Path, step: str, expect: str, reason: str) -> None:
    steps = [f"at = '2s', fault = 'kill', for = '3s', {step}"]
    run(dir, steps, f"[expect]\n{expect}", VIOLATION, f"NOT MET +{reason}")


def test_a_slow_recovery_fails_even_if_a_later_step_gives_it_time(dir: Path) -> None:
    steps = [
        "at = '1s', fault = 'kill', node = 'all', for = '500ms'",
        "at = '10s', fault = 'blackhole', links = ['clients <-> c1'], for = '100ms'",
    ]
    run(dir, steps, "[expect]\nrecovery_within = '20ms'", VIOLATION, "NOT MET +the cluster has not recovered")
    assert (len(report(dir)["faults"]), report(dir)["kills"]) == (1, 5)


def on_disks(step: str, name: str) -> object:
    return pytest.param(step, DISKS, NO_WRITES, id=name, marks=pytest.mark.root)


@pytest.mark.parametrize(
    ("step", "tables", "reason"),
    [
        # A kill is the fault of `test_a_violated_expectation_fails`.
        pytest.param("fault = 'pause', node = 'all', for = '3s', writes = 'go on'", "", NO_WRITES, id="pause"),
        pytest.param(
            "fault = 'pause', node = 'all', flap = '1s', for = '3.5s', gap_at_most = '800ms'", "", "NOT MET +RTO of", id="flap"
        ),
        pytest.param("fault = 'wipe', node = 'leader', leader_changes_at_most = 0", "", NEW_LEADER, id="wipe"),
        pytest.param("fault = 'replace', node = 'leader', for = '2s', leader_changes_at_most = 0", "", NEW_LEADER, id="replace"),
        pytest.param(
            "fault = 'blackhole', links = ['clients <-> others'], for = '3s', writes = 'go on'", "", NO_WRITES, id="blackhole"
        ),
        pytest.param("fault = 'reset', links = ['clients <-> others'], for = '3s', writes = 'go on'", "", NO_WRITES, id="reset"),
        pytest.param(
            "fault = 'half-open', links = ['clients -> others'], for = '3s', gap_at_most = '800ms'",
            "",
            "NOT MET +RTO of",
            id="half-open",
        ),
        pytest.param(
            "fault = 'slow', links = ['clients -> others'], delay = '1s', for = '3s', gap_at_most = '500ms'",
            "",
            "NOT MET +RTO of",
            id="slow",
        ),
        pytest.param(
            "fault = 'loss', links = ['clients <-> others'], loss_percent = 100, flap = '2.9s', for = '3s', gap_at_most = '2s'",
            PACKETS,
            "NOT MET +RTO of",
            id="loss",
            marks=pytest.mark.root,
        ),
        on_disks("fault = 'power-loss', node = 'all', for = '3s', writes = 'go on'", name="power-loss"),
        on_disks("fault = 'fill', node = 'all', for = '6s', writes = 'go on'", name="fill"),
        on_disks("fault = 'stall', node = 'all', flap = '3s', for = '3s', writes = 'go on'", name="stall"),
    ],
)
def test_each_fault_has_its_effect(dir: Path, step: str, tables: str, reason: str) -> None:
    run(dir, [f"at = '1s', {step}"], tables, VIOLATION, reason)


def test_a_takeover_and_a_rejoin_have_their_effects(dir: Path) -> None:
    steps = [
        *LOST_CITY,
        "at = '2s', fault = 'takeover', node = 'c1', leader_changes_at_most = 0",
        "after = '1s', fault = 'rejoin', node = 'c1', writes = 'stop'",
    ]
    output = run(dir, steps, "", VIOLATION, NEW_LEADER + ".*take over with c1")
    assert re.search("NOT MET .* acknowledged during .bring the others back", output), output
    assert "on 5 of 5 replicas" in output
    assert "VIOLATED" not in output

    # The city has joined again, so the takeover no longer excuses it from a final log.
    header, entries = (dir / "out/final.jsonl").read_text().split("\n", 1)
    remote = dir / "remote.jsonl"
    remote.write_text(json.dumps(json.loads(header) | {"replicas": ["c1"]}) + "\n" + entries)
    check = [str(CHAOS), "check", str(dir / "out/history.jsonl"), "--final", str(remote)]
    ran = finished(check, VIOLATION, timeout=300)
    assert "no final log of a1, a2, b1, b2" in ran.stdout


@pytest.mark.parametrize(
    ("long", "short", "tables"),
    [
        ("kill", "kill", ""),
        ("pause", "pause", ""),
        ("pause", "kill", ""),
        pytest.param("kill", "power-loss", DISKS, marks=pytest.mark.root, id="kill-power-loss"),
    ],
)
def test_the_end_of_a_short_fault_does_not_end_a_long_one(dir: Path, long: str, short: str, tables: str) -> None:
    steps = [f"at = '1s', fault = '{long}', zone = '{zone}', for = '8s', writes = 'go on'" for zone in "ab"]
    steps.append(f"at = '1s', fault = '{short}', node = 'all', for = '500ms'")
    run(dir, steps, tables, VIOLATION, NO_WRITES)
    begin = report(dir)["faults"][2]["begin"]
    lines = map(json.loads, (dir / "out/history.jsonl").read_text().splitlines())
    reports = [line for line in lines if line["type"] == "observe" and line["node"] != "c1"]
    assert not [line for line in reports if 1e9 < line["t"] - begin < 4e9], "a node of the city has answered"


@pytest.mark.parametrize(
    ("steps", "tables", "reason"),
    [
        pytest.param(
            ["at = '1s', fault = 'wipe', node = 'b2'", "at = '2s', fault = 'kill', node = 'b2', for = '1s'"],
            "",
            "fault 2 selects no remaining node",
            id="wiped",
        ),
        pytest.param(
            [
                "at = '1s', fault = 'kill', zone = 'b', for = '5s'",
                "at = '2s', fault = 'reset', links = ['b1 <-> b2'], for = '500ms'",
            ],
            "",
            "fault 2 .* has met no packet",
            id="idle-link",
        ),
        pytest.param(
            [
                "at = '1s', fault = 'kill', node = 'all', for = '6s'",
                "at = '2s', fault = 'pause', node = 'leader', for = '1s'",
            ],
            "",
            "fault 2 .* was due at 2s",
            id="no-leader",
        ),
        pytest.param(
            [
                "at = '1s', fault = 'blackhole', links = ['a <-> c'], for = '3s'",
                "at = '1s', fault = 'loss', links = ['b1 <-> b2'], larger_than_bytes = 65535, for = '2s'",
            ],
            PACKETS,
            "fault 2 .* has met no packet",
            id="no-packet",
            marks=pytest.mark.root,
        ),
    ],
)
def test_a_fault_that_does_not_happen_is_no_pass(dir: Path, steps: list[str], tables: str, reason: str) -> None:
    run(dir, steps, tables, REFUSED, f"tercet-chaos: {reason}")


def test_only_the_files_of_a_finished_or_dead_run_are_replaced(dir: Path) -> None:
    out = dir / "out"
    out.mkdir()
    users = out / "final-payments-2026.jsonl"
    users.write_text("payments\n")
    steps = ["at = '1s', fault = 'pause', node = 'c1', for = '10m'"]
    with subprocess.Popen(command(dir, steps), stderr=subprocess.PIPE, text=True) as living:
        try:
            assert living.stderr is not None
            assert any("pause c1" in line for line in living.stderr)
            run(dir, [], "", REFUSED, "tercet-chaos: .*another run is using it")
        finally:
            living.kill()
    run(dir, [], "", PASS, r"checked +\d+ operations against \d+ entries on 5 of 5 replicas")
    (out / "report.html").write_text("notes\n")
    run(dir, [], "", REFUSED, "tercet-chaos: .*report.html was not written by")
    assert (out / "report.json").exists()
    assert users.read_text() == "payments\n"
