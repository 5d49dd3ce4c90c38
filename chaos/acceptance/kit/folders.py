"""Describes what is in a folder, so that a trial can see whether it has changed."""

from pathlib import Path


def files_of(pack: Path) -> dict[Path, bytes]:
    return {path.relative_to(pack): path.read_bytes() for path in pack.rglob("*") if path.is_file()}


def sizes_and_times(dir):
    return {path: (path.stat().st_size, path.stat().st_mtime_ns) for path in dir.rglob("*")}
