"""Damages files."""
from collections.abc import Callable
from pathlib import Path


def flip_a_bit(dir, text):
    """In the first place where a segment holds `text`."""
    for path in sorted((dir / "log").glob("*.seg")):
        content = path.read_bytes()
        at = content.find(text.encode())
        if at >= 0:
            with open(path, "r+b") as file:
                file.seek(at)
                file.write(bytes([content[at] ^ 1]))
            return
    raise AssertionError(f"no segment holds {text}")


def flip(at: Callable[[int], int], path: Path) -> None:
    content = bytearray(path.read_bytes())
    content[at(len(content))] ^= 0x04
    path.write_bytes(content)


def flip_object(path, at):
    content = bytearray(path.read_bytes())
    content[at] ^= 1
    path.write_bytes(content)
