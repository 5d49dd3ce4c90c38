"""`tercet dev --tls` serves again after the manual's access table was applied, although that grants nothing to its own client."""

import re
import signal
import subprocess
from pathlib import Path

import pytest
from kit import EXIT_IN_PART, EXIT_REFUSED, EXIT_UNKNOWN, ROOT, SIX_NODES, TERCET, Cluster, run_tercet, wait_for


@pytest.mark.long
@pytest.mark.patient
def trial(dir: Path) -> None:
    table = re.findall(r"(?s)```toml\n(# access.toml.*?)```", (ROOT / "docs/operate/security.md").read_text())[0]
    (dir / "access.toml").write_text(table)
    with Cluster(dir, nodes=SIX_NODES, tls=False, start=False) as cluster:
        dev = ["dev", "--tls", "--topology", cluster["a1"].topology, "--data-dir", dir / "dev"]

        def serve(log: Path) -> subprocess.Popen[bytes]:
            process = cluster.spawn([TERCET, *dev], log=log)
            wait_for("dev serves", lambda: "serving until Ctrl-C" in log.read_text() or process.poll() is not None, 300)
            assert process.poll() is None, log.read_text()
            return process

        def end(process: subprocess.Popen[bytes]) -> None:
            process.send_signal(signal.SIGINT)
            assert process.wait(60) == 0

        first = serve(dir / "first.log")
        # The table locks its sender out, who may then not learn the outcome, or whether every site has it. The second start shows it.
        apply = ["access", "apply", dir / "access.toml", "--endpoint", cluster.endpoints, "--certs", dir / "dev/pki/dev"]
        run_tercet(*apply, code=(0, EXIT_UNKNOWN, EXIT_IN_PART))
        end(first)

        second = serve(dir / "second.log")
        advice = re.findall(r"tercet (certs client .*)", (dir / "second.log").read_text())[0]
        run_tercet(*advice.replace("human/NAME", "human/clearing.li").split(), cwd=dir)
        assert "CZK" in run_tercet("balance", "AB", "--journal", "interbank", "--endpoint", cluster.endpoints, "--certs", dir / "me").stdout
        end(second)
        assert "not shown or verified" in run_tercet(*dev, "--once", code=EXIT_REFUSED).stderr
