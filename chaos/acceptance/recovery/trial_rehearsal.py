"""The commands of docs/rehearsal.md work as they stand there, on other ports. Each exits with 0, or with the code in its comment."""

import os
import re
import subprocess
from collections import defaultdict

import pytest
from kit import ROOT, TERCET, free_port


@pytest.mark.long
def trial(dir):
    ports = defaultdict(free_port)

    def moved(text):
        return re.sub(r"127\.0\.0\.1:(\d+)", lambda found: f"127.0.0.1:{ports[found[1]]}", text)

    (dir / "topology.toml").write_text(moved((ROOT / "topology.toml").read_text()))
    (dir / "bin").mkdir()
    (dir / "bin/tercet").symlink_to(TERCET)
    script = "".join(re.findall(r"^```sh\n(.*?)^```", moved((ROOT / "docs/rehearsal.md").read_text()), re.MULTILINE | re.DOTALL))
    script = re.sub(r"^(.*)# exit code (\d)$", r"code=0; \1 || code=$?; test $code = \2", script, flags=re.MULTILINE)
    assert "salvage" in script
    subprocess.run(["bash", "-evc", script], cwd=dir, env={**os.environ, "PATH": f"{dir}/bin:{os.environ['PATH']}"}, timeout=600, check=True)
