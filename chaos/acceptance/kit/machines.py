"""Machines for trials of whole deployments: each has its own network, host name, /usr, /etc, /var, /run and home.

Invariants: the trial runs in namespaces of its own, so no packet leaves them, and every process and mount ends with it; what a machine
writes lands in the trial's directory; names resolve through each machine's /etc/hosts only; a server's systemd can change nothing of
the real machine, and knows no unit but the few that are named here and those that the trial installs.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

from kit import ROOT, skip, wait_for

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
echo 'hosts: files' > /etc/nsswitch.new
grep -v '^hosts:' /etc/nsswitch.conf >> /etc/nsswitch.new
mv /etc/nsswitch.new /etc/nsswitch.conf
# Indexing the manual takes long.
rm -f /var/lib/man-db/auto-update
ip link set lo up
"""
IDLE = 'mount --bind "$2/disk" /var/lib/tercet; echo up; exec sleep infinity'

FIRST_BOOT = """
cd /usr/lib/systemd/system
mkdir /run/kept
cp -P systemd-journald.service systemd-journald.socket systemd-journald-dev-log.socket ssh.service /run/kept
[ ! -f prometheus.service ] || cp prometheus.service /run/kept
find ../system-generators -mindepth 1 ! -name systemd-fstab-generator -delete
rm -rf ./* /etc/systemd/system/* /var/log/journal
mv /run/kept/* .
for target in sysinit local-fs basic timers network-online; do printf '[Unit]\\nDefaultDependencies=no\\n' > $target.target; done
printf 'Wants=local-fs.target\\nAfter=local-fs.target\\n' >> sysinit.target
printf '[Unit]\\nWants=systemd-journald.service ssh.service timers.target\\n' > multi-user.target
cd /
tr -d - < /proc/sys/kernel/random/uuid > /etc/machine-id
echo "$1" > /etc/hostname
rm -f /etc/ssh/ssh_host_* /etc/ssh/ssh_config.d/* /etc/ssh/sshd_config.d/*
ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
echo 'UsePAM no' > /etc/ssh/sshd_config.d/trial.conf
sed -i 's/^root:[^:]*:/root:*:/' /etc/shadow
echo '/run/disks/disk /var/lib/tercet none bind,nofail 0 0' > /etc/fstab
"""
SYSTEMD = """
# Read-only, because systemd would create the source of a bind mount whose disk is missing.
mkdir /run/disks
mount -t tmpfs tmpfs /run/disks
for disk in "$2"/disk*; do
    [ -d "$disk" ] || continue
    mkdir "/run/disks/${disk##*/}"
    mount --bind "$disk/" "/run/disks/${disk##*/}"
done
mount -o remount,ro /run/disks

mkdir /run/dev
mount -t tmpfs -o mode=755 tmpfs /run/dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /run/dev
mkdir /run/dev/pts /run/dev/shm
mount -t devpts -o newinstance,ptmxmode=0666,mode=620,gid=5 devpts /run/dev/pts
ln -s pts/ptmx /run/dev/ptmx
mount --move /run/dev /dev
mount --bind "$2/home" /root
mount -t tmpfs tmpfs /tmp
mount -t sysfs -o ro sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount --bind -o ro /proc/sys /proc/sys
mount -o remount,bind,ro /
mount --make-rshared /
echo up
exec env -i container=trial setpriv --bounding-set=-sys_time,-sys_module,-sys_boot,-sys_rawio,-syslog,-audit_control,-audit_read \\
    /usr/lib/systemd/systemd --unit=multi-user.target --log-target=journal
"""


def isolate(servers=False):
    """Starts this trial again as the first process of new namespaces, or ends it as skipped. Servers also need a control group."""
    if os.getpid() == 1:
        sh("ip link set lo up; ip link add switch type bridge; ip address add 10.77.0.254/24 dev switch; ip link set switch up")
        return
    probe = subprocess.run([*ISOLATE, "sh", "-c", "ip link add type veth && grep -qw overlay /proc/filesystems"], check=False, capture_output=True)
    if probe.returncode != 0:
        skip("it needs root, iproute2, namespaces and overlayfs")
    again = [*ISOLATE, sys.executable, *sys.orig_argv[1:]]
    if not servers:
        os.execvp(again[0], again)
    mounted = re.search(r"^\S+ (\S+) cgroup2 rw", Path("/proc/mounts").read_text(), re.MULTILINE)
    if not (mounted and os.path.exists("/usr/lib/systemd/systemd") and os.path.exists("/usr/sbin/sshd")):
        skip("it needs systemd, sshd and control groups of version 2")
    own = re.search(r"^0::(.*)$", Path("/proc/self/cgroup").read_text(), re.MULTILINE)[1]
    group = Path(f"{mounted[1]}{own}/tercet-trial-{os.getpid()}")
    group.mkdir()
    try:
        code = subprocess.call(["setpriv", "--pdeathsig=KILL", *again], env=os.environ | {"TERCET_TRIAL_CGROUP": str(group)})
    finally:
        wait_for("the servers have ended", lambda: "populated 0" in (group / "cgroup.events").read_text())
        for folder, _, _ in os.walk(group, topdown=False):
            os.rmdir(folder)
    # The process in the namespaces has reported the result.
    os._exit(code)


def sh(script, *before, env=None, cwd=None, timeout=240):
    """Runs a script up to its first failure, and returns its standard output."""
    command = [*before, "bash", "-euo", "pipefail", "-c", script]
    done = subprocess.run(command, env=env, cwd=cwd, stdin=subprocess.DEVNULL, check=False, capture_output=True, text=True, timeout=timeout)
    assert done.returncode == 0, f"exit code {done.returncode} of\n{script}\n{done.stdout[-3000:]}{done.stderr[-3000:]}"
    return done.stdout


