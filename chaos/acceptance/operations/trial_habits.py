"""The command line's habits: flags before the subcommand, TERCET_JOURNAL, contexts, a line while retrying, and the debug log."""

import json
import os
import pty
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from kit import DAY, TERCET, Cluster, postings, wait_for


def payment(key):
    return json.dumps({"key": key, "kind": "PAYMENT", "business_date": DAY, "postings": postings("A", "B", 5)})


class Shell:
    """A user with a home of their own, and none of Tercet's variables."""

    def __init__(self, home):
        self.env = {"HOME": str(home), "PATH": os.environ["PATH"]}

    def __call__(self, line, code=0, stdin="", stderr=subprocess.PIPE, **env):
        command = [str(TERCET), *line.split()]
        done = subprocess.run(
            command, input=stdin, stdout=subprocess.PIPE, stderr=stderr, text=True, timeout=120, env=self.env | env, check=False
        )
        assert done.returncode == code, (line, done.returncode, done.stdout, done.stderr)
        return done

    def keys(self, line, **env):
        return [json.loads(entry)["entry"]["key"] for entry in self(line, **env).stdout.splitlines()]


def journals(tercet, at):
    """A flag goes before TERCET_JOURNAL, which fills a gap and never filters."""
    for name in ("one", "two"):
        tercet(f"--endpoint {at} --timeout 1m journal create --journal {name} --currency CNY --business-date {DAY}")
    env = {"TERCET_ENDPOINT": at, "TERCET_JOURNAL": "one"}
    tercet("append --file -", stdin=payment("k1"), **env)
    tercet("--journal two append --file -", stdin=payment("k2"), **env)
    assert (tercet.keys("read", **env), tercet.keys("read --journal two", **env)) == (["k1"], ["k2"])
    assert tercet("journal list --json", **env).stdout == tercet(f"journal list --json --endpoint {at}").stdout
    tercet(f"read --endpoint {at}", code=2)


def contexts(tercet, at, dead):
    """A command that writes names its context, and an endpoint of its own takes nothing from one."""
    tercet(f"context add live --endpoint {at} --journal two")
    tercet(f"context add dead --endpoint {dead} --journal one --timeout 200ms")
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(tercet, [f"context add at-once-{number} --endpoint {at}" for number in range(8)]))
    assert tercet("context list").stdout.count("at-once-") == 8
    tercet("context use live")
    assert "live" in tercet("append --file -", stdin=payment("k3")).stderr
    assert tercet.keys("read") == ["k2", "k3"] and not tercet("read").stderr
    assert dead in tercet("--context dead journal list", code=1).stderr
    tercet(f"read --endpoint {at}", code=2)
    tercet("journal list", code=2, TERCET_CONTEXT="live", TERCET_ENDPOINT=at)


def retries(tercet, dead):
    """Only a terminal is told that a command is still trying."""
    line = f"journal list --endpoint {dead} --timeout 3s"
    assert "retrying" not in tercet(line, code=1).stderr
    screen, terminal = pty.openpty()
    tercet(line, code=1, stderr=terminal)
    shown = os.read(screen, 65536).decode()
    assert "retrying" in shown, shown


@pytest.mark.patient
def trial(dir: Path) -> None:
    with Cluster(dir, start=False, tls=False) as cluster:
        cluster.start(env={"TERCET_LOG": "tercet_node=debug"})
        cluster["c1"].kill()
        cluster.leader()
        tercet = Shell(dir / "home")
        at, dead = (cluster[name].endpoint for name in ("a1", "c1"))
        journals(tercet, at)
        contexts(tercet, at, dead)
        retries(tercet, dead)
        tercet("journal show nowhere", code=3)
        wait_for("a node logs a refusal", lambda: any("DEBUG" in node.said() for node in cluster))
