"""Generated document classes of any size."""

from __future__ import annotations

IMPORTED = "from cluster import Document, Record, anyone\n"


def fields(count: int) -> str:
    return "".join(f"    f{number}: int = 0\n" for number in range(count))


def document(count: int) -> str:
    return f"{IMPORTED}class Sheet(Document):\n    gate = anyone\n{fields(count)}"
