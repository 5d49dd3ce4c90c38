"""What a supervisor and a log collector see of a node: --ready-listen, --hold-after-fatal and JSON logs. Also manual pages and completions."""

import contextlib
import http.client
import json
import os
import shutil
import signal
import socket
import subprocess
from pathlib import Path

import pytest
from kit import TERCET, Cluster, free_port, json_lines, run_tercet, skip_part, wait_for
from kit.web import fetch

JSON = {"TERCET_LOG_FORMAT": "json"}


def get(port, path="/ready"):
    """The status, or None if nobody listens."""
    with contextlib.suppress(ConnectionError):
        return fetch(f"127.0.0.1:{port}", path, timeout=20)[0].status
    return None


def objects(text):
    lines = json_lines(text)
    assert lines and all(list(line) == ["timestamp", "level", "target", "message", "fields"] for line in lines), text
    return lines


def tercet(*arguments, env=None):
    return run_tercet(*arguments, code=None, timeout=60, env={**os.environ, **(env or {})})


def bad_input(node):
    serve = ["serve", "--topology", node.topology, "--node", node.name, "--data-dir", node.dir, "--hold-after-fatal"]
    with socket.create_server(("127.0.0.1", 0)) as taken:
        for more, code, word in [
            (["--ready-listen", "7400"], 2, "HOST:PORT"),
            (["--ready-listen", "127.0.0.1:70000"], 2, "HOST:PORT"),
            (["--no-such-flag", "--json"], 2, "--no-such-flag"),
            (["--ready-listen", f"127.0.0.1:{taken.getsockname()[1]}"], 1, "--ready-listen"),
        ]:
            done = tercet(*serve, *more, env=JSON)
            last = objects(done.stderr)[-1]
            assert (done.returncode, last["level"], last["fields"]) == (code, "ERROR", {"exit_code": code}) and word in last["message"], done
    done = tercet(*serve, env={"TERCET_LOG_FORMAT": "xml"})
    assert done.returncode == 2 and "TERCET_LOG_FORMAT" in done.stderr, done
    assert not node.dir.exists(), "nothing was written"


def holds(pid, node, code, ports):
    """Checks that the process idles without ports and files, and ends it."""
    wait_for(f"it holds: {node.said()[-500:]}", lambda: "holding instead" in node.said())
    (fatal,) = [line for line in objects(node.said()) if "exit_code" in line["fields"]]
    assert (fatal["level"], fatal["fields"]["exit_code"]) == ("ERROR", code), fatal
    pid = pid()
    held = [os.readlink(fd) for fd in Path(f"/proc/{pid}/fd").iterdir() if int(fd.name) > 2]
    assert not [one for one in held if one.startswith("/") or "io_uring" in one], held
    assert str(node.cluster.dir) not in Path(f"/proc/{pid}/maps").read_text()
    for port in ports:
        socket.create_server(("127.0.0.1", port)).close()
    os.kill(pid, signal.SIGHUP)
    os.kill(pid, signal.SIGTERM)
    assert node.wait_exit() == code and "SIGTERM" in objects(node.said())[-1]["message"], node.said()


def manuals(dir):
    for _ in range(2):
        pages = json.loads(tercet("man", dir / "man/man1", "--json").stdout)["pages"]
    assert sorted(pages) == sorted(os.listdir(dir / "man/man1")) and {"tercet.1", "tercet-journal-create.1"} <= set(pages), pages
    assert r"\-\-hold\-after\-fatal" in (dir / "man/man1/tercet-serve.1").read_text()
    assert tercet("man", dir / "man/man1/tercet.1").returncode == 1
    assert tercet("completions", "cmd").returncode == 2
    for shell in ("bash", "zsh", "fish"):
        (dir / shell).write_text(tercet("completions", shell).stdout)
        assert "ready-listen" in (dir / shell).read_text(), shell
    complete = '. "$0"; COMP_WORDS=(tercet journal create --cur); COMP_CWORD=3; _tercet tercet --cur create; echo "${COMPREPLY[@]}"'
    offered = subprocess.run(["bash", "-c", complete, dir / "bash"], check=False, capture_output=True, text=True)
    assert offered.stdout.split() == ["--currency"], offered
    return len(pages)


@pytest.mark.long
def trial(dir):
    with Cluster(dir, tls=True, start=False) as cluster:
        ready = {node.name: free_port() for node in cluster}
        flags = lambda node: ["--ready-listen", f"127.0.0.1:{ready[node.name]}", "--hold-after-fatal"]
        becomes = lambda node, status: wait_for(f"{node.name} answers {status}", lambda: get(ready[node.name]) == status)
        a1, b2, c1 = cluster["a1"], cluster["b2"], cluster["c1"]
        bad_input(a1)

        a1.start(*flags(a1), env=JSON)
        wait_for("a1 serves", lambda: "serving clients" in a1.said())
        assert (get(ready["a1"]), get(ready["a1"], "/metrics")) == (503, 404), "it is alone"
        # A scraper that does not speak TLS is refused, and nothing panics.
        with contextlib.suppress(http.client.HTTPException):
            assert get(a1.metrics, "/metrics") is None
        wait_for("the scraper is refused", lambda: '"port":"Metrics"' in a1.said())
        for node in list(cluster)[1:]:
            node.start(*flags(node), env=JSON)
        cluster.whole().registered()
        for node in cluster:
            becomes(node, 200)

        # 70, from a node that has run: its directory was emptied.
        b2.kill()
        shutil.rmtree(b2.dir)
        b2.start(*flags(b2), env=JSON)
        holds(lambda: b2.pid, b2, 70, [ready["b2"], b2.peer, b2.client_port, b2.metrics])

        # 78, as process 1 where that can be had: the directory is another node's.
        assert c1.stop() == 0
        b2.log.unlink()
        alone = ["unshare", "-Urpf", "--kill-child"]
        if subprocess.run([*alone, "true"], check=False, capture_output=True).returncode == 0:
            wrapper = dir / "as-process-1"
            wrapper.write_text(f'#!/bin/sh\nexec {" ".join(alone)} "{TERCET}" "$@"\n')
            wrapper.chmod(0o755)
            b2.start(*flags(b2), env=JSON, data_dir=c1.dir, program=wrapper)
            holds(lambda: int(Path(f"/proc/{b2.pid}/task/{b2.pid}/children").read_text()), b2, 78, [ready["b2"], b2.peer])
        else:
            skip_part("process 1: no namespace for processes here")
        assert b2.start(env=JSON, data_dir=c1.dir).wait_exit() == 78, "without the flag"

        cluster["b1"].kill()
        becomes(a1, 503)
        c1.start(*flags(c1), env=JSON)
        becomes(a1, 200)
        assert a1.stop() == 0
        said = {node.name: objects(node.said()) for node in cluster}
        assert not [line for lines in said.values() for line in lines if "panic" in line["fields"]]
        assert any(line["fields"].get("kind") == "leader_changed" and "leader is" in line["message"] for line in said["a1"]), said["a1"]
    return f"{sum(map(len, said.values()))} lines of JSON, {manuals(dir)} manual pages"
