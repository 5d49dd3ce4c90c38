"""Writes the documents of a package: the manual, with what it links to, and the licences of the libraries in the program.

    python3 node/deploy/documents.py TRIPLE DIR

Invariants: DIR has the repository's layout, so links and the paths in commands hold; a link to source code, which no package has, becomes
text; every library that Cargo may link for TRIPLE is listed, with every licence file that it brings.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
# These go in whole, and so does each file other than Rust that one of their pages links to.
FOLDERS = [ROOT / name for name in ("docs", "proto/proto", "node/deploy/kubernetes", "node/deploy/monitoring")]
# Only the plans in it go in, and not the crate beside them.
DRILLS = ROOT / "node/drills"
FILES = ["README.md", "CHANGELOG.md", "LICENSE", "node/drills/[a-z]*.toml", "node/iso20022/tests/data/made-day-*"]
# Code comes first, so that what looks like a link in it is passed over.
CODE_OR_LINK = re.compile(r"^```.*?^```|`[^`\n]*`|\[(?P<text>[^\[\]]*)\]\((?P<path>[^()#:\s]+)(?:#[^()\s]*)?\)", re.DOTALL | re.MULTILINE)
LICENCE_FILE = re.compile(r"((un)?licen[cs]e|copying|copyright|notice)(?!.*\.(rs|c|h)$)", re.IGNORECASE)
RULE = "=" * 100
PREFACE = """\
The program tercet is built with Rust's standard library (MIT OR Apache-2.0, copyright The Rust Project Developers) and the libraries
below. Some of them serve only to compile it. Tercet's own licence is in LICENSE.

Each library's line has the numbers of its licence files, whose texts follow the list. Where a library comes without such a file, its line
names its authors, and the standard text of its licence applies, as other libraries below have it.
"""


def relinked(page: Path, wanted: list[Path]) -> str:
    """A page without its links to source code. The files of its other links are added to `wanted`."""

    def replace(found: re.Match[str]) -> str:
        if not found["path"]:
            return found[0]
        target = Path(os.path.normpath(page.parent / found["path"]))
        if ROOT not in target.parents or not target.exists():
            print(f"package: warning: {page.relative_to(ROOT)}: the link to {found['path']} is dead", file=sys.stderr)
            return found["text"]
        if target.is_file() and target.suffix != ".rs":
            wanted.append(target)
        elif target != DRILLS and not any(folder in (target, *target.parents) for folder in FOLDERS):
            return found["text"] if target.name in found["text"] else f"{found['text']} (`{target.relative_to(ROOT)}` in the source)"
        return found[0]

    return CODE_OR_LINK.sub(replace, page.read_text(encoding="utf-8"))


def write_manual(out: Path) -> None:
    wanted = [file for folder in FOLDERS for file in folder.rglob("[!.]*") if file.is_file()]
    wanted += [file for pattern in FILES for file in ROOT.glob(pattern)]
    written = set()
    while wanted:
        file = wanted.pop()
        if file not in written:
            written.add(file)
            copy = out / file.relative_to(ROOT)
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(relinked(file, wanted).encode() if file.suffix == ".md" else file.read_bytes())


def libraries(triple: str) -> list[dict[str, Any]]:
    """What the program depends on, without Tercet's own crates and what only tests and build scripts need."""
    command = ["cargo", "metadata", "--format-version", "1", "--locked", "--filter-platform", triple]
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if done.returncode != 0:
        sys.exit("cargo metadata has failed, so the libraries' licences are not known")
    metadata = json.loads(done.stdout)
    uses = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
    wanted, used = [package["id"] for package in metadata["packages"] if package["name"] == "tercet-node"], set()
    while wanted:
        package = wanted.pop()
        if package not in used:
            used.add(package)
            wanted += [other["pkg"] for other in uses[package] if any(kind["kind"] is None for kind in other["dep_kinds"])]
    found = [package for package in metadata["packages"] if package["id"] in used and package["source"]]
    return sorted(found, key=lambda package: (package["name"], package["version"]))


def licence_texts(package: dict[str, Any]) -> list[str]:
    """At any depth, because a crate may carry a C library or tables with licences of their own."""
    folder = Path(package["manifest_path"]).parent
    files = {file for file in folder.rglob("*") if any(map(LICENCE_FILE.match, file.relative_to(folder).parts)) and file.is_file()}
    files |= {folder / package["license_file"]} if package["license_file"] else set()
    return [file.read_text(encoding="utf-8", errors="replace").strip("\n") for file in sorted(files)]


def notices(triple: str) -> str:
    numbers: dict[str, int] = {}
    lines = []
    for package in libraries(triple):
        name, texts = f"{package['name']} {package['version']}", licence_texts(package)
        if not (texts or package["license"]):
            sys.exit(f"{name} has no licence")
        own = sorted({numbers.setdefault(text, len(numbers) + 1) for text in texts})
        where = " ".join(f"[{number}]" for number in own) or "by " + (", ".join(package["authors"]) or "its authors")
        lines.append("; ".join(filter(None, [name, package["license"], package["repository"], where])))
    return "\n".join([PREFACE, *lines, *(f"\n{RULE}\n[{number}]\n\n{text}" for text, number in numbers.items()), ""])


def main(triple: str, out: str) -> None:
    write_manual(Path(out))
    Path(out, "THIRD-PARTY-NOTICES").write_text(notices(triple), encoding="utf-8")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
