"""Attacks on a leader's three ports beside a load of 64 clients: connections, half requests, slow readers, endless streams, answers that
nobody takes, reset floods, garbage.

Each runs from an address of its own (127.0.0.2), by sockets and h2 that are not ours, while clients at 127.0.0.1 append. What is
asserted of each: no client's call fails, appends keep 80 % of their rate, no term changes, no node's memory grows by more than 300 MiB,
and the leader's descriptors stay bounded. The clients leave a part of the machine free: the attacker's own process needs up to a core,
and one that only burns a core costs a load without pauses a quarter (`busy`). The round trips declared are long, so that an election
within is the attack's doing and not that of two cores for everybody.

    python chaos/acceptance trial_attacks                          all, 8 s each
    python chaos/acceptance trial_attacks --only nothing           how steady this machine is without an attack; `busy`: with one more core in use
    python chaos/acceptance trial_attacks --only halves --seconds 60
"""

import argparse
import contextlib
import json
import os
import random
import resource
import select
import struct
import subprocess
import sys
import threading
import time
from functools import partial

import h2.config
import h2.connection
import h2.exceptions
import h2.settings
import pytest
from kit import ACCEPTANCE, Client, Cluster, Refused, in_threads, metrics_page, run, wait_for
from kit.http2 import Http2, dial

# These touch no node. They show what the others' figures are worth on this machine.
MEASURES = ["nothing", "busy"]
ATTACKS = ["connections", "halves", "slow_readers", "endless_streams", "untaken_answers", "small_answers", "resets", "garbage"]
MIB = 1 << 20
PROCESSES, THREADS = 4, 16
# A client sends its next request so long after the last one, or when that is answered.
PERIOD = 0.05


def again(until, attempt):
    """An attacker that is thrown out comes back."""
    while time.monotonic() < until:
        with contextlib.suppress(OSError, h2.exceptions.ProtocolError):
            attempt()
        time.sleep(0.01)


def nothing(ports, until, _):
    """No attack at all: what the load makes of itself in this time."""
    time.sleep(max(0.0, until - time.monotonic()))


def connections(ports, until, _):
    """As many idle connections as it gets, on every port; what is closed is opened again."""
    held = {port: [] for port in ports}
    while time.monotonic() < until:
        for port, ends in held.items():
            with contextlib.suppress(OSError):
                while len(ends) < 600:
                    ends.append(dial(port))
                    if len(ends) % 50 == 0:
                        break
            gone = select.select(ends, [], [], 0)[0] if len(ends) < 1000 else []
            for end in gone:
                end.close()
                ends.remove(end)
        time.sleep(0.02)


def halves(ports, until, _):
    """150 requests on a connection that announce much, send nearly all, and never end."""

    def attempt(port, path, size):
        link, sent = Http2(port), {}
        body = b"\0" + struct.pack(">I", size) + bytes(size - (1 << 16))
        while time.monotonic() < until and link.turn(0.01):
            while len(sent) < 150 and (stream := link.open(path)) is not None:
                sent[stream] = 0
            for stream in list(sent):
                try:
                    sent[stream] += link.send(stream, body[sent[stream] : sent[stream] + (1 << 14)])
                except h2.exceptions.ProtocolError:
                    del sent[stream]
            link.flush()

    jobs = [(ports[0], "/tercet.v1.Ledger/Append", 4 * MIB), (ports[0], "/tercet.v1.Ledger/AppendStream", 4 * MIB)]
    jobs += [(ports[0], "/tercet.v1.Ledger/Append", 16 * MIB), (ports[1], "/tercet.v1.Peer/AppendEntries", 30 * MIB)]
    in_threads(partial(again, until, lambda j=job: attempt(*j)) for job in jobs for _ in range(2))


def slow_readers(ports, until, requests):
    """Reads and Tails of everything whose answers nobody takes: with no window, with one of a byte, and with an unread socket."""
    links = []
    while time.monotonic() < until:
        for window in (0, 1, (1 << 31) - 1):
            if len(links) >= 60:
                break
            with contextlib.suppress(OSError, h2.exceptions.ProtocolError):
                link = Http2(ports[0], window=window, rcvbuf=4096)
                link.turn(0.5)
                for n in range(30):
                    method = "Read" if n % 2 else "Tail"
                    if (stream := link.open(f"/tercet.v1.Ledger/{method}")) is not None:
                        message = bytes.fromhex(requests[method])
                        link.h2.send_data(stream, b"\0" + struct.pack(">I", len(message)) + message, end_stream=True)
                link.flush()
                links.append(link)
        for link in links:
            # Without a window it answers pings, as a client that is alive and does not read.
            if link.h2.local_settings.initial_window_size <= 1:
                link.turn()
        time.sleep(0.05)


def endless_streams(ports, until, requests):
    """Streams of appends that never end and whose answers nobody takes."""

    def attempt():
        link, opened = Http2(ports[0], window=0), 0
        message = bytes.fromhex(requests["Append"])
        framed = b"\0" + struct.pack(">I", len(message)) + message
        while time.monotonic() < until and link.turn(0.05):
            while opened < 250 and (stream := link.open("/tercet.v1.Ledger/AppendStream")) is not None:
                opened += 1
                link.send(stream, framed)
            link.flush()

    in_threads(partial(again, until, attempt) for _ in range(20))


