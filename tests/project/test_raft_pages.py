"""Tests that each known pitfall of Raft and gossip, and each claim of the Raft paper, has a test that names it."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]
INTERNALS = TESTS.parent / "docs" / "internals"
CLAIMS = TESTS / "raft" / "paper.md"
SECTIONS = ["5.1", "5.2", "5.3", "5.4.1", "5.4.2", "5.4.3", "5.5", "5.6", "6", "7", "8", "figure 2", "figure 3", "figure 13"]

CLAIM = re.compile(r"^\| ((?:figure )?[0-9.]+) \| .+ \| ([^|]+) \|$", re.MULTILINE)
SHOWN = re.compile(r"`([a-z_/]+\.(?:py::\w+|txt))`")
NUMBERS = re.compile(r"[Tt]raps? ((?:\d+|,|and|to|or| )+)")


def traps_of(page: str) -> list[int]:
    """The numbers of the traps that a page explains."""
    return [int(trap) for trap in re.findall(r"^\| (\d+) \|", (INTERNALS / page).read_text(), re.MULTILINE)]


def traps_in(text: str) -> set[int]:
    """`trap 3`, `traps 3 and 5`, `traps 3, 5`, `traps 40 to 49`."""
    found: set[int] = set()
    for numbers in NUMBERS.findall(" ".join(text.replace("#", " ").split())):
        found |= {int(number) for number in re.findall(r"\d+", numbers)}
        for first, last in re.findall(r"(\d+) to (\d+)", numbers):
            found |= set(range(int(first), int(last) + 1))
    return found


def names(text: str, section: str) -> bool:
    """Whether a docstring names `5.4.2`, or `figure 2`, or the paper's section `6`."""
    if section.startswith("figure"):
        return re.search(rf"\bfigure {section.split()[1]}\b", text, re.IGNORECASE) is not None
    if "." not in section:
        return re.search(rf"\b[Pp]aper (?:[0-9.]+(?:,| and) )*{section}(?![0-9.]\d)", text) is not None
    return re.search(rf"(?<![0-9.]){re.escape(section)}(?!\.?\d)", text) is not None


@cache
def docstrings(path: Path) -> dict[str, str]:
    top = ast.parse(path.read_text()).body
    members = [member for node in top if isinstance(node, ast.ClassDef) for member in node.body]
    functions = (node for node in (*top, *members) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef))
    return {function.name: ast.get_docstring(function) or "" for function in functions}


def comments(story: Path) -> str:
    """The comments of a scenario."""
    return "\n".join(line for line in story.read_text().splitlines() if line.startswith("#"))


def said_by(shown: str) -> str:
    """The docstring of a test, the comments of a scenario."""
    name, _, test = shown.partition("::")
    path = TESTS / name
    assert path.is_file(), f"{name} does not exist"
    if not test:
        return comments(path)
    assert test in docstrings(path), f"{name} has no {test}"
    return docstrings(path)[test]


def said_in(*folders: str) -> Iterator[str]:
    """The docstrings of the tests and the comments of the scenarios in these folders that may name a trap."""
    for folder in folders:
        for path in sorted((TESTS / folder).rglob("test_*.py")):
            if re.search("[Tt]rap", path.read_text()):  # parsing every file would be slow
                yield from (text for name, text in docstrings(path).items() if name.startswith("test_"))
        yield from (comments(path) for path in sorted((TESTS / folder / "scenarios").glob("*.txt")))


@pytest.mark.parametrize(
    ("page", "last", "folders"),
    [("raft-traps.md", 54, ("raft", "node/core", "foundation/session", "shard")), ("gossip.md", 28, ("gossip",))],
)
def test_every_trap_is_explained_and_has_tests_that_name_it(page: str, last: int, folders: tuple[str, ...]) -> None:
    assert traps_of(page) == list(range(1, last + 1))
    assert set().union(*map(traps_in, said_in(*folders))) == set(range(1, last + 1))


def claims() -> list[tuple[str, list[str]]]:
    return [(section, SHOWN.findall(shown)) for section, shown in CLAIM.findall(CLAIMS.read_text())]


def test_every_section_of_the_paper_has_a_row() -> None:
    assert set(SECTIONS) - {section for section, _ in claims()} == set()


@pytest.mark.parametrize(("section", "shown"), claims())
def test_the_evidence_for_a_claim_exists_and_names_its_section(section: str, shown: list[str]) -> None:
    assert shown, f"nothing shows this claim of {section}"
    silent = [one for one in shown if not names(said_by(one), section)]
    assert not silent, f"these do not name {section}"


def test_numbers_of_traps_and_sections_are_understood() -> None:
    assert traps_in("Traps 12, 23 and 40 to 43 at once; trap 9.") == {9, 12, 23, 40, 41, 42, 43}
    assert names("Paper 5.2 and 6: a vote", "6")
    assert not names("Paper 6.4: a read", "6")
    assert not names("Thesis 4.2.3", "4.2")
