"""A plugin that runs each test in a pytest process of its own, and hands that process's reports to this one.

Trials enter namespaces, set variables and limits, and leave threads of gRPC behind, so they cannot share a process.

Invariants: a test whose process ends without a report has failed; when a test is reported, all that it has started has ended.
"""

import contextlib
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from kit import processes, surroundings

ENVIRONMENT = pytest.StashKey[dict[str, str]]()


class Reporter:
    """The plugin of a single test's process."""

    def __init__(self, config: pytest.Config) -> None:
        self.config = config
        processes.interrupt_on_sigterm()
        processes.end_with_parent()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        with open(self.config.option.reports_to, "a", encoding="utf-8") as file:
            print(json.dumps(self.config.hook.pytest_report_to_serializable(config=self.config, report=report)), file=file)

    @pytest.hookimpl(trylast=True)
    def pytest_unconfigure(self) -> None:
        sys.stdout.flush()
        # Threads of gRPC may still wait for something.
        os._exit(0)


def pytest_configure(config: pytest.Config) -> None:
    # Taken before any trial is imported, because some set variables for themselves.
    config.stash[ENVIRONMENT] = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    if config.option.reports_to:
        config.pluginmanager.register(Reporter(config))


def command_for(item: pytest.Item, reports: str) -> list[str]:
    option = item.config.option
    flags = [f"--tb={option.tbstyle}", f"--capture={option.capture}", f"--override-ini=verbosity_assertions={option.verbose}"]
    flags += ["--showlocals"] * option.showlocals + ["--with-tools"] * option.with_tools
    quietly = ["-qq", "--no-summary", "-p", "no:cacheprovider", "--override-ini=strict_config=false"]
    return [sys.executable, "-m", "pytest", *flags, *quietly, f"--reports-to={reports}", f"{item.path}::{item.name}"]


def run_to_its_end(command: list[str], environment: dict[str, str], output: int | None) -> int:
    """Returns the exit code. The process has a group of its own, so that Ctrl-C reaches it only through `end_descendants`."""
    processes.adopt_orphans()
    try:
        process = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output, process_group=0)
        # Adopted orphans are reaped meanwhile, as they would be by init.
        while (ended := os.wait())[0] != process.pid:
            pass
        process.returncode = os.waitstatus_to_exitcode(ended[1])
        return process.returncode
    finally:
        processes.end_descendants()
        with contextlib.suppress(ChildProcessError):
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass


def reports_of(item: pytest.Item) -> list[pytest.TestReport]:
    config, before = item.config, os.times()
    with tempfile.NamedTemporaryFile(prefix="tercet-reports-") as written, tempfile.TemporaryFile() as output:
        hidden = None if config.option.capture == "no" else output.fileno()
        code = run_to_its_end(command_for(item, written.name), config.stash[ENVIRONMENT], hidden)
        lines = Path(written.name).read_text(encoding="utf-8").splitlines()
        output.seek(0)
        said = output.read().decode(errors="replace")
    reports = [config.hook.pytest_report_from_serializable(config=config, data=json.loads(line)) for line in lines]
    if code != 0 or not reports or reports[-1].when != "teardown":
        why = f"the test's process has ended with {code} before its last report\n{said}"
        folders = [Path(value) for report in reports for name, value in report.user_properties if name == "folder"]
        logs = [log for folder in folders[:1] for log in surroundings.last_words(folder).items()]
        reports = [pytest.TestReport(item.nodeid, item.location, {}, "failed", why, "call", sections=logs)]
    after = os.times()
    cpu = after.children_user + after.children_system - before.children_user - before.children_system
    for report in reports:
        report.nodeid = item.nodeid
        # JSON has made lists of tuples.
        if isinstance(report.longrepr, list):
            report.longrepr = tuple(report.longrepr)
        report.user_properties = [*map(tuple, report.user_properties), ("cpu_seconds", round(cpu))]
    return reports


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> bool | None:
    if item.config.option.reports_to or item.config.option.usepdb or item.get_closest_marker("skip"):
        return None
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    for report in reports_of(item):
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True
