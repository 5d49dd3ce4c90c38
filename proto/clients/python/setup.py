"""Builds the wheel. protoc generates the messages from the repository's .proto files, so they cannot be out of date."""

import shutil
import subprocess
from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py

CLIENTS = Path(__file__).resolve().parent.parent
ROOTS = [CLIENTS.parent / "proto", CLIENTS / "proto"]
FILES = ["tercet/v1/types.proto", "tercet/v1/ledger.proto", "tercet/internal/status.proto"]
V1 = '''"""The messages of the service tercet.v1.Ledger."""

from tercet.v1.ledger_pb2 import *
from tercet.v1.types_pb2 import *
'''


class BuildWithMessages(build_py):  # type: ignore[misc, unused-ignore]
    def run(self) -> None:
        protoc = shutil.which("protoc")
        if protoc is None:
            raise SystemExit("protoc is not on PATH: install version 3.21 or newer (Debian: protobuf-compiler)")
        super().run()
        out = Path(self.build_lib)
        subprocess.run([protoc, *(f"-I{root}" for root in ROOTS), f"--python_out={out}", f"--pyi_out={out}", *FILES], check=True)
        (out / "tercet/v1/__init__.py").write_text(V1)
        (out / "tercet/internal/__init__.py").write_text("")


Path("target").mkdir(exist_ok=True)
setup(cmdclass={"build_py": BuildWithMessages}, options={"build": {"build_base": "target"}, "egg_info": {"egg_base": "target"}})
