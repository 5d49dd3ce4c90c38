"""A node listens on another address than the one that others dial, and never hands out an unspecified one.

b1 listens on 127.0.0.2 behind a forwarder at its address in the topology. a1 has 0.0.0.0 in its own entry, and listens on loopback only.
"""

import json
import subprocess
from pathlib import Path

import pytest
from kit import EXIT_INPUT, TERCET, Cluster, Line, wait_for

INSIDE = "127.0.0.2"


@pytest.mark.long
def trial(dir: Path) -> None:
    with Cluster(dir, start=False, tls=False) as cluster:
        a1, b1 = cluster["a1"], cluster["b1"]
        for wrong in ("0.0.0.0", "127.0.0.2:7101", "localhost"):
            assert b1.start("--bind", wrong).wait_exit() == EXIT_INPUT and not b1.dir.exists(), b1.said()
        assert "--bind: 0.0.0.0 is not a loopback address" in b1.said()

        text = a1.topology.read_text()
        for port in (a1.peer, a1.client_port):
            text = text.replace(f"127.0.0.1:{port}", f"0.0.0.0:{port}")
        a1.topology.write_text(text)
        check = [str(TERCET), "topology", "check", str(a1.topology)]
        assert "warning: nodes[0].client" in subprocess.run(check, capture_output=True, text=True, check=True).stderr
        assert len(json.loads(subprocess.run([*check, "--json"], capture_output=True, check=True).stdout)["warnings"]) == 2

        for port in (b1.peer, b1.client_port):
            Line(port, host=INSIDE, port=port)
        for node in cluster:
            node.start(*{"a1": ["--bind", "127.0.0.1"], "b1": ["--bind", INSIDE]}.get(node.name, []))
        cluster.whole()
        b1.client.create_journal("j")
        b1.client.append("j", ["k"])
        for node in (a1, b1):
            known = {(one.peer, one.client) for one in node.levels().nodes}
            assert known == {(f"127.0.0.1:{one.peer}", one.endpoint) for one in cluster}, known
        cluster.transfer("a1")
        _, call = a1.client.stub("Ledger", "Append").with_call(a1.client.entries("j", ["led"]), timeout=20)
        assert "0.0.0.0" not in str(call.initial_metadata()), call.initial_metadata()
        for line in ("member list", "verify --journal j", "switchover --to b"):
            wait_for(line, lambda line=line: a1.command(*line.split())[0], pause=0.5)
