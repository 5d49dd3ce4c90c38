"""Runs the manual's queries on the files of `tercet export`."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import duckdb

from kit import ROOT

DUCKDB_VIEWS, SPARK_VIEWS, BALANCES, FLOWS, REFUSALS, PAYMENTS = re.findall(r"(?s)```sql\n(.*?)```", (ROOT / "docs/clearing/audit.md").read_text())
Query = Callable[[str], list[Any]]


def engine(views: str, lake: Path, sql: Query) -> Query:
    for view in views.splitlines():
        sql(view.replace("lake/interbank", str(lake)))
    return sql


def in_duckdb(lake: Path) -> Query:
    connection = duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False})
    return engine(DUCKDB_VIEWS, lake, lambda text: connection.execute(text).fetchall())
