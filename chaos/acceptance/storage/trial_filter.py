"""A filter of system calls lets io_uring be set up and not be entered: a container's profile can be like that.

The node started, and ended with "a write or fsync failed" at the first write that went through the ring. It must not start, and must
say what is forbidden and which setting does without.
"""

import ctypes
import os
import struct
import subprocess

import pytest
from kit import TERCET, Cluster, skip

IO_URING_SETUP, IO_URING_ENTER = 425, 426
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, SECCOMP_MODE_FILTER = 22, 38, 2
LOAD_NUMBER, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
ALLOW, REFUSE_WITH_EPERM = 0x7FFF0000, 0x00050001


class Program(ctypes.Structure):
    _fields_ = [("length", ctypes.c_ushort), ("filter", ctypes.c_char_p)]


def forbid(call):
    """Makes a system call answer EPERM in this process and its children."""
    steps = [(LOAD_NUMBER, 0, 0, 0), (JUMP_IF_EQUAL, 0, 1, call), (RETURN, 0, 0, REFUSE_WITH_EPERM), (RETURN, 0, 0, ALLOW)]
    code = b"".join(struct.pack("HBBI", *step) for step in steps)
    program = Program(len(steps), code)
    libc = ctypes.CDLL(None, use_errno=True)
    assert libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0
    assert libc.prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, ctypes.byref(program), 0, 0) == 0, ctypes.get_errno()


@pytest.mark.long
def trial(dir):
    if os.environ.get("TERCET_DISK") == "portable":
        skip("the portable disk enters no ring")
    with Cluster(dir, start=False) as cluster:
        node = cluster["a1"]
        command = [TERCET, "serve", "--topology", node.topology, "--node", "a1", "--data-dir", node.dir]
        for call, words in [(IO_URING_ENTER, "io_uring_enter"), (IO_URING_SETUP, "io_uring is not available")]:
            serve = cluster.spawn(command, stderr=subprocess.PIPE, preexec_fn=lambda call=call: forbid(call))
            _, said = serve.communicate(timeout=60)
            said = said.decode()
            assert serve.returncode == 1, (serve.returncode, said)
            assert words in said and 'disk = "portable"' in said, said
            assert "Operation not permitted" in said, said
