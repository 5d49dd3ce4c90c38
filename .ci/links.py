"""Checks that the relative links of Markdown pages lead to a file, and their anchors to a heading.

    python .ci/links.py FILE...

Run it at the root of the repository. Anchors are made as GitHub makes them. Links to other hosts are not followed. In a file that is not
Markdown, such as a program or an alert rule, each path of a page from the root of the repository counts as a link.
"""

import functools
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote, urlsplit

from markdown_it import MarkdownIt
from markdown_it.token import Token

HTML_LINK = re.compile(r"""\b(?:href|src)=["']([^"']*)""")
HTML_ANCHOR = re.compile(r"""\b(?:id|name)=["']([^"']*)""")
NAMED_PAGE = re.compile(r"(?:(?<![\w./-])|(?<=/doc/tercet/))(?:bench|chaos|docs|node|proto|storage)/[\w/-]+\.md(?:#[\w-]+)?")
SOURCE_LINES = re.compile(r"L\d+(-L\d+)?")


@functools.cache
def tokens(page: Path) -> list[tuple[int, Token]]:
    """The page's blocks, each followed by what is inside it, with the line on which the block begins."""
    found: list[tuple[int, Token]] = []
    line = 1
    for block in MarkdownIt("commonmark").enable("table").parse(page.read_text(encoding="utf-8")):
        line = block.map[0] + 1 if block.map else line
        found += [(line, token) for token in [block, *(block.children or [])]]
    return found


def links(page: Path) -> Iterator[tuple[int, str]]:
    if page.suffix != ".md":
        for line, text in enumerate(page.read_text(encoding="utf-8").splitlines(), 1):
            yield from ((line, f"/{path}") for path in NAMED_PAGE.findall(text))
        return
    for line, token in tokens(page):
        if token.type in ("link_open", "image"):
            yield line, str(token.attrs["href" if token.type == "link_open" else "src"])
        elif token.type in ("html_block", "html_inline"):
            yield from ((line, link) for link in HTML_LINK.findall(token.content))


def anchors(page: Path) -> set[str]:
    found: set[str] = set()
    in_heading = False
    for _, token in tokens(page):
        if in_heading:
            text = "".join(part.content for part in token.children or [] if part.type in ("text", "code_inline"))
            slug = re.sub(r"[^\w\- ]", "", text.lower()).replace(" ", "-")
            anchor, repeats = slug, 0
            while anchor in found:
                repeats += 1
                anchor = f"{slug}-{repeats}"
            found.add(anchor)
        elif token.type in ("html_block", "html_inline"):
            found.update(HTML_ANCHOR.findall(token.content))
        in_heading = token.type == "heading_open"
    return found


def why_broken(root: Path, page: Path, link: str) -> str | None:
    parts = urlsplit(link)
    if parts.scheme or parts.netloc:
        return None
    path, anchor = unquote(parts.path), unquote(parts.fragment)
    base = root if path.startswith("/") else page.parent
    target = (base / path.lstrip("/") if path else page).resolve()
    if not target.is_relative_to(root):
        return "it leads out of the repository"
    if not target.exists():
        return "there is no such file"
    if not anchor:
        return None
    target = target / "README.md" if target.is_dir() else target
    if target.suffix == ".md" and target.is_file():
        return None if anchor in anchors(target) else "there is no such heading"
    return None if SOURCE_LINES.fullmatch(anchor) else "only Markdown pages have headings"


def main(pages: list[Path]) -> int:
    root = Path.cwd().resolve()
    found = [(page, line, link) for page in pages for line, link in links(page)]
    broken = [f"{page}:{line}: {link}: {why}" for page, line, link in found if (why := why_broken(root, page, link))]
    print(*broken, f"{len(found)} links in {len(pages)} files, {len(broken)} broken", sep="\n")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main([Path(page) for page in sys.argv[1:]]) if sys.argv[1:] else __doc__)