def blocks_of(heading, page="operate/install"):
    """The shell blocks of a page of the manual from this heading to the next one of the second level."""
    section = (ROOT / f"docs/{page}.md").read_text().split(f"# {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"^```sh\n(.*?)^```$", section, re.DOTALL | re.MULTILINE)


class Machine:
    """One machine on the switch. Its /var/lib/tercet is a mount point that belongs to root, like a new disk."""

    def __init__(self, dir, name, number):
        self.name, self.address, self.dir = name, f"10.77.0.{number}", dir / name
        self.home, self.disk = self.dir / "home", self.dir / "disk"
        self.home.mkdir(parents=True)
        self.disk.mkdir()
        self.env = {"PATH": PATH, "HOME": str(self.home), "LANG": "C.UTF-8"}
        self.boots, self.mac = 0, f"02:00:00:00:00:{number:02x}"
        self.switch_on()
        self.resolve({})

    def switch_on(self):
        self.boot()
        self.boots += 1
        sh(f"ip link add to-{self.name} type veth peer name eth0 netns {self.holder.pid}; ip link set to-{self.name} master switch up")
        self.sh(f"ip address add {self.address}/24 dev eth0; ip link set eth0 address {self.mac} up")

    def boot(self):
        self.hold(["unshare", "--net", "--mount", "--uts"], BOOT + IDLE)
        self.enter = ["nsenter", f"--target={self.holder.pid}", "--net", "--mount", "--uts", "env", "-C", str(self.home)]

    def hold(self, unshare, script):
        self.holder = subprocess.Popen([*unshare, "sh", "-ec", script, "boot", self.name, self.dir], stdout=subprocess.PIPE, env=self.env)
        assert self.holder.stdout.readline() == b"up\n", f"{self.name} does not boot"

    def sh(self, script, timeout=240):
        return sh(script, *self.enter, env=self.env, timeout=timeout)

    def resolve(self, addresses):
        """Sets the names that it knows. As on Debian, its own name is a loopback address."""
        lines = ["127.0.0.1 localhost", f"127.0.1.1 {self.name}"]
        lines += [f"{address} {name}" for name, address in addresses.items() if name != self.name]
        self.sh("printf '%s\\n' " + " ".join(f"'{line}'" for line in lines) + " > /etc/hosts")


class Server(Machine):
    """A machine that systemd runs, with sshd, and with its own processes, /tmp and /dev. Its home is its /root. NAME.log has its journal.

    Its disks are the folders disk* of its directory at the time of a boot. systemd mounts them by /etc/fstab.
    """

    def boot(self):
        self.group = group = Path(os.environ["TERCET_TRIAL_CGROUP"], f"{self.dir.parent.name}-{self.name}-{self.boots}")
        group.mkdir()
        join = ["sh", "-ec", 'echo 0 > "$0/cgroup.procs"; exec "$@"', group]
        self.hold([*join, *ISOLATE, "--uts", "--ipc", "--cgroup"], BOOT + ("" if self.boots else FIRST_BOOT) + SYSTEMD)
        init = Path(f"/proc/{self.holder.pid}/task/{self.holder.pid}/children").read_text().strip()
        self.root = Path(f"/proc/{init}/root")
        self.enter = ["nsenter", f"--target={init}", "--all", "env", "-C", "/root"]
        self.env["HOME"] = "/root"
        wait_for(f"sshd runs on {self.name}", lambda: self.sh("systemctl is-active ssh 2>&1 || true") == "active\n", pause=0.2)
        with (self.dir / f"{self.name}.log").open("a") as log:
            # As a child of its systemd. A process that nobody outside reaps would keep the server from ending.
            subprocess.run([*self.enter, "setsid", "--fork", "journalctl", "--follow", "--lines=all"], env=self.env, stdout=log, check=True)

    def sh(self, script, timeout=240):
        """A failure also shows the failed units. NAME.log may not have their last lines yet."""
        try:
            return super().sh(script, timeout)
        except AssertionError:
            print(super().sh("journalctl --sync && systemctl status --failed --full --no-pager || true"))
            raise

    def pid(self, unit):
        return int(self.sh(f"systemctl show --property=MainPID --value {unit}"))

    def switch_off(self):
        sh(f"ip link delete to-{self.name}")
        self.holder.kill()
        self.holder.wait()
        wait_for(f"{self.name} is off", lambda: "populated 0" in (self.group / "cgroup.events").read_text())

    def reboot(self):
        """Kills every process, and boots again. Only what is on the disks survives."""
        self.switch_off()
        self.switch_on()

    def attach(self, disk, path, options):
        """Plugs in a folder as a disk, from the next boot on, and lists it in /etc/fstab. Moving the folder away unplugs it."""
        disk.mkdir(exist_ok=True)
        (self.dir / f"disk-{disk.name}").symlink_to(disk)
        self.sh(f"mkdir -p {path}; echo '/run/disks/disk-{disk.name} {path} none bind,{options} 0 0' >> /etc/fstab")


def introduce(ops, servers):
    """Lets all resolve each other's names, and root on `ops` log in to each."""
    ops.sh("[ -f .ssh/id_ed25519 ] || ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519")
    known = ""
    for server in servers:
        server.resolve({other.name: other.address for other in servers})
        # An address may have moved to a new machine.
        server.sh("ip neighbour flush all")
        (server.home / ".ssh").mkdir(exist_ok=True)
        (server.home / ".ssh/authorized_keys").write_text((ops.home / ".ssh/id_ed25519.pub").read_text())
        known += f"{server.name} {(server.root / 'etc/ssh/ssh_host_ed25519_key.pub').read_text()}"
    (ops.home / ".ssh/known_hosts").write_text(known)
