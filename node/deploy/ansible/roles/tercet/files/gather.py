"""Copies the data directories that `tercet rejoin` has kept on a node into a folder of this machine, and prints what it did as JSON.

    gather.py NODE FOLDER KEY_FILE TERCET SSH...
    gather.py --check SSH...    only tries the login

SSH is the command that logs in to the node, as root or as a user whose sudo needs no password. The files are
streamed, because Ansible's `fetch` holds a whole file in memory under sudo. Copies of encrypted directories open with KEY_FILE, which is
made if it is missing; the node's own keys stay on the node. KEY_FILE is empty while the safe is not mounted.

Invariants: a directory appears in FOLDER only when its contents equal the node's; no complete copy is ever deleted.
"""

from __future__ import annotations

import filecmp
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

SCRIPT = Path(__file__).with_name("old-directories")
AS_ROOT = '$([ "$(id -u)" = 0 ] || echo sudo -n)'


class GatherError(Exception):
    pass


def output(command: list[str], stdin: bytes = b"") -> bytes:
    done = subprocess.run(command, input=stdin, capture_output=True, check=False)
    if done.returncode != 0:
        raise GatherError(done.stderr.decode(errors="replace").strip() or f"{command[0]} has exited with {done.returncode}")
    return done.stdout


def digest(directory: Path) -> bytes:
    return output(["bash", str(SCRIPT), "digest", str(directory)])


def remote_command(login: list[str], *arguments: str) -> list[str]:
    return [*login, AS_ROOT, shlex.join(["bash", "-c", SCRIPT.read_text(), SCRIPT.name, *arguments])]


def check_login(login: list[str]) -> None:
    try:
        answer = output(remote_command(login, "check")).decode(errors="replace")
    except (GatherError, OSError) as error:
        sys.exit(f"`{shlex.join(login)}` failed: {error}")
    if answer != "ready\n":
        sys.exit(f"The login prints text of its own, which would corrupt a copy: {answer!r}")


@dataclass
class Gatherer:
    node: str
    folder: Path
    key_file: str
    tercet: str
    login: list[str]

    def remote(self, *arguments: str) -> list[str]:
        return remote_command(self.login, *arguments)

    def beside(self, suffix: str) -> Path:
        """A folder for what salvage must not read."""
        path = self.folder.with_name(f"{self.folder.name}.{suffix}")
        path.mkdir(parents=True, exist_ok=True)
        return path

    def names(self) -> list[str]:
        listed = output(self.remote("list", self.node)).decode(errors="replace").splitlines()
        return sorted(name for name in listed if re.fullmatch(rf"{re.escape(self.node)}\.epoch-[\d-]+", name))

    def copy(self, name: str) -> bool:
        """Returns False if the folder already has the directory."""
        wanted, target = output(self.remote("digest", f"/var/lib/tercet/{name}")), self.folder / name
        if target.exists() and digest(target) == wanted:
            return False
        partial = self.beside(f"partial-{self.node}")
        shutil.rmtree(partial)
        partial.mkdir()
        with subprocess.Popen(self.remote("pack", name), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as source:
            unpack = ["tar", "--extract", "--no-same-owner", "--no-same-permissions", "--directory", str(partial)]
            unpacked = subprocess.run(unpack, stdin=source.stdout, check=False)
        if source.returncode != 0 or unpacked.returncode != 0 or digest(partial) != wanted:
            raise GatherError("the copy is incomplete")
        output(["sync", "--file-system", str(partial)])
        self.folder.mkdir(exist_ok=True)
        if target.exists():
            # A restored cluster counts its epochs from 1 again, so the same name may belong to another history.
            is_other = all((one / "NODE").exists() for one in (target, partial)) and not filecmp.cmp(target / "NODE", partial / "NODE", False)
            target.rename(tempfile.mkdtemp(prefix=f"{name}.", dir=self.folder if is_other else self.beside("replaced")))
        partial.rename(target)
        return True

    def rewrap(self, name: str) -> bool:
        """Lets the key file open a copy. Returns False if there is nothing to do."""
        copy = self.folder / name
        if not (copy / "KEY").exists():
            return False
        if not self.key_file:
            raise GatherError("it is encrypted: mount the safe, which keeps the key to the copy")
        output([self.tercet, "keys", "new", self.key_file])
        try:
            output([self.tercet, "keys", "rewrap", f"--data-dir={copy}", f"--key-file={self.key_file}", f"--new-key-file={self.key_file}"])
        except GatherError:
            (copy / "KEY").write_bytes(output(self.remote("rewrap", self.node, name), Path(self.key_file).read_bytes()))
            return True
        return False


def main(node: str, folder: str, key_file: str, tercet: str, *ssh: str) -> None:
    os.umask(0o077)
    gatherer = Gatherer(node, Path(folder), key_file, tercet, list(ssh))
    names, problems, changed = [], [], False
    try:
        names = gatherer.names()
    except (GatherError, OSError) as error:
        problems.append(f"{node}: {error}")
    for name in names:
        try:
            changed |= gatherer.copy(name)
            changed |= gatherer.rewrap(name)
        except (GatherError, OSError) as error:
            problems.append(f"{name}: {error}")
    print(json.dumps({"changed": changed, "problems": problems}))


if __name__ == "__main__":
    if len(sys.argv) > 2 and sys.argv[1] == "--check":
        check_login(sys.argv[2:])
    elif len(sys.argv) < 6:
        sys.exit(__doc__)
    else:
        main(*sys.argv[1:])
