"""Builds the wheel. The messages are generated from the repository's .proto files, so they cannot be out of date.

protoc writes only descriptors and type stubs. Its own modules would refuse every protobuf that is older than it, and the wheel must work
with all that pyproject.toml allows, whichever protoc has built it.
"""

import importlib.util
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py

CLIENTS = Path(__file__).resolve().parent.parent
ROOTS = [CLIENTS.parent / "proto", CLIENTS / "proto"]
FILES = {"tercet/v1/types.proto": ROOTS[0], "tercet/v1/ledger.proto": ROOTS[0], "tercet/internal/status.proto": ROOTS[1]}
V1 = '''"""The messages of the service tercet.v1.Ledger."""

from tercet.v1.ledger_pb2 import *
from tercet.v1.types_pb2 import *
'''
MODULE = '''"""Generated from {file}."""

from google.protobuf import descriptor_pb2 as _descriptor_pb2
from google.protobuf import descriptor_pool as _descriptor_pool
from google.protobuf.internal import builder as _builder
{imports}
_file = _descriptor_pb2.FileDescriptorSet.FromString({descriptors!r}).file[0]
DESCRIPTOR = _descriptor_pool.Default().AddSerializedFile(_file.SerializeToString())
_builder.BuildMessageAndEnumDescriptors(DESCRIPTOR, globals())
_builder.BuildTopDescriptorsAndMessages(DESCRIPTOR, __name__, globals())
'''


def generate(file: str, out: Path) -> None:
    # A build without isolation may have the machine's protoc instead.
    protoc = [sys.executable, "-m", "grpc_tools.protoc"] if importlib.util.find_spec("grpc_tools") else ["protoc"]
    with tempfile.TemporaryDirectory() as scratch:
        path = Path(scratch) / "descriptors"
        subprocess.run([*protoc, *(f"-I{root}" for root in ROOTS), f"--descriptor_set_out={path}", f"--pyi_out={out}", file], check=True)
        descriptors = path.read_bytes()
    imported = re.findall(r'^import "(.+)\.proto";', (FILES[file] / file).read_text(encoding="utf-8"), re.MULTILINE)
    imports = "".join(f"import {name.replace('/', '.')}_pb2 as _imported\n" for name in imported)
    (out / file.replace(".proto", "_pb2.py")).write_text(MODULE.format(file=file, imports=imports, descriptors=descriptors))


class BuildWithMessages(build_py):  # type: ignore[misc, unused-ignore]
    def run(self) -> None:
        super().run()
        out = Path(self.build_lib)
        for file in FILES:
            generate(file, out)
        (out / "tercet/v1/__init__.py").write_text(V1)
        (out / "tercet/internal/__init__.py").write_text("")


Path("target").mkdir(exist_ok=True)
setup(cmdclass={"build_py": BuildWithMessages}, options={"build": {"build_base": "target"}, "egg_info": {"egg_base": "target"}})