def untaken_answers(ports, until, requests):
    """Streams of 64 appends each, more than a node admits together, whose answers nobody takes."""

    def attempt():
        link, sent = Http2(ports[0], window=0), {}
        message = bytes.fromhex(requests["Append"])
        body = (b"\0" + struct.pack(">I", len(message)) + message) * 64
        while time.monotonic() < until and link.turn(0.02):
            while len(sent) < 250 and (stream := link.open("/tercet.v1.Ledger/AppendStream")) is not None:
                sent[stream] = 0
            for stream, at in sent.items():
                if at < len(body):
                    sent[stream] += link.send(stream, body[at:])
            link.flush()

    in_threads(partial(again, until, attempt) for _ in range(3))


def small_answers(ports, until, requests):
    """Small calls on all connections that it gets, whose answers nobody takes: each costs a stream, a task and a buffer."""
    message = bytes.fromhex(requests["GetJournal"])
    framed = b"\0" + struct.pack(">I", len(message)) + message
    links = []
    while time.monotonic() < until:
        if len(links) < 250:
            with contextlib.suppress(OSError, h2.exceptions.ProtocolError):
                link = Http2(ports[0], window=len(links) % 2)
                link.turn(0.5)
                for _ in range(250):
                    link.h2.send_data(link.open("/tercet.v1.Ledger/GetJournal"), framed, end_stream=True)
                link.flush()
                links.append(link)
        for link in links if len(links) % 25 == 0 else links[-1:]:
            link.turn()


def resets(ports, until, _):
    """Opens streams and resets them at once, as fast as it can."""

    def attempt(port, path):
        link = Http2(port)
        while time.monotonic() < until and link.turn():
            for _ in range(100):
                if (stream := link.open(path)) is not None:
                    link.h2.reset_stream(stream)
            link.flush()

    jobs = [(ports[0], "/tercet.v1.Ledger/Append"), (ports[1], "/tercet.v1.Peer/Vote")]
    in_threads(partial(again, until, lambda j=job: attempt(*j)) for job in jobs)


def garbage(ports, until, _):
    """Random bytes; a good preface and random frames; half a line of HTTP/1, on all ports."""
    preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])
    slow = []
    while time.monotonic() < until:
        for port in ports:
            with contextlib.suppress(OSError):
                with dial(port) as end:
                    end.sendall(random.choice([b"", preface]) + os.urandom(random.choice([1, 40, 4_000, 60_000])))
                    end.settimeout(0.05)
                    end.recv(100)
            if len(slow) < 300:
                with contextlib.suppress(OSError):
                    slow.append(dial(port))
                    slow[-1].sendall(b"GET /metrics HTT")


def busy(_ports, until, _):
    """The measure for the others: touches no port and burns one core, as every attacker here does."""
    while time.monotonic() < until:
        pass


def load(port, journal, until):
    """Appends until told to stop; prints times and errors as JSON."""
    times, errors, lock = [], {}, threading.Lock()

    def client(n):
        # One connection a client.
        link, count = Client(port, [("grpc.use_local_subchannel_pool", 1)]), 0
        due = time.monotonic() + random.random() * PERIOD
        while time.time() < until:
            count += 1
            time.sleep(max(0.0, due - time.monotonic()))
            due = max(due, time.monotonic() - PERIOD) + PERIOD
            try:
                link.append(journal, [f"{os.getpid()}-{n}-{count}"], payload=b"x" * 128, timeout=20.0)
                with lock:
                    times.append(time.time())
            except Refused as refused:
                with lock:
                    errors[str(refused)] = errors.get(str(refused), 0) + 1

    in_threads(partial(client, n) for n in range(THREADS))
    print(json.dumps({"times": times, "errors": errors}))


def metric(node, name):
    """The value of a line of the metrics page that begins so."""
    return {line.rsplit(" ", 1)[0]: float(line.rsplit(" ", 1)[1]) for line in metrics_page(node).splitlines() if line.startswith(name)}


class Slower(AssertionError):
    """Appends had less than 80 % of their rate meanwhile."""


def attempts(cluster, name, seconds, requests):
    """The rate also falls when the machine has something else to do, but not three times out of three."""
    for _ in range(2):
        with contextlib.suppress(Slower):
            return attack(cluster, name, seconds, requests)
        print("    once more, because appends were slower", flush=True)
    return attack(cluster, name, seconds, requests)


