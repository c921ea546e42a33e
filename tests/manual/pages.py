"""A parser for the manual's pages that extracts commands, their expected output, and the files that readers save."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGES = (
    ROOT / "README.md",
    *sorted((ROOT / "docs").glob("*.md")),
    *sorted((ROOT / "docs" / "authoring").glob("*.md")),
    ROOT / "deploy" / "README.md",
)
PROGRAMS = re.compile(r"(?:moot|make|cd|\.|curl|docker|kubectl|npm|pip|pytest|python3?|install|systemctl|useradd|\(umask) ")
"""The first words of lines that are commands, in a block without `$`."""


@dataclass(frozen=True, slots=True)
class Typed:
    """A command from the manual, with the line on which it begins.

    shown: the output that the page shows below it.
    """

    page: Path
    line: int
    text: str
    shown: tuple[str, ...] = ()

    @property
    def place(self) -> str:
        """For messages: the page and the line."""
        return f"{self.page.relative_to(ROOT)}:{self.line}"


@dataclass(frozen=True, slots=True)
class Block:
    """A fenced code block.

    before: the preceding paragraph.
    line: the number of its first line.
    """

    language: str
    before: str
    line: int
    lines: tuple[str, ...]

    @property
    def text(self) -> str:
        """All of it."""
        return "\n".join(self.lines) + "\n"


def blocks(page: Path) -> Iterator[Block]:
    """All fenced blocks of a page."""
    lines = page.read_text().splitlines()
    fences = [number for number, line in enumerate(lines) if line.startswith("```")]
    for begin, end in zip(fences[::2], fences[1::2], strict=True):
        paragraph = "\n".join(lines[:begin]).rstrip().rpartition("\n\n")[2]
        yield Block(lines[begin].removeprefix("```"), paragraph, begin + 2, tuple(lines[begin + 1 : end]))


def commands(page: Path) -> Iterator[Typed]:
    """All commands of a page, in order. Blocks marked `sh` are left to tests/smoke, which pastes them into a shell."""
    for block in blocks(page):
        if not block.language and "\n$ " in f"\n{block.text}":
            yield from _session(page, block)
        elif not block.language and block.text.startswith("for "):
            yield Typed(page, block.line, block.text)
        elif not block.language and PROGRAMS.match(f"{block.lines[0]} "):
            yield from (Typed(page, number, line) for number, line in enumerate(block.lines, block.line))


def _session(page: Path, block: Block) -> Iterator[Typed]:
    """The commands of a block that also shows their output: they begin with `$`."""
    begins = [at for at, line in enumerate(block.lines) if line.startswith("$ ")]
    for at, end in zip(begins, [*begins[1:], len(block.lines)], strict=True):
        yield Typed(page, block.line + at, block.lines[at][2:], block.lines[at + 1 : end])


def files(page: Path) -> dict[str, str]:
    """The files that a page has readers save, by name: the name is in the first line, or in the sentence before."""
    found = {}
    for block in blocks(page):
        named = re.findall(r"^# ([\w/]+\.\w+)\n", block.text)
        named += re.findall(r"`([\w/]+\.(?:py|js|c))`[^`]*:$", block.before)
        if block.language and named and not (ROOT / named[0]).exists():  # others are files of Moot
            found[named[0]] = block.text
    return found


def sample(text: str) -> str:
    """The one sample of the manual that has this text."""
    (found,) = {block.text for page in PAGES for block in blocks(page) if text in block.text}
    return found
