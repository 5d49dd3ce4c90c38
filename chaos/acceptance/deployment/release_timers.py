"""The timers of import and delivery under systemd, set up with the grants and the commands of docs/clearing/day.md.

A bank uploads files as its own user. It cannot debit another bank, see that bank's files, or have import read them through a link.
"""

import re
import shutil
from pathlib import Path

import pytest
from kit import ROOT, TERCET, wait_for
from kit.machines import Server, blocks_of, isolate

A, B = "AAAACNBJ", "BBBBCNSH"
SPOOL = "/var/spool/tercet"
AS_DEV = "--endpoint 127.0.0.1:7201 --certs /root/dev/pki/dev"
# Every table needs these.
STAFF = """
[[grants]]
who = "human/dev*"
roles = ["security-admin"]

[[grants]]
who = "human/ops.*"
roles = ["operator"]
"""


def on_loopback(commands: str) -> str:
    return commands.replace("a1:7201", "127.0.0.1:7201").replace("b1:7201", "127.0.0.1:7203").replace("c1:7201", "127.0.0.1:7205")


def install(house: Server) -> None:
    """The files of a package, and a cluster in which two banks have accounts and the page's services have their roles."""
    shutil.copy(TERCET, house.home / "tercet")
    shutil.copytree(ROOT / "node/deploy/systemd", house.home / "units")
    shutil.copy(ROOT / "node/deploy/setup", house.home)
    grants = re.findall(r"(?s)```toml\n(.*?)```", (ROOT / "docs/clearing/day.md").read_text())[0]
    (house.home / "access.toml").write_text(grants + STAFF)
    house.sh("""
        install tercet /usr/bin; cp units/* /usr/lib/systemd/system; ./setup
        useradd --user-group sftp-aaaa; useradd --user-group sftp-bbbb
        systemd-run --unit dev --property StandardOutput=file:/root/dev.out tercet dev --tls --data-dir /root/dev
    """)
    wait_for("dev serves", lambda: house.sh("grep -c '^verify c2.*ok' dev.out || true") == "1\n", 300, pause=1)
    for bank in (A, B):
        house.sh(f"tercet account declare {bank} --journal interbank --role position --participant {bank} --currency CZK --cap 100.00 {AS_DEV}")
    for job in ("import", "deliver"):
        house.sh(f"tercet certs client --ca dev/pki/ca --out /etc/tercet/{job} svc/{job}; chown -R tercet: /etc/tercet/{job}")
    house.sh(f"tercet access apply access.toml {AS_DEV}")


def result(house: Server, unit: str) -> str:
    """Runs a service once more, and returns its exit code."""
    return house.sh(f"systemctl stop {unit}; systemctl start {unit} || true; systemctl show --property=ExecMainStatus --value {unit}").strip()


def upload(house: Server, login: str, inbox: str, name: str, payer: str, payee: str) -> None:
    file = f"{SPOOL}/inbox/{inbox}/{name}.csv"
    rows = f"id,date,from,to,amount,currency\\n{name},1999-01-05,{payer},{payee},1.00,CZK\\n"
    house.sh(f"""runuser -u {login} -- sh -ec 'umask 027; printf "{rows}" > {file}; touch {file}.done'""")


def read_as(house: Server, login: str, files: str) -> str:
    return house.sh(f"runuser -u {login} -- sh -c 'cat {files}' 2> /dev/null || true")


@pytest.mark.root
@pytest.mark.patient
@pytest.mark.stage("deployment")
def trial(dir: Path) -> None:
    house = Server(dir, "house", 1)
    install(house)
    [settings] = blocks_of("Prepare the machine", "clearing/day")
    folders, begin = blocks_of("Start import and delivery", "clearing/day")
    house.sh(on_loopback(settings) + folders + folders.replace(A, B).replace("aaaa", "bbbb"))
    assert result(house, f"tercet-import@{A}") == "0", "an empty inbox is no fault"
    assert result(house, "tercet-deliver@interbank") == "3", "the service begins no outbox"
    house.sh(on_loopback(begin))

    upload(house, "sftp-aaaa", A, "own", A, B)
    answers, credits = f"{SPOOL}/answers/{A}/*", f"{SPOOL}/outbox/interbank/{B}/*.credits.csv"
    wait_for(
        "the timers answer and deliver",
        lambda: "ACSP" in read_as(house, "sftp-aaaa", answers) and A in read_as(house, "sftp-bbbb", credits),
        150,
        pause=2,
    )
    for login, files in (("sftp-bbbb", answers), ("sftp-aaaa", credits), ("nobody", answers), ("nobody", credits)):
        assert not read_as(house, login, files), f"{login} reads {files}"

    upload(house, "sftp-bbbb", B, "private", B, A)
    house.sh(f"runuser -u sftp-aaaa -- ln -s ../{B} {SPOOL}/inbox/{A}/link")
    assert result(house, f"tercet-import@{A}") == "0" and "private" not in read_as(house, "sftp-aaaa", answers)

    upload(house, "sftp-aaaa", A, "foreign", B, A)
    assert result(house, f"tercet-import@{A}") == "6" and "AG01" in read_as(house, "sftp-aaaa", answers)
    house.sh(f"rm {SPOOL}/inbox/{A}/foreign*")
    wait_for("the timer goes on", lambda: house.sh(f"systemctl is-active tercet-import@{A} || true") == "inactive\n", 90, pause=2)

    house.sh(f"echo TERCET_OPTIONS=--any-sender > /etc/tercet/import-{A}.env")
    assert result(house, f"tercet-import@{A}") == "2", "no setting lifts the sender"


def setup_module() -> None:
    isolate(servers=True)
