"""The Python client in real gunicorn pays through a leader's death, and every outcome that it reports equals the journal.

It needs gunicorn, gevent and the client's wheel on PYTHONPATH.
"""

import itertools
import json
import os
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from kit import DAY, Cluster, eventually, wait_for
from kit.web import fetch

SERVERS = {
    "preload": ["--preload", "--threads", "4"],
    "gevent": ["--worker-class", "gevent"],
    "preload-gevent": ["--preload", "--worker-class", "gevent"],
}
CALLERS, PAYMENTS = 12, 150
# Seconds for gunicorn to start on a busy machine.
START = 180


def get(port, path):
    return json.loads(fetch(f"127.0.0.1:{port}", path, timeout=START)[1])


def pay_through_a_death(cluster, name, port):
    """Returns the amount and the outcome of each key."""
    reported, numbers, enough = {}, itertools.count(1), threading.Event()

    def pay():
        while not enough.is_set():
            amount = next(numbers)
            reported[f"{name}-{amount}"] = amount, get(port, f"/{name}-{amount}/{amount}")

    def await_more(callers):
        def booked():
            return [said for _, said in list(reported.values()) if said["outcome"] == "booked"]

        def is_reached():
            for caller in callers:
                assert not caller.done(), caller.exception()
            since = booked()[before:]
            return len(since) >= PAYMENTS and len({said["worker"] for said in since}) > 1

        before = len(booked())
        wait_for(f"{name}: both workers book", is_reached, START)

    with ThreadPoolExecutor(CALLERS) as threads:
        callers = [threads.submit(pay) for _ in range(CALLERS)]
        try:
            await_more(callers)
            leader = cluster.leader()
            leader.kill()
            await_more(callers)
        finally:
            enough.set()
    for caller in callers:
        caller.result()
    leader.start()
    cluster.whole()
    return reported


@pytest.mark.long
@pytest.mark.stage("python-client")
def trial(dir):
    with Cluster(dir) as cluster:
        client = cluster.leader().client
        client.create_journal("j", accounts=["A", "B"])
        env = {**os.environ, "DATE": DAY, "NODES": cluster.endpoints}
        # The harness sets it, and an application does not.
        del env["GRPC_ENABLE_FORK_SUPPORT"]
        reported = {}
        for name, options in SERVERS.items():
            with socket.create_server(("127.0.0.1", 0)) as listener, open(dir / f"{name}.log", "w") as log:
                command = [sys.executable, "-m", "gunicorn", "--bind", f"fd://{listener.fileno()}", "--workers", "2", "--no-control-socket"]
                command += ["--timeout", str(START), "--chdir", Path(__file__).resolve().parent, *options, "gunicorn_app"]
                server = subprocess.Popen(command, env=env, pass_fds=[listener.fileno()], stdout=log, stderr=log)
                try:
                    reported |= pay_through_a_death(cluster, name, listener.getsockname()[1])
                finally:
                    server.terminate()
                    server.wait(60)
        stored = eventually(lambda: cluster.leader().client.read_appended("j"))
        journal = {one.entry.key: one for one in stored}
        assert len(journal) == len(stored) and journal.keys() <= reported.keys(), "the journal has a payment twice, or one that nobody has made"
        for key, (amount, said) in reported.items():
            if said["outcome"] == "booked":
                entry = journal[key]
                assert (said["seq"], said["chain_hash"], amount) == (entry.seq, entry.chain_hash.hex(), entry.entry.postings[0].amount), key
            else:
                assert said["outcome"] == "OutcomeUnknown" or key not in journal, (key, said)
        return f"{len(reported)} payments, of which {len(journal)} are booked"
