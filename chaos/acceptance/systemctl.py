"""Stands in for `systemctl` on the machines of machines.py, where systemd does not run.

It runs a unit's ExecStart with its user, environment, limits, umask, state directory, read-only file system and filter of system calls. A call
outside the filter kills the process, whatever the unit says. It restarts nothing. Output goes to UNIT.log beside the machine's home.
"""

import ctypes
import os
import pwd
import re
import resource
import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path

CLONE_NEWNS = 0x20000
SECCOMP_KILL, SECCOMP_ALLOW = 0x80000000, 0x7FFF0000


def read_unit(unit):
    name, at, instance = unit.partition("@")
    text = Path(f"/usr/lib/systemd/system/{name}{at}.service").read_text().replace("%i", instance)
    return dict(re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE))


def environment(settings):
    env = {"PATH": os.environ["PATH"]}
    file = settings.get("EnvironmentFile", "-")
    if not file.startswith("-") or os.path.exists(file[1:]):
        env |= {name: value.strip('"') for name, value in re.findall(r"^(\w+)=(.*)$", Path(file.lstrip("-")).read_text(), re.MULTILINE)}
    return env


def command(line, env):
    """`$NAME` becomes any number of arguments, `${NAME}` is part of one."""
    words = []
    for word in shlex.split(line):
        if re.fullmatch(r"\$\w+", word):
            words += shlex.split(env.get(word[1:], ""))
        else:
            words.append(re.sub(r"\$\{(\w+)\}", lambda found: env.get(found[1], ""), word))
    return words


def system_calls(name):
    if not name.startswith("@"):
        return {name}
    listed = subprocess.check_output(["systemd-analyze", "syscall-filter", name], text=True)
    return {call for member in re.findall(r"^ +([@\w-]+)$", listed, re.MULTILINE) for call in system_calls(member)}


def confine(settings):
    """Does to this process what the unit says."""
    user = pwd.getpwnam(settings["User"])
    calls = {call for name in settings.get("SystemCallFilter", "").split() for call in system_calls(name)}
    seccomp = ctypes.CDLL("libseccomp.so.2")
    if settings.get("ProtectSystem") == "strict":
        state = Path("/var/lib", settings["StateDirectory"])
        state.mkdir(exist_ok=True)
        state.chmod(int(settings["StateDirectoryMode"], 8))
        os.chown(state, user.pw_uid, user.pw_gid)
        assert ctypes.CDLL(None).unshare(CLONE_NEWNS) == 0
        mounts = [["--make-rprivate", "/"], ["--bind", state, state], ["-t", "tmpfs", "tmpfs", "/tmp"]]
        mounts += [["-o", "remount,bind,ro", path] for path in ("/", "/usr", "/etc", "/var", "/var/lib/tercet")]
        for arguments in mounts:
            subprocess.run(["mount", *arguments], check=True)
    for name in ("NOFILE", "MEMLOCK", "CORE"):
        if value := settings.get(f"Limit{name}"):
            which, limit = getattr(resource, f"RLIMIT_{name}"), int(value.rstrip("M")) << (20 if value.endswith("M") else 0)
            try:
                resource.setrlimit(which, (limit, limit))
            except ValueError:
                print(f"systemctl: Limit{name} stays at this machine's lower limit", flush=True)
    os.umask(int(settings.get("UMask", "022"), 8))
    os.chdir("/")
    os.setgroups([])
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)
    if calls:
        seccomp.seccomp_init.restype = ctypes.c_void_p
        rules = ctypes.c_void_p(seccomp.seccomp_init(ctypes.c_uint32(SECCOMP_KILL)))
        for call in calls:
            # Negative for the calls of other architectures.
            if (number := seccomp.seccomp_syscall_resolve_name(call.encode())) >= 0:
                assert seccomp.seccomp_rule_add(rules, SECCOMP_ALLOW, number, 0) == 0
        assert seccomp.seccomp_load(rules) == 0


def running(unit):
    """The process id of a unit, or None."""
    try:
        pid = int(Path(f"/run/{unit}.pid").read_text())
        return None if "State:\tZ" in Path(f"/proc/{pid}/status").read_text() else pid
    except OSError:
        return None


def start(unit):
    if running(unit):
        return
    settings = read_unit(unit)
    env = environment(settings)
    words = command(settings["ExecStart"], env)
    log = os.open(Path.home().parent / f"{unit}.log", os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
    if pid := os.fork():
        Path(f"/run/{unit}.pid").write_text(str(pid))
        return
    os.setsid()
    os.dup2(log, 1)
    os.dup2(log, 2)
    confine(settings)
    os.execve(words[0], words, env)


def stop(unit):
    if pid := running(unit):
        os.kill(pid, signal.SIGTERM)
    while running(unit):
        time.sleep(0.05)


def main():
    match sys.argv[1:]:
        case ["enable", "--now", unit] | ["start", unit]:
            start(unit)
        case ["stop", unit]:
            stop(unit)
        case ["restart", unit]:
            stop(unit)
            start(unit)
        case ["reload", unit]:
            env = {"MAINPID": str(running(unit))}
            subprocess.run(command(read_unit(unit)["ExecReload"], env), env=env, check=True)
        case ["show", "--property=MainPID", "--value", unit]:
            print(running(unit) or 0)
        case _:
            sys.exit(f"systemctl: the stand-in does not know {sys.argv[1:]}")


if __name__ == "__main__":
    main()
