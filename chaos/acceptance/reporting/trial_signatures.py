"""Signed packs and instructions, as docs/clearing/audit.md has them: OpenSSL verifies ECDSA and SM2, and a bank its own folder alone."""

import shlex
import shutil
import subprocess
import sys

import pytest
from kit import DAY, ROOT, TERCET, Cluster
from kit.sealed_days import UNSETTLED
from kit.settlement import Journal, named, pay

SM2 = "openssl dgst -sm3 -sigopt distid:1234567812345678"


def shell(dir, command):
    return subprocess.run(command, shell=True, cwd=dir, capture_output=True, timeout=60, check=False).returncode


def verify(j, *words):
    return shell(j.dir, shlex.join(map(str, [TERCET, "pack", "verify", *words])))


def make_key(dir, name, curve, digest):
    (dir / name).mkdir()
    key = f"openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:{curve} -out key.pem"
    certificate = f"openssl req -x509 -new -key key.pem -{digest} -subj /CN={name} -out cert.pem"
    assert shell(dir / name, f"{key} && {certificate} && openssl x509 -in cert.pem -pubkey -noout > public.pem") == 0


def check(j, folder, digest, key, trust):
    """OpenSSL and Tercet accept a folder, and neither does after a changed byte in any file that counts."""
    folder = j.dir / folder

    def verdicts():
        each = f'{digest} -verify {j.dir / key}/public.pem -signature "$list.sig" "$list" && sha256sum --strict -c "$list"'
        return shell(folder, f"for list in *.sha256; do {each} || exit 1; done") == 0, verify(j, folder, *trust)

    assert verdicts() == (True, 0), folder
    for path in [path for path in folder.iterdir() if path.suffix != ".pem"]:
        kept = path.read_bytes()
        path.write_bytes(kept[:40] + bytes([kept[40] ^ 1]) + kept[41:])
        assert verdicts() == (False, 5), path
        path.unlink()
        assert verdicts()[1] == 5, path
        path.write_bytes(kept)
    (folder / "added.xml").write_text("<Document/>")
    assert verdicts()[1] == 5
    (folder / "added.xml").unlink()


@pytest.mark.long
def trial(dir):
    with Cluster(dir / "cluster") as cluster:
        j = Journal(cluster["a1"], dir, "signed", named("A", "B"), cap=1_000)
        for key in (("house", "P-256", "sha256"), ("stranger", "P-256", "sha256"), ("sm2", "SM2", "sm3")):
            make_key(j.dir, *key)
        j.append(pay("A", "B", 700))
        j.cut()
        day_hash = j.rows("day", "seal", DAY, "--close-late", *UNSETTLED)[0]["day_hash"]
        make = ["pack", "make", DAY, "--out"]
        hsm = ["--sign-command", "openssl dgst -sha256 -sign house/key.pem"]
        ecdsa = ("openssl dgst -sha256", "house", ["--signer", "house/cert.pem"])
        sm2 = (SM2, "sm2", ["--verify-command", f'{SM2} -verify sm2/public.pem -signature "$TERCET_SIGNATURE"'])
        j.tercet(*make, "plain")
        for name, flags, how in (
            ("key", ["--sign", "house"], ecdsa),
            ("hsm", [*hsm, "--signer", "house/cert.pem"], ecdsa),
            ("gm", ["--sign-command", f"{SM2} -sign sm2/key.pem", "--signer", "sm2/cert.pem"], sm2),
        ):
            for _ in range(2):
                j.tercet(*make, name, *flags)
            assert shell(j.dir, f"diff -r plain {name}") == 0, "signing leaves the pack as it is"
            assert verify(j, name, *how[2]) == 0
            check(j, shutil.copytree(j.dir / f"{name}.signed/banks/A", j.dir / f"{name}-at-A"), *how)
            j.tercet("settle", "prepare", 1, "--out", f"{name}-rtgs", *flags)
            check(j, f"{name}-rtgs", *how)
            sent = j.files(f"{name}-rtgs")
            j.tercet("settle", "prepare", 1, "--out", f"{name}-rtgs", *flags)
            again = j.files(f"{name}-rtgs")
            assert again.keys() == sent.keys() and len(sent) == 8
            # Tercet cannot check an SM2 signature, so it makes a new one.
            assert all(again[file] == sent[file] for file in sent if not (name == "gm" and file.endswith(".sig")))
            check(j, f"{name}-rtgs", *how)
        assert shell(j.dir, f"{sys.executable} {ROOT}/node/cli/verify_day.py key --expect {day_hash}") == 0

        j.tercet("settle", "final", 1, "--reference", "R", "--expect", "key-rtgs", "--out", "notices", "--sign", "house")
        (j.dir / "notice-at-B").mkdir()
        for path in (j.dir / "notices").glob("*-B.camt054.xml*"):
            shutil.copy(path, j.dir / "notice-at-B")
        check(j, "notice-at-B", *ecdsa)

        for folder in ("key", "key-at-A", "key-rtgs"):
            assert verify(j, folder, "--signer", "stranger/cert.pem") == 5
            assert verify(j, folder, "--signer", "stranger/cert.pem", *ecdsa[2]) == 0
        assert verify(j, "plain", *ecdsa[2]) == 5
        assert verify(j, "key-at-A", *ecdsa[2], "--expect", "0" * 64) == 5
        assert verify(j, "key-at-A", *ecdsa[2], "--journal", "other") == 5
        assert verify(j, "gm", "--signer", "sm2/cert.pem") == 2
        for flags, code in ((["--sign-command", "false"], 1), (["--sign-command", "cat > /dev/null"], 1), ([*hsm, "--signer", "stranger/cert.pem"], 2)):
            j.tercet(*make, "never", *flags, code=code)
            assert not list(j.dir.glob("*never*"))
