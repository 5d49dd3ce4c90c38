"""Damages files."""

import os


def flip_bit(path, at=None, mask=1):
    """Changes one byte in place: by default the middle one."""
    at = path.stat().st_size // 2 if at is None else at
    with path.open("r+b") as file:
        file.seek(at, os.SEEK_END if at < 0 else os.SEEK_SET)
        (byte,) = file.read(1)
        file.seek(-1, os.SEEK_CUR)
        file.write(bytes([byte ^ mask]))


def flip(at, path):
    """`at` chooses the place from the size of the file."""
    flip_bit(path, at(path.stat().st_size), mask=0x04)


def flip_in_log(dir, text):
    """In the first place where a segment holds `text`."""
    for path in sorted((dir / "log").glob("*.seg")):
        if (at := path.read_bytes().find(text.encode())) >= 0:
            return flip_bit(path, at)
    raise AssertionError(f"no segment holds {text}")
