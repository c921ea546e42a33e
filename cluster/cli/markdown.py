"""Converts plain text, such as the help of a command or a comment in a proto file, to Markdown for the generated pages."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Final

_CODE: Final = re.compile(r"(`[^`]+`|(?<![\w-])--[a-z][a-z0-9-]*)")
"""A code span, or a command-line option, which becomes one."""
_MARKUP: Final = re.compile(r"[\\*\[\]]|(?<![A-Za-z0-9])_|_(?![A-Za-z0-9])")


def inline(text: str) -> str:
    """Return the text on one line, with everything outside code spans escaped."""
    parts = _CODE.split(" ".join(text.split()))
    parts[::2] = [_MARKUP.sub(r"\\\g<0>", plain).replace("<", "&lt;") for plain in parts[::2]]
    parts[1::2] = [f"`{code.strip('`')}`" for code in parts[1::2]]
    return "".join(parts)


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table of cells that are already Markdown, or an empty string if there are no rows."""
    lines = ["| " + " | ".join(cell.replace("|", r"\|") for cell in row) + " |" for row in rows]
    return "\n".join([f"| {' | '.join(header)} |", "|---" * len(header) + "|", *lines]) if lines else ""


def document(blocks: Iterable[str]) -> str:
    """Join blocks to a page, omitting the empty ones."""
    return "\n\n".join(block.strip() for block in blocks if block) + "\n"
