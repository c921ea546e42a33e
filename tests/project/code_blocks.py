"""The code blocks of the manual."""

from __future__ import annotations

from pathlib import Path

ROOT = Path(__file__).parents[2]


def blocks(page: Path, language: str) -> list[str]:
    """Contents of the fenced blocks of a language; "" are those that name none."""
    found: list[str] = []
    opened: str | None = None
    for line in page.read_text().splitlines():
        if line.startswith("```"):
            if opened is None:
                opened = line.removeprefix("```").strip()
                found += [""] if opened == language else []
            else:
                opened = None
        elif opened == language:
            found[-1] += line + "\n"
    return found
