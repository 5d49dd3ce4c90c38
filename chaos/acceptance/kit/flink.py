"""A session cluster of real Flink: one JobManager and one TaskManager, from the jars in FLINK_HOME.

Invariants: every port is bound to 127.0.0.1, which `check_ports` sees for itself; processes end by their own pids.
"""

import contextlib
import http.client
import json
import os
import re
import subprocess
from pathlib import Path

from kit import finished, free_port, wait_for

# Seconds for whatever needs a JVM to start on a busy machine.
START = 240
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx384m", "-Djava.net.preferIPv4Stack=true"]
JAVA += [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in ("java.lang", "java.util", "java.nio", "sun.nio.ch")]
SETTINGS = {
    **dict.fromkeys(["jobmanager.rpc.address", "jobmanager.bind-host", "rest.address", "rest.bind-address"], "127.0.0.1"),
    **dict.fromkeys(["taskmanager.host", "taskmanager.bind-host"], "127.0.0.1"),
    "taskmanager.numberOfTaskSlots": 4,
    # Flink's own scripts would derive these.
    "taskmanager.cpu.cores": 1,
    **{f"taskmanager.memory.{part}": "128m" for part in ("task.heap.size", "framework.heap.size", "framework.off-heap.size", "jvm-metaspace.size")},
    **{f"taskmanager.memory.{part}": "32m" for part in ("task.off-heap.size", "managed.size", "network.min", "network.max")},
    **{f"taskmanager.memory.jvm-overhead.{end}": "192m" for end in ("min", "max")},
    # A killed TaskManager is noticed by its refused connections.
    "heartbeat.interval": "1s",
    "heartbeat.timeout": "120s",
    "pekko.ask.timeout": "60s",
    "metrics.fetcher.update-interval": "500ms",
    "restart-strategy.type": "fixed-delay",
    "restart-strategy.fixed-delay.attempts": 1000,
    "restart-strategy.fixed-delay.delay": "2s",
    "execution.checkpointing.interval": "2s",
    "execution.checkpointing.externalized-checkpoint-retention": "RETAIN_ON_CANCELLATION",
    # So a record that is no POJO is an error.
    "pipeline.generic-types": "false",
}
LOGGING = """rootLogger.level = INFO
rootLogger.appenderRef.out.ref = out
appender.out.name = out
appender.out.type = CONSOLE
appender.out.layout.type = PatternLayout
appender.out.layout.pattern = %d %p %c{1} %m%n
"""


class Flink:
    def __init__(self, dir):
        self.dir, self.port, self.processes = dir, free_port(), {}
        (dir / "tmp").mkdir(parents=True)
        settings = {**SETTINGS, "rest.port": self.port, "jobmanager.rpc.port": free_port()}
        settings["execution.checkpointing.dir"] = (dir / "checkpoints").as_uri()
        (dir / "config.yaml").write_text("".join(f"{name}: {value}\n" for name, value in settings.items()))
        (dir / "log4j2.properties").write_text(LOGGING)
        self.java = [*JAVA, f"-Djava.io.tmpdir={dir}/tmp", f"-Dlog4j.configurationFile={dir}/log4j2.properties"]
        self.java += ["-cp", f"{os.environ['FLINK_HOME']}/lib/*"]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill(*self.processes)

    def start(self, *names):
        mains = {"jobmanager": "entrypoint.StandaloneSessionClusterEntrypoint", "taskmanager": "taskexecutor.TaskManagerRunner"}
        for name in names:
            with open(self.dir / f"{name}.log", "a") as log:
                command = [*self.java, f"org.apache.flink.runtime.{mains[name]}", "--configDir", self.dir]
                self.processes[name] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.wait_for("the JobManager answers", lambda: self.get("/overview"))

    def kill(self, *names):
        for name in names:
            self.processes[name].kill()
            self.processes[name].wait()

    def wait_for(self, what, condition):
        def checked():
            for name, process in self.processes.items():
                assert process.poll() is None, f"the {name} has ended"
            return condition()

        return wait_for(what, checked, START, pause=0.5)

    def get(self, path):
        """None: the JobManager has no answer yet."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=START)) as connection:
            try:
                connection.request("GET", path)
                answer = connection.getresponse()
            except ConnectionError:
                return None
            return json.load(answer) if answer.status == 200 else None

    def command(self, *arguments):
        """What `flink ARGUMENT...` says."""
        command = [*self.java, "org.apache.flink.client.cli.CliFrontend", *map(str, arguments)]
        return finished(command, env={**os.environ, "FLINK_CONF_DIR": str(self.dir)}, timeout=START).stdout

    def run(self, *arguments):
        """The id of the job."""
        return re.search("submitted with JobID ([0-9a-f]{32})", self.command("run", "-d", *arguments))[1]

    def state(self, job):
        return self.get(f"/jobs/{job}")["state"]

    def failures(self, job):
        """The newest first."""
        return [one["stacktrace"] for one in self.get(f"/jobs/{job}/exceptions")["exceptionHistory"]["entries"]]

    def last_checkpoint(self, job):
        return max((self.dir / "checkpoints" / job).glob("chk-*/_metadata"), key=lambda path: int(path.parent.name[4:])).parent

    def threads(self):
        """The names of the TaskManager's threads, as far as the kernel keeps them."""
        names = []
        for task in Path(f"/proc/{self.processes['taskmanager'].pid}/task").iterdir():
            with contextlib.suppress(OSError):
                names.append((task / "comm").read_text().strip())
        return names

    def has_classes_of_jobs(self):
        """Whether the TaskManager has any after a full collection."""
        pid = str(self.processes["taskmanager"].pid)
        for command in ("GC.run", "VM.classloader_stats"):
            said = subprocess.run(["jcmd", "-J-XX:TieredStopAtLevel=1", pid, command], capture_output=True, text=True, timeout=START, check=True).stdout
        return "ChildFirstClassLoader" in said

    def check_ports(self):
        sockets = set()
        for process in self.processes.values():
            for descriptor in Path(f"/proc/{process.pid}/fd").iterdir():
                with contextlib.suppress(OSError):
                    sockets.add(os.readlink(descriptor))
        rows = [line.split() for table in Path("/proc/net").glob("tcp*") for line in table.read_text().splitlines()[1:]]
        listening = [row[1] for row in rows if row[3] == "0A" and f"socket:[{row[9]}]" in sockets]
        assert listening and all(address.split(":")[0].endswith("0100007F") for address in listening), f"not all on loopback: {listening}"
