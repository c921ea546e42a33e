"""Builds HTML from elements and escapes all text, so that a document's content can never inject markup or scripts."""

from __future__ import annotations

import json
import re
from typing import Any, Final
from xml.etree.ElementTree import Element, tostring

_UNSHOWN: Final = re.compile("[\u202a-\u202e\u2066-\u2069\ud800-\udfff]")
"""Bidirectional control characters, and lone surrogates, which UTF-8 cannot encode. Both are shown as escapes."""


def make(tag: str, attributes: dict[str, str] | None = None, *children: Element | str) -> Element:
    """Create an element with its children."""
    element = Element(tag, attributes or {})
    for child in children:
        if isinstance(child, Element):
            element.append(child)
        elif len(element):
            element[-1].tail = (element[-1].tail or "") + child
        else:
            element.text = (element.text or "") + child
    return element


def data(name: str, value: Any) -> Element:
    """Embed JSON data for the page's script. `<` is escaped so that the data cannot close the element."""
    text = json.dumps(value, ensure_ascii=False, separators=(",", ":")).replace("<", r"\u003c")
    return make("script", {"type": "application/json", "id": name}, text)


def document(root: Element) -> str:
    """Serialize a page."""
    text = tostring(root, encoding="unicode", method="html")
    return "<!doctype html>\n" + _UNSHOWN.sub(lambda found: f"\\u{ord(found[0]):04x}", text)
