"""Verdicts take earlier operations into account and count only nodes in contact. What a killed command has changed ends by itself."""

import signal
import subprocess
from pathlib import Path

import pytest
from kit import EXIT_INPUT, EXIT_REFUSED, TERCET, Cluster, wait_for

DRILL = 'name = "trial"\nmode = "live"\ntargets = { rto = "15s" }\nsteps = [%s]\n'


def command(cluster: Cluster, line: str) -> list[str]:
    return [str(TERCET), *line.split(), "--endpoint", cluster["c1"].endpoint]


def tercet(cluster: Cluster, line: str) -> tuple[int, str]:
    """The exit code and the last line."""
    done = subprocess.run(command(cluster, line), capture_output=True, text=True, timeout=60, check=False)
    last = (done.stderr if done.returncode else done.stdout).splitlines()[-1]
    print(f"tercet {line}: {done.returncode} {last}")
    return done.returncode, last


def done(cluster: Cluster, line: str) -> str:
    """The last line of a command, which is repeated while a busy cluster refuses it."""
    return str(wait_for(line, lambda: (said := tercet(cluster, line))[0] == 0 and said[1], pause=0.5))


def refused(cluster: Cluster, line: str, why: str, code: int = EXIT_REFUSED) -> None:
    said = tercet(cluster, line)
    assert said[0] == code and why in said[1], said


def one_evacuation_at_a_time(cluster: Cluster, drill: Path) -> None:
    assert done(cluster, "evacuate a") == done(cluster, "evacuate a") == "zone a may be stopped"
    for line in ("evacuate b", "evacuate c --dry-run"):
        refused(cluster, line, "zone a is evacuated")
    drill.write_text(DRILL % '{ do = "fault", kind = "cut", zone = "b", for = "1s" }')
    refused(cluster, f"drill check {drill}", "must not run")
    assert "zone a is evacuated" in done(cluster, "transfer --to a1")
    assert "the evacuation of zone a has ended" in done(cluster, "switchover --to a")
    done(cluster, f"drill check {drill}")
    assert done(cluster, "evacuate c") == "zone c may be stopped; while it is down, class geo is refused"
    done(cluster, "switchover --to a")


def a_node_that_has_just_died_does_not_count(cluster: Cluster) -> None:
    cluster["b1"].pause()
    refused(cluster, "evacuate a --dry-run", "could not go on")
    cluster["b1"].resume()
    done(cluster, "evacuate a --dry-run")
    cluster["b1"].kill()
    refused(cluster, "evacuate a --dry-run", "could not go on")
    cluster["b1"].start()
    cluster.whole()


def only_what_was_asked_is_done(cluster: Cluster) -> None:
    refused(cluster, "level raise --to 1", "never lowered")
    refused(cluster, "member remove b2 --with b1", "--with", EXIT_INPUT)
    assert done(cluster, "failback").startswith("there was no takeover")


def signals_stop_nothing(cluster: Cluster) -> None:
    node = cluster["b2"]
    for number in (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2, signal.SIGALRM, signal.SIGQUIT):
        assert node.status()
        node.process.send_signal(number)
    assert node.wait_exit() == 0 and "SIGQUIT, stopping" in node.said()
    node.start()
    cluster.whole()


def a_killed_drill_leaves_no_preference(cluster: Cluster, drill: Path) -> None:
    drill.write_text(DRILL % '{ do = "switchover", to = "b" }, { do = "wait", for = "60s" }')
    done(cluster, f"drill check {drill}")
    running = cluster.spawn(command(cluster, f"drill run {drill} --out {drill.parent / 'report'}"), stdout=subprocess.DEVNULL)
    wait_for("zone b leads", lambda: cluster.leader().zone == "b")
    running.kill()
    wait_for("leadership returns by itself", lambda: cluster.leader().zone == "a", patience=120, pause=1)
    assert not cluster.leader().status().HasField("leader_preference")


@pytest.mark.long
def trial(dir: Path) -> None:
    with Cluster(dir, tail="[drills]\nallow = true") as cluster:
        a_killed_drill_leaves_no_preference(cluster, dir / "drill.toml")
        one_evacuation_at_a_time(cluster, dir / "drill.toml")
        a_node_that_has_just_died_does_not_count(cluster)
        only_what_was_asked_is_done(cluster)
        signals_stop_nothing(cluster)
        said = done(cluster, "member remove c1 --force")
        assert "class geo is refused" in said and "the loss of zone a or of zone b would stop" in said, said
