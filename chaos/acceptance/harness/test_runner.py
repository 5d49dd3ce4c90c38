"""What a contributor relies on when a trial fails or is interrupted. Each test runs pytest on a copy of the runner, with trials of its own."""

import os
import shutil
import signal
import subprocess
import sys

import pytest
from kit import ACCEPTANCE, PATIENCE, ROOT, TERCET, wait_for
from kit.processes import is_running

# It starts a node, and an orphan in a session of its own. No `with` ends them.
BEGINNING = """
import os, signal, subprocess, threading
from pathlib import Path

import pytest
from kit import TERCET, Cluster, wait_for
from kit.surroundings import has_data, skip


def begin(dir):
    node = Cluster(dir, start=False)["a1"].start()
    orphan = subprocess.run("setsid sleep 600 > /dev/null 2>&1 & echo $!", shell=True, capture_output=True, text=True).stdout
    wait_for("the node serves", lambda: "serving clients" in node.said())
    Path("pids.part").write_text(f"{os.getpid()} {node.pid} {orphan}")
    Path("pids.part").rename("pids")
"""


class Copy:
    """A repository that has only the runner and one file of trials."""

    def __init__(self, root, trials):
        self.root = root
        shutil.copy(ROOT / "pyproject.toml", root)
        for folder in ("chaos/acceptance/own", "tmp"):
            (root / folder).mkdir(parents=True)
        shutil.copy(ACCEPTANCE / "conftest.py", root / "chaos/acceptance")
        shutil.copytree(ACCEPTANCE / "kit", root / "chaos/acceptance/kit")
        (root / "chaos/acceptance/own/trial_own.py").write_text(BEGINNING + trials)

    def start(self, *flags):
        environment = os.environ | {"TERCET_BIN": str(TERCET), "TMPDIR": str(self.root / "tmp")}
        command = [sys.executable, "-m", "pytest", *flags]
        return subprocess.Popen(command, cwd=self.root, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, process_group=0)

    def run(self):
        process = self.start("-v")
        said = process.communicate(timeout=5 * PATIENCE)[0]
        print(said)
        return process.returncode, said

    def running(self):
        return [pid for pid in map(int, (self.root / "pids").read_text().split()) if is_running(pid)]


def test_a_failure_shows_the_values_and_the_logs_and_leaves_no_process(dir):
    copy = Copy(dir, "\ndef trial(dir):\n    begin(dir)\n    booked = 6 * 7\n    assert booked == 41\n")
    code, said = copy.run()
    assert code == pytest.ExitCode.TESTS_FAILED
    assert "assert 42 == 41" in said
    assert "a1.log" in said and "serving clients" in said
    assert copy.running() == []


@pytest.mark.parametrize("flags", [pytest.param([], id="alone"), pytest.param(["-n", "2"], id="workers", marks=pytest.mark.long)])
def test_ctrl_c_leaves_no_process_and_no_folder(dir, flags):
    copy = Copy(dir, "\ndef trial(dir):\n    begin(dir)\n    signal.pause()\n")
    process = copy.start(*flags)
    wait_for("the trial has begun", (dir / "pids").exists)
    assert len(copy.running()) == 3
    os.killpg(process.pid, signal.SIGINT)
    print(process.communicate(timeout=PATIENCE)[0])
    assert process.returncode == pytest.ExitCode.INTERRUPTED
    assert copy.running() == []
    assert list(dir.glob("tmp/tercet-*")) == []


@pytest.mark.long
def test_only_a_trial_that_has_done_what_it_says_passes(dir):
    trials = """
def test_dies(dir):
    begin(dir)
    os._exit(0)

@pytest.mark.covers("man")
def test_boasts(dir):
    subprocess.run([TERCET, "man", "--help"], check=True)

@pytest.mark.covers("man")
def test_covers(dir):
    subprocess.run([TERCET, "man", dir], check=True)

def trial(dir):
    thread = threading.Thread(target=check_in_a_thread)
    thread.start()
    thread.join()

def check_in_a_thread():
    assert 6 * 7 == 43

def trial_that_returns_its_verdict(dir):
    return 1 == 2

def test_skips(dir):
    skip("for a reason")

def test_skips_a_part(dir):
    assert not has_data(dir / "samples")
"""
    copy = Copy(dir, trials)
    code, said = copy.run()
    assert code == pytest.ExitCode.TESTS_FAILED and "4 failed, 2 passed, 1 skipped" in said
    assert "assert (6 * 7) == 43" in said and "and not False" in said
    assert "before its last report" in said and "serving clients" in said
    assert "have not succeeded in this trial: ['man']" in said
    assert "\nSKIPPED trial_own.py::test_skips: for a reason\n" in said
    assert "\nSKIPPED trial_own.py::test_skips_a_part: outside data is missing: " in said
    assert copy.running() == []