def attack(cluster, name, seconds, requests):
    """Runs one attack in the middle of a load, and says what it came to. The rate drifts on a busy machine, so the attack is compared with
    the time before and after it."""
    leader = cluster.leader()
    terms = {node.name: node.group().term for node in cluster}
    me = [sys.executable, ACCEPTANCE, __file__]
    calm, grace = max(3.0, seconds / 4), 3.0
    began = time.time() + grace
    attacked = began + calm
    ends = attacked + seconds
    until = ends + 1 + calm
    loads = [
        subprocess.Popen([*me, "--load", f"{leader.client_port},attacked,{until}"], stdout=subprocess.PIPE)
        for _ in range(PROCESSES)
    ]
    attacker = None
    try:
        time.sleep(max(0.0, began - time.time()))
        calm_cpu = leader.cpu_seconds()
        time.sleep(max(0.0, attacked - time.time()))
        calm_cpu = leader.cpu_seconds() - calm_cpu
        rss = {node.name: node.rss_bytes() for node in cluster}
        most, descriptors = dict(rss), 0
        ports = f"{leader.client_port},{leader.peer},{leader.metrics}"
        cpu = leader.cpu_seconds()
        # It shares the machine's cores and steps back.
        attacker = subprocess.Popen(["nice", "-n", "19", *me, "--attack", name, "--ports", ports, "--seconds", str(seconds)], stdin=subprocess.PIPE)
        attacker.stdin.write(json.dumps(requests).encode())
        attacker.stdin.close()
        while time.time() < ends:
            for node in cluster:
                most[node.name] = max(most[node.name], node.rss_bytes())
            descriptors = max(descriptors, leader.descriptors())
            time.sleep(0.1)
        cpu = leader.cpu_seconds() - cpu
        attacker.wait(timeout=60)
        outputs = [json.loads(process.communicate(timeout=60)[0]) for process in loads]
    finally:
        for process in [*loads, *([attacker] if attacker else [])]:
            process.kill()
            process.wait()
    errors = {}
    for output in outputs:
        for what, count in output["errors"].items():
            errors[what] = errors.get(what, 0) + count
    times = [t for output in outputs for t in output["times"]]
    rate = lambda since, to: sum(since <= t < to for t in times) / (to - since)
    # The first second of the attack and the one after it belong to nobody.
    before, during, after = rate(began, attacked), rate(attacked + 1, ends), rate(ends + 1, until)
    usual = (before + after) / 2
    grown = {node: (most[node] - rss[node]) / MIB for node in rss}
    said = (
        f"{name}: {before:.0f}, {during:.0f}, {after:.0f} appends/s ({100 * during / usual:.0f} %), the leader's CPU for each "
        f"{100 * (cpu / seconds / during) / (calm_cpu / calm / before):.0f} % of before, most grown "
        f"{max(grown.values()):.0f} MiB, {descriptors} descriptors, errors {errors or 'none'}"
    )
    print(said, flush=True)
    refused = {k: v for k, v in metric(leader, "tercet_door").items() if ("refused" in k or "errors" in k) and v}
    print("   ", {k.split("{")[1]: int(v) for k, v in refused.items()}, flush=True)
    assert not errors, said
    assert {node.name: node.group().term for node in cluster} == terms, f"{name}: an election"
    assert max(grown.values()) <= 300, said
    assert descriptors < 3_000, said
    if during < 0.8 * usual:
        raise Slower(said)
    return said


@pytest.mark.long
@pytest.mark.quiet
def trial(dir, only=(), seconds=8.0):
    with Cluster(dir, rtt_ms={"a-b": 10.0, "a-c": 200.0, "b-c": 200.0}) as cluster:
        leader = cluster.leader()
        client = leader.client
        client.create_journal("attacked")
        client.create_journal("large")
        for n in range(8):
            client.append("large", [f"{n}-{m}" for m in range(60)], payload=b"x" * 60_000, timeout=60)
        requests = {
            "Read": client.type("ReadRequest")(journal="large"),
            "Tail": client.type("TailRequest")(journal="large", from_seq=1),
            "Append": client.entries("attacked", ["one-key"]),
            "GetJournal": client.type("GetJournalRequest")(name="attacked", consistency=1),
        }
        requests = {name: request.SerializeToString().hex() for name, request in requests.items()}
        cluster.whole()
        said = [attempts(cluster, name, seconds, requests) for name in only or ATTACKS]
        # What was held is given back.
        held = 'tercet_door{port="client",what="held_bytes",node="%s"}' % leader.name
        wait_for("nothing is held any more", lambda: metric(leader, held).get(held) == 0)
        for node in cluster:
            assert node.is_running() and node.status().warnings == [], node.name
        return "; ".join(one.split("),")[0] + ")" for one in said)


def setup_module():
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--only", action="append", choices=MEASURES + ATTACKS)
    parser.add_argument("--seconds", type=float, default=8.0)
    parser.add_argument("--attack", choices=MEASURES + ATTACKS)
    parser.add_argument("--ports")
    parser.add_argument("--load")
    options = parser.parse_args()
    setup_module()
    if options.load:
        port, journal, until = options.load.split(",")
        load(int(port), journal, float(until))
    elif options.attack:
        ports = [int(port) for port in options.ports.split(",")]
        arguments = (ports, time.monotonic() + options.seconds, json.loads(sys.stdin.read()))
        attacking = threading.Thread(target=globals()[options.attack], args=arguments, daemon=True)
        attacking.start()
        # It ends in time, however long a connection or a write of it hangs.
        attacking.join(options.seconds)
        os._exit(0)
    else:
        run(lambda dir: trial(dir, options.only or (), options.seconds))
