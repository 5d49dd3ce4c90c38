"""One node: its process, its log and its status."""

import os
import resource
import signal
import subprocess
from pathlib import Path

import grpc

from kit.client import Client, Refused, eventually
from kit.ports import free_port
from kit.surroundings import TERCET
from kit.waiting import PATIENCE, wait_for


class Node:
    """One `tercet serve`."""

    def __init__(self, cluster, name, number, zone):
        self.cluster, self.name, self.id, self.zone = cluster, name, number, zone
        self.peer, self.client_port, self.metrics = free_port(), free_port(), free_port()
        self.dir = cluster.dir / name
        self.topology = cluster.dir / f"{name}.toml"
        self.log = cluster.dir / f"{name}.log"
        self.process = None
        self._client = None

    @property
    def endpoint(self):
        return f"127.0.0.1:{self.client_port}"

    @property
    def client(self):
        if self._client is None:
            self._client = Client(self.client_port)
        return self._client

    def start(self, *arguments, nofile=None, env=None, stdout=None, stderr=None, data_dir=None, topology=None, program=TERCET):
        """Starts it; `nofile` limits its descriptors, soft and hard. Output goes to NAME.log unless told otherwise."""
        assert self.process is None or self.process.poll() is not None, f"{self.name} runs already"

        def limit():
            if nofile is not None:
                resource.setrlimit(resource.RLIMIT_NOFILE, (nofile, nofile))

        command = [str(program), "serve", "--topology", str(topology or self.topology), "--node", self.name]
        command += ["--data-dir", str(data_dir or self.dir), *arguments]
        if self.cluster.pki:
            command += ["--certs", str(self.cluster.pki.dir / self.name)]
        log = self.log.open("ab")
        self.process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=log if stdout is None else stdout,
            stderr=log if stderr is None else stderr,
            # Only where it must be: gRPC has threads, and a child of a fork may die of them.
            preexec_fn=None if nofile is None else limit,  # noqa: PLW1509
            env={**os.environ, **(env or {})},
        )
        log.close()
        return self

    @property
    def pid(self):
        return self.process.pid

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def wait_exit(self, patience=PATIENCE):
        """Its exit code."""
        wait_for(f"{self.name} has ended", lambda: not self.is_running(), patience, pause=0.01)
        return self.process.returncode

    def kill(self):
        self.process.kill()
        self.process.wait()

    def terminate(self):
        self.process.send_signal(signal.SIGTERM)

    def stop(self, patience=PATIENCE):
        """Asks it to end, and returns its exit code."""
        self.terminate()
        return self.wait_exit(patience)

    def restart(self, *arguments, **how):
        """Kills it if it runs, and starts it."""
        if self.is_running():
            self.kill()
        return self.start(*arguments, **how)

    def pause(self):
        """Returns when it has stopped. Its other threads go on until the one that takes the signal gets a core."""
        self.process.send_signal(signal.SIGSTOP)
        has_stopped = lambda: not self.is_running() or os.waitid(os.P_PID, self.pid, os.WSTOPPED | os.WEXITED | os.WNOHANG | os.WNOWAIT)
        wait_for(f"{self.name} has stopped", has_stopped, pause=0.001)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def said(self):
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def command(self, *arguments, certs="svc-trial"):
        """Runs a verb of `tercet` against this node, with TLS as `certs`: whether it succeeded, and what it said."""
        command = [str(TERCET), *arguments, "--endpoint", f"127.0.0.1:{self.client_port}"]
        if self.cluster.pki:
            command += ["--certs", str(self.cluster.pki.dir / certs)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        return done.returncode == 0, done.stdout + done.stderr

    def says(self, *arguments, **how):
        """The output of a `command` that must succeed."""
        done, said = self.command(*arguments, **how)
        assert done, f"{arguments} at {self.name}: {said}"
        return said

    def refuses(self, *arguments, **how):
        """The output of a `command` that must fail."""
        done, said = self.command(*arguments, **how)
        assert not done, f"{arguments} at {self.name}: {said}"
        return said

    def insist(self, *arguments):
        """Repeats a `command` while the cluster is not ready for it."""
        wait_for(f"tercet {' '.join(arguments)}", lambda: self.command(*arguments)[0], pause=0.3)

    def wait_status(self):
        return wait_for(f"{self.name} answers", self.status)

    def assert_starts(self):
        """Waits until it answers, and fails at once if it ends instead."""
        wait_for(f"{self.name} answers", lambda: self.status() is not None or not self.is_running())
        assert self.is_running(), f"{self.name}, exit code {self.process.returncode}: {self.said()[-2000:]}"

    def status(self):
        """NodeStatus, or None if it does not answer."""
        try:
            return self.client.status(timeout=2.0)
        except (Refused, grpc.RpcError):  # the latter from reflection, before the node listens
            return None

    def levels(self):
        """TopologyInfo: the cluster's `level`, and what each of `nodes` `speaks`, as far as this node knows."""
        return eventually(lambda: self.client.admin("GetTopology"))

    def group(self, number=0):
        status = self.status()
        return next((g for g in status.groups if g.group == number), None) if status else None

    def rss_bytes(self):
        pages = int(Path(f"/proc/{self.pid}/statm").read_text().split()[1])
        return pages * resource.getpagesize()

    def descriptors(self):
        return len(os.listdir(f"/proc/{self.pid}/fd"))

    def cpu_seconds(self):
        fields = Path(f"/proc/{self.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def terminate(*nodes):
    """Asks all these nodes at once to end, and returns their exit codes."""
    for node in nodes:
        node.terminate()
    return [node.wait_exit() for node in nodes]


def stop(*nodes):
    """Ends these nodes, and each must end cleanly."""
    assert terminate(*nodes) == [0] * len(nodes)
