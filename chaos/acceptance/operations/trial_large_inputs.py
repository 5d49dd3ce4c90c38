"""Every command refuses an input past its limit, be it a file or a device, at once and in little memory. No cluster."""

import os
import subprocess
import zipfile
from pathlib import Path

from kit import TERCET

SECONDS, BYTES = 2, 300 << 20
HEADER = ["id", "date", "from", "to", "amount", "currency"]
# X is the input.
LINES = [
    "topology check X",
    "access apply X --endpoint 127.0.0.1:1",
    "restore run X --node a1 --data-dir new --key-file key",
    "restore plan --from store --key-file key --topology X --out plan.json",
    "drill run X --endpoint 127.0.0.1:1",
    "drill verify X --endpoint 127.0.0.1:1",
    "certificate verify X",
    "approval sign X --certs me",
    "certs sign X --ca ca",
    f"pack verify --proof X --expect {'0' * 64}",
    "pack verify . --signer X",
]


def refused(dir: Path, line: str) -> None:
    with (dir / "said").open("w+") as said:
        process = subprocess.Popen([TERCET, *line.split()], cwd=dir, stdout=said, stderr=said)
        _, status, used = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
    text = (dir / "said").read_text()
    assert process.returncode == 2 and "limit" in text, (line, process.returncode, text[:500])
    # A child's peak begins with that of its parent.
    own = int(Path("/proc/self/status").read_text().split("VmHWM:")[1].split()[0])
    assert used.ru_utime + used.ru_stime < SECONDS and used.ru_maxrss <= max(BYTES >> 10, own), (line, used)


def workbook(file: Path, sheets: int, rows: str, texts: int = 0) -> None:
    """All sheets name one part."""
    relation = '<Relationships><Relationship Id="r" Type="x/relationships/{}" Target="{}"/></Relationships>'.format
    listed = "".join(f'<sheet name="{number}" r:id="r"/>' for number in range(sheets))
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as package:
        package.writestr("_rels/.rels", relation("officeDocument", "xl/workbook.xml"))
        package.writestr("xl/_rels/workbook.xml.rels", relation("worksheet", "sheet.xml"))
        package.writestr("xl/workbook.xml", f"<workbook><sheets>{listed}</sheets></workbook>")
        package.writestr("xl/sheet.xml", f"<worksheet><sheetData>{rows}</sheetData></worksheet>")
        package.writestr("xl/sharedStrings.xml", f"<sst>{'<si><t>a</t></si>' * texts}</sst>")


def trial(dir: Path) -> None:
    for line in ("keys new key", "certs init --ca ca --cluster c", "certs client --ca ca --out me human/me"):
        subprocess.run([TERCET, *line.split()], cwd=dir, capture_output=True, check=True)
    with (dir / "wrong").open("wb") as file:
        file.truncate(3 << 30)
    for line in LINES:
        for name in ("wrong", "/dev/zero"):
            refused(dir, line.replace("X", name))
    refused(dir, "import wrong --check")
    (dir / "me/cert.pem").unlink()
    (dir / "me/cert.pem").symlink_to(dir / "wrong")
    refused(dir, "status --certs me --endpoint 127.0.0.1:1")
    (dir / "wrong").unlink()

    others = [f"c{number}" for number in range(16_384 - len(HEADER))]
    (dir / "wide.csv").write_text(",".join(HEADER + others) + "\n" + ("1,2026-01-05,A,B,1,CNY" + ",x" * len(others) + "\n") * 100)
    workbook(dir / "sheets.xlsx", 1_000, "<row><c><v>1</v></c></row>" * 1_000)
    workbook(dir / "texts.xlsx", 1, "", texts=1_000_000)
    for name in ("wide.csv", "sheets.xlsx", "texts.xlsx"):
        refused(dir, f"import {name} --check")
