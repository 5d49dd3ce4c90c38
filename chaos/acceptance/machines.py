"""Machines for trials of whole deployments: each has its own network, host name, /usr, /etc, /var, /run and home.

Invariants: the trial runs in namespaces of its own, so no packet leaves them, and every process and mount ends with it; what a machine
writes lands in the trial's directory; names resolve through each machine's /etc/hosts only.
"""

import os
import re
import subprocess
import sys

from harness import ROOT

ISOLATE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

BOOT = """
hostname "$1"
for top in usr etc var; do
    mkdir -p "$2/upper/$top" "$2/work/$top"
    mount -t overlay overlay -o "lowerdir=/$top,upperdir=$2/upper/$top,workdir=$2/work/$top" "/$top"
done
mount -t tmpfs -o mode=755 tmpfs /run
mkdir -p /var/lib/tercet
mount --bind "$2/disk" /var/lib/tercet
echo 'hosts: files' > /etc/nsswitch.new
grep -v '^hosts:' /etc/nsswitch.conf >> /etc/nsswitch.new
mv /etc/nsswitch.new /etc/nsswitch.conf
# Indexing the manual takes long.
rm -f /var/lib/man-db/auto-update
ip link set lo up
echo up
exec sleep infinity
"""


def isolate():
    """Starts this trial again as the first process of new namespaces, or ends it as skipped."""
    if os.getpid() == 1:
        sh("ip link set lo up; ip link add switch type bridge; ip address add 10.77.0.254/24 dev switch; ip link set switch up")
        return
    probe = subprocess.run([*ISOLATE, "sh", "-c", "ip link add type veth && grep -qw overlay /proc/filesystems"], check=False, capture_output=True)
    if probe.returncode != 0:
        print(f"SKIPPED {os.path.basename(sys.argv[0])}: it needs root, iproute2, namespaces and overlayfs")
        sys.exit(0)
    os.execvp(ISOLATE[0], [*ISOLATE, sys.executable, *sys.argv])


def sh(script, *before, env=None, cwd=None):
    """Runs a script up to its first failure, and returns its standard output."""
    command = [*before, "bash", "-euo", "pipefail", "-c", script]
    done = subprocess.run(command, env=env, cwd=cwd, stdin=subprocess.DEVNULL, check=False, capture_output=True, text=True, timeout=240)
    assert done.returncode == 0, f"exit code {done.returncode} of\n{script}\n{done.stdout[-3000:]}{done.stderr[-3000:]}"
    return done.stdout


def blocks_of(heading):
    """The shell blocks of docs/deployment.md below this heading of the second level."""
    section = (ROOT / "docs/deployment.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"^```sh\n(.*?)^```$", section, re.DOTALL | re.MULTILINE)


class Machine:
    """One machine on the switch. Its /var/lib/tercet is a mount point that belongs to root, like a new disk."""

    def __init__(self, dir, name, number):
        self.name, self.address, self.dir = name, f"10.77.0.{number}", dir / name
        self.home, self.disk = self.dir / "home", self.dir / "disk"
        self.home.mkdir(parents=True)
        self.disk.mkdir()
        self.env = {"PATH": PATH, "HOME": str(self.home), "MACHINES": str(dir), "LANG": "C.UTF-8"}
        boot = ["unshare", "--net", "--mount", "--uts", "sh", "-ec", BOOT, "boot", name, self.dir]
        self.holder = subprocess.Popen(boot, stdout=subprocess.PIPE, env=self.env)
        assert self.holder.stdout.readline() == b"up\n", f"{name} does not boot"
        self.enter = ["nsenter", f"--target={self.holder.pid}", "--net", "--mount", "--uts", "env", "-C", str(self.home)]
        sh(f"ip link add to-{name} type veth peer name eth0 netns {self.holder.pid}; ip link set to-{name} master switch up")
        self.sh(f"ip address add {self.address}/24 dev eth0; ip link set eth0 up")
        self.resolve({})

    def sh(self, script):
        return sh(script, *self.enter, env=self.env)

    def resolve(self, addresses):
        """Sets the names that it knows. As on Debian, its own name is a loopback address."""
        lines = ["127.0.0.1 localhost", f"127.0.1.1 {self.name}"]
        lines += [f"{address} {name}" for name, address in addresses.items() if name != self.name]
        self.sh("printf '%s\\n' " + " ".join(f"'{line}'" for line in lines) + " > /etc/hosts")
