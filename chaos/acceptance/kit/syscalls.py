"""What a power cut would lose of a program's files, judged from its system calls as `strace -f -y` shows them.

Invariant: it knows nothing of Tercet. A file is durable if it was synced after its last write, and its directory after that and after the file got
its name. A directory that was made needs a sync of the one above it.
"""

import os
import re
from dataclasses import dataclass

WRITES = ("write", "writev", "pwrite64", "pwritev", "pwritev2", "ftruncate", "fallocate", "sendfile", "copy_file_range")
NAMES = ("open", "openat", "mkdir", "mkdirat", "rename", "renameat", "renameat2", "link", "linkat", "unlink", "unlinkat", "rmdir")
# `?`: not every processor has all of them. `-xx`: no character of a path can be taken for syntax.
STRACE = ["strace", "-f", "-y", "-xx", "-qq", "-s0", "--seccomp-bpf", "-e", "trace=" + ",".join(f"?{call}" for call in (*WRITES, *NAMES, "fsync", "fdatasync"))]
CALL = re.compile(r"(\w+)\((.*)\) += (\d.*)")
PATH = re.compile(r'([<"])((?:\\x[0-9a-f]{2})+)[>"]')


@dataclass
class Pending:
    """What is not durable of a file or directory."""

    content: bool = False
    name: bool = True
    # A crash could have left the name with a part of the content.
    named_early: bool = False


def calls(trace, cwd):
    """The calls that succeeded, in the order of their ends: name, arguments, and the absolute paths among these."""
    begun = {}
    for line in trace.splitlines():
        thread, text = line.split(None, 1)
        if text.endswith("<unfinished ...>"):
            begun[thread] = text.removesuffix("<unfinished ...>")
            continue
        if text.startswith("<..."):
            text = begun.pop(thread, "") + text.partition("resumed>")[2]
        if not (call := CALL.match(text)):
            continue
        name, arguments, result = call.groups()
        paths, base = [], cwd
        for mark, digits in PATH.findall(result if name.startswith("open") else arguments):
            path = os.fsdecode(bytes.fromhex(digits.replace("\\x", "")))
            if mark == "<" and name in NAMES and not name.startswith("open"):
                base = path
            else:
                paths.append(os.path.normpath(os.path.join(base, path)))
        yield name, arguments, paths


def is_within(path, top):
    return path == top or path.startswith(top + "/")


def follow(trace, cwd, existed):
    """The state of each path that was written or named, by the name that it has at the end. `existed`: the paths before the run."""
    known = {path: None for path in existed}

    def take(top):
        return {path.removeprefix(top): known.pop(path) for path in list(known) if is_within(path, top)}

    def put(top, tree):
        is_early = any(state and (state.content or (rest and state.name)) for rest, state in tree.items())
        known.update({top + rest: state and Pending(state.content, state.name) for rest, state in tree.items()})
        known[top] = Pending(content=bool(tree.get("") and tree[""].content), named_early=is_early)

    for name, arguments, paths in calls(trace, cwd):
        if not paths:
            continue
        path = paths[-1] if name == "copy_file_range" else paths[0]
        if name in WRITES or (name.startswith("open") and ("O_TRUNC" in arguments or ("O_CREAT" in arguments and path not in known))):
            known[path] = Pending(content=True, named_early=bool(known.get(path) and known[path].named_early))
        elif name.startswith("mkdir"):
            known[path] = Pending()
        elif name.startswith("rename"):
            moved, replaced = take(path), take(paths[1])
            put(paths[1], moved)
            if "RENAME_EXCHANGE" in arguments:
                put(path, replaced)
        elif name.startswith("link"):
            put(paths[1], {"": known.get(path)})
        elif name.startswith("unlink") or name == "rmdir":
            take(path)
        elif name.endswith("sync"):
            for other, state in known.items():
                if state and other == path:
                    state.content = False
                elif state and os.path.dirname(other) == path and not state.content:
                    state.name = False
    return {path: state for path, state in known.items() if state}


def fault_of(state):
    """Why a path with this state is not durable, or None."""
    if state.content:
        return "is not synced"
    if state.named_early:
        return "got its name before it was synced"
    return "has no sync of its directory" if state.name else None
