"""Checks that each page of docs/zh has the commands of its English original, and that the two link to each other.

    python .ci/translations.py

Run it at the root of the repository. Code blocks, and inline code that begins with `tercet `, must be equal and in the same order. The
prose is not compared.
"""

import difflib
import os
import sys
from collections.abc import Iterator
from pathlib import Path

from links import links, tokens

TRANSLATIONS = Path("docs/zh")


def original_of(translation: Path) -> Path:
    """The English page of the same name."""
    if translation.name == "README.md":
        return Path("README.md")
    english = (page for page in TRANSLATIONS.parent.rglob(translation.name) if page.parent != TRANSLATIONS)
    return next(english, TRANSLATIONS.parent / translation.name)


def commands(page: Path) -> list[str]:
    """The lines of the page's code blocks, and its inline commands."""
    lines: list[str] = []
    for _, token in tokens(page):
        if token.type in ("fence", "code_block"):
            lines += f"```{token.info}\n{token.content}```".split("\n")
        elif token.type == "code_inline" and token.content.startswith("tercet "):
            lines.append(f"`{token.content}`")
    return lines


def faults(translation: Path) -> Iterator[str]:
    original = original_of(translation)
    if not original.is_file():
        yield f"{translation}: there is no {original}"
        return
    for page, other in ((original, translation), (translation, original)):
        if os.path.relpath(other, page.parent) not in (link for _, link in links(page)):
            yield f"{page}: it does not link to {other}"
    yield from difflib.unified_diff(commands(original), commands(translation), str(original), str(translation), n=1, lineterm="")


def main() -> int:
    pages = sorted(TRANSLATIONS.glob("*.md"))
    if not pages:
        print(f"{TRANSLATIONS} has no pages")
        return 1
    found = ["\n".join(lines) for page in pages if (lines := list(faults(page)))]
    print(*found, f"{len(pages)} translations, {len(found)} out of step", sep="\n")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(__doc__ if sys.argv[1:] else main())
