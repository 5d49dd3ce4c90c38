"""Runs `tercet backup` as an operator does, for the trials of directories and of S3."""

import json
import random
import subprocess
import time
from functools import partial

from kit import TERCET, eventually, json_lines, run_tercet, wait_for

JOURNAL = "ledger"
PLANTED = b"a-planted-payload-that-no-object-may-show"
# More records than any trial loses.
ACCEPT_LOSS = ("--accept-loss", "1000000")


def tercet(*arguments, code=0, env=None, warnings=None):
    """Runs a verb with --json. Returns what it printed last, or else its error. The list `warnings` gets those."""
    done = run_tercet(*arguments, "--json", code=code, env=env)
    said = json_lines(done.stderr)
    if warnings is not None:
        warnings += [line["warning"]["message"] for line in said if "warning" in line]
    return json.loads(done.stdout) if done.stdout else said[-1]["error"]["message"]


def endpoint(node):
    return ["--endpoint", node.endpoint]


def append(node, name, count=5, payload=PLANTED):
    return eventually(partial(node.client.append, JOURNAL, [f"{name}-{number}" for number in range(count)], payload=payload))


def cut(node):
    """Ends the units of all groups, and waits until this node has written them."""
    for made in tercet("archive", "cut", *endpoint(node))["cuts"]:
        wait_for(f"{node.name} archives", lambda made=made: (group := node.group(made["group"])) and group.archive.purged_records > made["index"])


class Backup:
    """A backup of a cluster at a URL. Runs ask `node`, and a verification without `--endpoint` is offline."""

    def __init__(self, cluster, url, node, env=None):
        self.cluster, self.url, self.node, self.env = cluster, url, node, env
        self.key = cluster.dir / "backup.key"
        if not self.key.exists():
            tercet("keys", "new", self.key)

    def __call__(self, verb, *more, code=0, key=None, env=None, warnings=None):
        place = ["--to", self.url, *endpoint(self.node)] if verb == "run" else ["--from", self.url]
        place += ["--offline"] * (verb == "verify" and "--endpoint" not in more)
        return tercet("backup", verb, *place, "--key-file", key or self.key, *more, code=code, env=env or self.env, warnings=warnings)

    def start(self, *more):
        """Starts `backup run`, with a point every second."""
        command = [TERCET, "backup", "run", "--to", self.url, "--key-file", self.key, *endpoint(self.node), "--interval", "1", "--json", *more]
        with (self.cluster.dir / "points.log").open("ab") as out, (self.cluster.dir / "backup.log").open("ab") as log:
            process = subprocess.Popen(list(map(str, command)), stdin=subprocess.DEVNULL, stdout=out, stderr=log, env=self.env)
        self.cluster.extra.append(process)
        return process

    def points(self):
        """The points that the started runs have printed."""
        lines = (self.cluster.dir / "points.log").read_text().splitlines(keepends=True)
        return [json.loads(line)["point"] for line in lines if line.endswith("\n")]

    def wait_for_points(self, count, process):
        wanted = len(self.points()) + count

        def has_come():
            assert process.poll() is None, (self.cluster.dir / "backup.log").read_text()
            return len(self.points()) >= wanted

        wait_for(f"{count} more points", has_come, patience=120)

    def damage(self):
        """What a verification that must fail names, as pairs of object and fault."""
        return [(found["object"], found["fault"]) for cluster in self("verify", code=5)["clusters"] for found in cluster["damage"]]

    def kill_often(self, times, between):
        """Kills runs at random moments of their work. Returns how many had not ended by then."""
        began, killed = time.monotonic(), 0
        self("run", "--once")
        seconds = time.monotonic() - began
        for number in range(10 * times):
            between(number)
            process = self.start("--once")
            time.sleep(random.uniform(0, seconds))
            process.kill()
            assert process.wait() in (0, -9), (self.cluster.dir / "backup.log").read_text()
            killed += process.returncode != 0
            if killed == times:
                return killed
            # A run that has ended by itself was given too long.
            seconds *= 0.8 if process.returncode == 0 else 1
        raise AssertionError(f"only {killed} runs were killed")

    def assert_has_everything(self):
        """One more run gives a point that replays to all entries of the cluster."""
        entries = sum(self.cluster.leader(group).group(group).entries for group in range(self.cluster.groups))
        assert self("run", "--once")["point"]["confirmed"]
        (cluster,) = self("verify", "--deep", *endpoint(self.node))["clusters"]
        assert cluster["points"][-1]["replayed"]["entries"] >= entries > 0, (cluster, entries)
        return entries
