"""File descriptors run out: a long log, a shortage while a node runs, a start with too few.

Each segment kept two descriptors for ever. At the limit the leader could not make its next segment, took that for a failed disk and
ended with exit code 70, then the next leader did, and the next. A start with too few moved a sound index aside as damaged.
"""

import resource
from pathlib import Path

import pytest
from kit import Cluster, Refused, refusal_of, wait_for

STORAGE = "scrub_mib_per_second = 0"
LOW_LIMIT = 160
LONG_LOG_BYTES = 440 << 20
REQUEST = {"payload": b"x" * 60_000}
ENTRIES = 60


def allow(node, more):
    """Limits a running node to what it has open and so many more."""
    limit(node, node.descriptors() + more)


def limit(node, descriptors):
    """Sets a running node's limit; what is open above it stays open. None: its hard limit."""
    _, hard = resource.prlimit(node.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(node.pid, resource.RLIMIT_NOFILE, (hard if descriptors is None else descriptors, hard))


def segments(node):
    return len(list((node.dir / "log").glob("*.seg")))


def index_of(node):
    files = [path for path in node.dir.glob("index*/**/*") if path.is_file()]
    return {path: (path.stat().st_size, path.stat().st_mtime_ns) for path in files}


class Sender:
    """Appends to a journal of its own; while it does, no node may end."""

    def __init__(self, cluster):
        self.cluster, self.leader, self.count = cluster, cluster.leader(), 0
        self.leader.client.create_journal("j")

    def append(self):
        keys = [f"k{n}" for n in range(self.count, self.count + ENTRIES)]

        def sent():
            ended = {node.name: node.process.poll() for node in self.cluster if not node.is_running()}
            assert not ended, f"ended: {ended}"
            try:
                return self.leader.client.append("j", keys, timeout=60, **REQUEST)
            except Refused as refused:
                # On a busy machine leadership may move.
                if refused.reason not in ("OUTCOME_UNKNOWN", "NO_LEADER", "PLACEMENT_UNREACHABLE"):
                    raise
            return None

        wait_for("an append", sent)
        self.count += ENTRIES


@pytest.mark.long
def trial(dir):
    dir = Path(dir)
    little = a_long_log_at_a_low_limit(dir / "low")
    return f"{little}; {shortages(dir / 'short')}"


def a_long_log_at_a_low_limit(dir):
    """What was seen: a limit of 160, segments of 16 MiB, 440 MiB appended, three of five nodes ended within 3 s."""
    with Cluster(dir, storage=STORAGE, start=False) as cluster:
        cluster.start(nofile=LOW_LIMIT)
        sender = Sender(cluster)
        while sender.count * len(REQUEST["payload"]) < LONG_LOG_BYTES:
            sender.append()
        for node in cluster:
            assert node.is_running(), f"{node.name} ended: {node.said()[-400:]}"
            assert node.stop() == 0
        cluster.start_all(nofile=LOW_LIMIT)
        cluster.whole([node.name for node in cluster])
        for node in cluster:
            assert "moved aside" not in node.said(), node.said()[-400:]
        sender.leader = cluster.leader()
        sender.append()
        return f"{segments(sender.leader)} segments and a restart at a limit of {LOW_LIMIT}"


def shortages(dir):
    with Cluster(dir, storage=STORAGE) as cluster:
        # A file in place of the units' folder stops archiving. So the log keeps its segments, and only they can take more descriptors.
        for node in cluster:
            (node.dir / "archive").mkdir(mode=0o700, exist_ok=True)
            (node.dir / "archive/0").touch()
        sender = Sender(cluster)
        append, leader = sender.append, sender.leader
        append()
        before = {node.name: node.descriptors() for node in cluster}
        for node in cluster:
            allow(node, 9)
        while segments(leader) < 9:
            append()
        grown = max(node.descriptors() - before[node.name] for node in cluster)
        assert all(node.is_running() for node in cluster), [node.process.poll() for node in cluster]
        assert grown <= 9, f"{grown} descriptors more for {segments(leader)} segments"
        for node in cluster:
            limit(node, None)
            (node.dir / "archive/0").unlink()

        leader = cluster.leader()
        # Not one is left, not even one that is closed meanwhile, and the next segment cannot be made: refused, before anything is
        # proposed, and nothing ends. Then another node leads.
        is_refused = lambda: refusal_of(append)

        limit(leader, 0)
        refused = wait_for("an append is refused", is_refused)
        assert refused.reason == "DISK_FULL" and "Too many open files" in refused.details, refused
        warnings = leader.status().warnings
        assert any("Too many open files" in warning for warning in warnings), warnings
        wait_for("the leader hands over", lambda: cluster.leader() is not leader)
        # The old leader can open no connection to forward a request.
        sender.leader = cluster.leader()
        append()
        limit(leader, None)
        sender.leader = leader
        wait_for("appends are taken again", lambda: is_refused() is None)
        wait_for("no warning is left", lambda: not leader.status().warnings)
        assert all(node.is_running() for node in cluster)

        # A start with too few.
        node = next(node for node in cluster.followers() if node.name != "c1")
        assert node.stop() == 0
        index = index_of(node)
        node.start(nofile=100)
        assert node.wait_exit() == 1, "to be started again by a supervisor, when the limit is right"
        assert "RLIMIT_NOFILE" in node.said(), node.said()[-400:]
        assert index_of(node) == index, "a sound index was touched"
        node.start(nofile=256)
        cluster.whole([node.name])
        assert "moved aside" not in node.said() and not list(node.dir.glob("index.*")), node.said()[-400:]
        assert node.dir.stat().st_mode & 0o777 == 0o700
        open_to_others = [path for path in node.dir.glob("**/*") if path.is_file() and path.stat().st_mode & 0o077]
        assert not open_to_others, open_to_others
        return f"{segments(leader)} segments, {grown} descriptors more"
