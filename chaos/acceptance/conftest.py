"""Runs the trials under pytest: finds them, gives each its folder, ports and processes, and reports. docs/contributors/testing.md has the manual.

Every function whose name begins with `trial` or `test_` is run. pyproject.toml describes the markers.
"""

import argparse
import fcntl
import os
import subprocess
import sys
import threading
from pathlib import Path

import pytest

HERE = Path(__file__).parent
pytest.register_assert_rewrite("kit")

from kit import isolation, processes, subcommands, surroundings
from kit.ports import release_ports

HAS_FAILED = pytest.StashKey[bool]()


def pytest_addoption(parser):
    parser.addoption("--with-tools", action="store_true", help="also run the trials that are marked `stage`: their tools are installed")
    parser.addoption("--list-covered", action="store_true", help="with --collect-only: name the subcommands that the selected trials cover")
    parser.addoption("--reports-to", help=argparse.SUPPRESS)


def pytest_configure(config):
    config.pluginmanager.register(isolation)


# --- Finding the trials


def pytest_collectreport(report):
    if report.passed and report.nodeid.endswith(".py") and not report.result:
        raise pytest.UsageError(f"{report.nodeid} has neither a function `trial` nor a test, so it would never run")


def covered_by(item):
    return [name for mark in item.iter_markers("covers") for name in mark.args]


def pytest_itemcollected(item):
    # So `-k deliver` also finds a trial that only its marker connects with that subcommand.
    item.extra_keyword_matches.update(covered_by(item))
    if (stage := item.get_closest_marker("stage")) and not item.config.option.with_tools:
        item.add_marker(pytest.mark.skip(reason=f"it needs the tools of the stage {stage.args[0]}; pass --with-tools if they are installed"))
    elif item.get_closest_marker("root") and os.geteuid() != 0:
        item.add_marker(pytest.mark.skip(reason="it needs root"))


def pytest_collection_modifyitems(items):
    # These wait until the others have ended.
    items.sort(key=lambda item: item.get_closest_marker("quiet") is not None)


def pytest_report_collectionfinish(config, items):
    return [f"covers: {name}" for item in items for name in covered_by(item)] if config.option.list_covered else []


def pytest_report_header():
    return f"tercet: {surroundings.TERCET}"


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session):
    """Builds the program in a clone that has none yet."""
    if session.config.option.collectonly or not session.items or surroundings.TERCET.exists():
        return
    if os.environ.get("TERCET_BIN"):
        raise pytest.UsageError(f"TERCET_BIN names {surroundings.TERCET}, which does not exist")
    build = ["cargo", "build", "--release", "--locked", "--workspace", "--bin", "tercet", "--bin", "tercet-chaos", "--target-dir", "target"]
    print(f"\n{surroundings.TERCET} is missing, and TERCET_BIN names no other: {' '.join(build)}", file=sys.stderr, flush=True)
    if subprocess.run(build, cwd=surroundings.ROOT, check=False).returncode:
        raise pytest.UsageError("tercet cannot be built")


# --- What a trial is given


class Machine:
    """Trials share the machine, also with other runs in this checkout. One that needs it quiet waits for the others, and no new one starts."""

    def __init__(self):
        self.turnstile, self.room = os.open(HERE, os.O_RDONLY), os.open(__file__, os.O_RDONLY)

    def enter(self, alone):
        fcntl.flock(self.room, fcntl.LOCK_UN)
        fcntl.flock(self.turnstile, fcntl.LOCK_EX)
        fcntl.flock(self.room, fcntl.LOCK_EX if alone else fcntl.LOCK_SH)
        fcntl.flock(self.turnstile, fcntl.LOCK_UN)


@pytest.fixture(autouse=True)
def machine(request):
    machine = Machine()
    machine.enter(alone=request.node.get_closest_marker("quiet") is not None)
    yield machine
    os.close(machine.room)
    os.close(machine.turnstile)


@pytest.fixture(autouse=True)
def arguments(request, monkeypatch):
    """The command line that the trial sees: none, or that of its case (`kit.cases`)."""
    monkeypatch.setattr(sys, "argv", [str(request.path), *getattr(request, "param", ())])
    if request.node.get_closest_marker("patient"):
        monkeypatch.setenv("TERCET_TRIAL_PATIENT", "1")


@pytest.fixture(autouse=True)
def ports(machine):
    """The ports of `kit.free_port` belong to the trial until its processes have ended."""
    yield
    release_ports()


@pytest.fixture(autouse=True)
def started(ports, monkeypatch):
    """The processes that the trial starts. They end with it, and so do their children."""
    yield subcommands.watch_processes(monkeypatch)
    processes.end_descendants()


@pytest.fixture
def dir(request, started):
    """An empty folder. Only the logs of a failed trial outlast it."""
    folder = surroundings.new_folder()
    request.node.user_properties.append(("folder", str(folder)))
    yield folder
    processes.end_descendants()
    surroundings.clear_folder(folder, request.node.stash.get(HAS_FAILED, False))


# --- Running and reporting


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    """Unlike a plain test, a trial may return a line about what it has seen, and fails if an assertion fails in one of its threads."""
    failures = []

    def note(ended):
        threading.__excepthook__(ended)
        if isinstance(ended.exc_value, AssertionError):
            failures.append(ended.exc_value)

    threading.excepthook = note
    code = pyfuncitem.obj.__code__
    names = code.co_varnames[: code.co_argcount]
    said = pyfuncitem.obj(**{name: value for name, value in pyfuncitem.funcargs.items() if name in names})
    if failures:
        raise failures[0]
    if not isinstance(said, str | None):
        pytest.fail(f"a trial returns a line of text or nothing, and not {said!r}")
    pyfuncitem.user_properties += [("said", said or ""), *(("skipped", part) for part in surroundings.skipped_parts)]
    if missing := subcommands.missing(covered_by(pyfuncitem), pyfuncitem.funcargs["started"]):
        pytest.fail(f"the marker `covers` names subcommands that have not succeeded in this trial: {missing}")
    return True


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.when == "call" and report.failed and (folder := item.funcargs.get("dir")):
        item.stash[HAS_FAILED] = True
        report.sections += surroundings.last_words(folder).items()
    return report


def pytest_terminal_summary(terminalreporter):
    """Each trial's seconds, and a line that begins with SKIPPED for whatever has not run. .ci/lanes.sh reads those lines."""

    def name(report):
        return report.nodeid.rpartition("/")[2].partition("@")[0].replace("::trial", "")

    reports = [report for outcome in ("passed", "failed") for report in terminalreporter.getreports(outcome)]
    if reports:
        terminalreporter.section("seconds")
    for report in sorted(reports, key=lambda report: -report.duration):
        known = dict(report.user_properties)
        cpu = known.get("cpu_seconds", "?")
        terminalreporter.line(f"{name(report):<56} {report.duration:4.0f} s {cpu:>4} s CPU  {report.outcome}  {known.get('said', '')}")
    skips = [(report, why) for report in reports for what, why in report.user_properties if what == "skipped"]
    skips += [(report, report.longrepr[2].removeprefix("Skipped: ")) for report in terminalreporter.getreports("skipped")]
    for report, why in skips:
        terminalreporter.line(f"SKIPPED {name(report)}: {why}", yellow=True)
