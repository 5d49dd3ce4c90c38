"""CSV and xlsx files as spreadsheets save them, through `tercet import --check`: the same rows, or a refusal with its cause. No cluster."""

import csv
import datetime
import re
import struct
import subprocess
import zipfile
from collections import Counter
from decimal import Decimal
from pathlib import Path
from typing import Any

import openpyxl
import pytest
from kit import TERCET, has_data, json_lines
from kit.settlement import anyway
from kit.surroundings import DATA
from openpyxl.utils.datetime import CALENDAR_MAC_1904

HEADER = ["id", "date", "from", "to", "amount", "currency"]
FIELDS = ["tx_id", "settlement_date", "debited_agent", "credited_agent", "minor_units", "currency"]
DAY = datetime.date(2026, 1, 5)


def check(file: Path, *flags: str) -> tuple[int, list[dict[str, Any]]]:
    line = [str(TERCET), "import", str(file), "--check", "--json", *flags]
    done = subprocess.run(line, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode in (0, 2) and done.stdout, (file.name, done.returncode, done.stderr)
    return done.returncode, json_lines(done.stdout)


def rows(file: Path, *flags: str) -> list[list[str]]:
    code, lines = check(file, *flags)
    assert code == 0, (file.name, lines[0])
    return [[line[field] for field in FIELDS] for line in lines]


def refused(file: Path, *words: str, flags: tuple[str, ...] = ()) -> None:
    """Nothing of the file is read, and the cause has these words."""
    code, lines = check(file, *flags)
    assert code == 2 and len(lines) == 1 and all(word in lines[0]["why"] for word in words), (file.name, lines[:2])


def saved(file: Path, table: list[list[Any]], encoding: str = "utf-8", separator: str = ",") -> Path:
    with file.open("w", encoding=encoding, newline="") as out:
        csv.writer(out, delimiter=separator).writerows(table)
    return file


def workbook(file: Path, table: list[list[Any]], mac: bool = False) -> Path:
    book = openpyxl.Workbook()
    if mac:
        book.epoch = CALENDAR_MAC_1904
    book.worksheets[0].append(["Read me"])
    sheet = book.create_sheet("Payments")
    for row in table:
        sheet.append(row)
    book.save(file)
    return file


def real_orders(dir: Path) -> None:
    """The orders give the sums of their README, and the same rows however they are saved."""
    source = DATA / "interbank-orders.csv"
    if not has_data(source):
        return
    names = ["--column", "id=order_id", "--column", "to=bank_to"]
    clean = rows(source, *names, "--set", f"date={DAY}", "--set", "from=NORTH", "--set", "currency=CZK")
    sums: Counter[str] = Counter()
    for row in clean:
        sums[row[3]] += int(row[4])
    facts = re.findall(r"\b([A-Z]{2}) \d+ ([\d,]+\.\d\d)", (DATA / "README.md").read_text(encoding="utf-8"))
    assert len(clean) == 6_471 and sums.total() == 2_122_899_360
    assert sums == Counter({bank: int(re.sub(r"\D", "", amount)) for bank, amount in facts})

    orders = [(row[0], row[3], Decimal(row[4]) / 100) for row in clean]
    total = sum(amount for _, _, amount in orders)

    def german(amount: Any) -> str:
        return f"{amount:,.2f}".translate(str.maketrans(",.", ".,"))

    table: list[list[Any]] = [["Aufträge"], [], [name.upper() for name in HEADER] + ["Gebühr"]]
    table += [[id, "05.01.2026", "NORTH", to, german(amount), "czk", "Größe; groß"] for id, to, amount in orders]
    table += [["Summe", "", "", "", german(total), "", ""]]
    assert rows(saved(dir / "german.csv", table, "cp1252", ";"), "--encoding", "cp1252") == clean

    table = [["付款清单"], ["编号", "date", "from", "收款行", "amount", "currency"]]
    table += [[f"\t{id}", "2026年1月5日", "NORTH", f"{to}\u3000", f"{amount:,}", "CZK"] for id, to, amount in orders]
    for encoding, separator in [("gb18030", ","), ("utf-16", "\t")]:
        file = saved(dir / f"chinese-{encoding}.csv", table, encoding, separator)
        assert rows(file, "--column", "id=编号", "--column", "to=收款行", "--encoding", "gb18030") == clean

    table = [["Orders"], [], HEADER] + [[int(id), DAY, "NORTH", to, float(amount), "CZK"] for id, to, amount in orders]
    assert rows(workbook(dir / "orders.xlsx", [*table, ["Total", None, None, None, "=SUM(E4:E6474)"]])) == clean


def ambiguities(dir: Path) -> None:
    """Each is refused with its line and its flag, and read with that flag."""
    clean = ["1", "2026-01-05", "A", "B", "5", "EUR"]
    for at, cell, flags, value in [
        (2, "Müller", ["--encoding", "windows-1252"], "Müller"),
        (1, "1/5/2026", ["--date-format", "dmy"], "2026-05-01"),
        (1, "1/5/2026", ["--date-format", "MM/DD/YYYY"], "2026-01-05"),
        (1, "2026-01-05T23:30:00Z", ["--time-zone", "Asia/Shanghai"], "2026-01-06"),
        (4, "1.200", ["--decimal-point"], "120"),
        (4, "1.200", ["--decimal-comma"], "120000"),
    ]:
        file = saved(dir / "ambiguous.csv", [HEADER, clean, ["2", *clean[1:at], cell, *clean[at + 1 :]]], "cp1252")
        refused(file, "line 3", flags[0])
        assert rows(file, *flags)[1][at] == value
    file = saved(dir / "twice.csv", [[*HEADER, "Amount"], [*clean, "6"]])
    refused(file, "line 1", "--column")
    assert rows(file, "--column", "amount=#7")[0][4] == "600"
    refused(saved(dir / "rounded.csv", [HEADER, clean, ["1.03E+11", *clean[1:]]]), "line 3", "1.03E+11")


def workbooks(dir: Path) -> None:
    late = datetime.datetime.combine(DAY, datetime.time(23, 59, 59))
    table: list[list[Any]] = [HEADER, [7, late, "工商银行", 102100099996, 0.1 + 0.2, "CNY"], ["b", DAY, "A", "B", 1.234, "KWD"]]
    expected = [["7", str(DAY), "工商银行", "102100099996", "30", "CNY"], ["b", str(DAY), "A", "B", "1234", "KWD"]]
    assert rows(workbook(dir / "mac.xlsx", table, mac=True)) == expected
    file = workbook(dir / "named-wrongly.csv", table)
    assert rows(file) == expected

    with file.open("rb") as source:
        book = openpyxl.load_workbook(source)
    book["Payments"]["A2"].number_format = "000"
    book["Payments"]["XFD1048576"] = "far away"
    old = book.create_sheet("Old")
    old.append(HEADER)
    old.append(table[2])
    book.save(dir / "two.xlsx")
    refused(dir / "two.xlsx", "--sheet", "Old")
    assert [row[0] for row in rows(dir / "two.xlsx", "--sheet", "Payments", *anyway("unread-sheet"))] == ["007", "b"]

    for cell, word in [(1234567890123456, "rounded"), ("=1+1", "formula"), ("#REF!", "error"), (DAY, "date")]:
        refused(workbook(dir / "bad.xlsx", [*table, [cell, DAY, "A", "B", 1, "CNY"]]), "line 4", word)


def unseen(dir: Path) -> None:
    """No payment is booked or left out without a word."""
    file = workbook(dir / "unseen.xlsx", [HEADER, ["1", DAY, "A", "B", 40, "CNY"], ["2", DAY, "A", "C", 650, "CNY"]])
    assert len(rows(file)) == 2
    book = openpyxl.load_workbook(file)
    book["Payments"].row_dimensions[3].hidden = True
    book.save(file)
    refused(file, "1 row", "line 3", "--anyway=hidden-rows")
    assert len(rows(file, *anyway("hidden-rows"))) == 2
    late = book.create_sheet("Late")
    late.append([name.replace("amount", "Value") for name in HEADER])
    late.append(["3", DAY, "B", "C", 9, "CNY"])
    for state in ("visible", "hidden"):
        book["Payments"].sheet_state = state
        book.save(file)
        refused(file, "--sheet", "Payments", "Late")
    refused(file, '"Late"', "unread-sheet", flags=("--sheet", "Payments"))
    (dir / "page.xls").write_text("<html><body><table><tr><td>id<td>date</table></body></html>")
    refused(dir / "page.xls", "HTML", "xlsx")


def limits(dir: Path) -> None:
    """A workbook that unpacks to too much is refused, whatever size it declares."""
    file = workbook(dir / "bomb.xlsx", [HEADER])
    with zipfile.ZipFile(file, "a", zipfile.ZIP_DEFLATED) as package, package.open("xl/filler.xml", "w") as part:
        for _ in range(257):
            part.write(bytes(1 << 20))
    refused(file, "256 MiB")
    size = struct.pack("<I", 257 << 20)
    assert file.read_bytes().count(size) == 2
    file.write_bytes(file.read_bytes().replace(size, struct.pack("<I", 1000)))
    refused(file, "xlsx")
    with zipfile.ZipFile(dir / "orders.zip", "w") as package:
        package.writestr("orders.csv", ",".join(HEADER))
    refused(dir / "orders.zip", "unpack")


@pytest.mark.patient
def trial(dir: Path) -> None:
    real_orders(dir)
    ambiguities(dir)
    workbooks(dir)
    unseen(dir)
    limits(dir)
