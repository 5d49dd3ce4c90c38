"""Reads and writes ISO 20022 messages."""

from decimal import Decimal
from typing import Any

from lxml import etree

from kit import has_data
from kit.iso_rules import broken_rules
from kit.surroundings import SCHEMAS

_schemas: dict[str, Any] = {}


def document(content: bytes, definition: str) -> Any:
    """The Document of a file, after it and its header have been validated, and it has been held to the rules between its elements."""
    root = etree.fromstring(content)
    header, found = (None, root) if root.tag.endswith("}Document") else root
    for element, name in ((header, "head.001.001.02"), (found, definition)):
        if element is not None and has_data(SCHEMAS):
            if name not in _schemas:
                _schemas[name] = etree.XMLSchema(etree.parse(SCHEMAS / f"{name}.xsd"))
            _schemas[name].assertValid(element)
    assert not broken_rules(found), (broken_rules(found), content[:2000])
    return found


def wrap(path, inner):
    for tag in reversed(path.split("/")):
        inner = f"<{tag}>{inner}</{tag.split()[0]}>"
    return inner


def tag(name, *parts):
    """An element, or nothing if it would be empty."""
    text = "".join(map(str, parts))
    return f"<{name}>{text}</{name}>" if text else ""


def decimal(cents):
    return f"{cents // 100}.{cents % 100:02}"


def minor(text: str | None) -> int:
    return int(Decimal(text or "") * 100)


def agent(name: str, bank: str) -> str:
    return tag(name, tag("FinInstnId", tag("BICFI", bank)))
