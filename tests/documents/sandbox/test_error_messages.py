"""Tests that error messages use the author's names for functions and types, not the sandbox's, and suggest a fix."""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest

from cluster.documents.runtime import Outcome
from cluster.errors import InvalidBundle

TOP = """
import math
CONST = [1]
class Row(Record):
    names: list[str] = []
    scores: dict[str, int] = {}
"""
WORDS = {
    "print(1, color=2)": "print()",
    "sum(1, 2, 3, 4)": "sum()",
    "sorted()": "sorted()",
    "int(1, 2, 3)": "int()",
    "'a'.join()": "join()",
    "[].index()": "index()",
    "math.comb(1)": "comb()",
    "isinstance(1)": "isinstance()",
    "len(map(str, [1]))": "'iterator'",
    "len(one for one in [1])": "'iterator'",
    "Row().names + 3": "'list'",
    "Row().names.push(3)": "'list'",
    "Row().names.append()": "list.append()",
    "-Row().scores": "'dict'",
    "CONST.push(1)": "'list'",
}


@pytest.mark.parametrize("line", WORDS)
def test_interpreter_messages_use_the_authors_names(handler: Callable[..., Outcome], line: str) -> None:
    told = handler(line, top=TOP).error.rpartition("\n")[2]
    assert WORDS[line] in told
    assert not re.search(r"\b_|guarded|locals|Lazy|List|Dict|Const", told)


STORED = {
    "Row().names = map(str, range(3))": "Row.names: expected list[str], got iterator: write list(items)",
    "Row().names = {'a'}": "Row.names: expected list[str], got set: write list(items)",
    "Row().mood = 'calm'": "Row.mood: expected Mood, got str: write Mood(value), or a member such as Mood.CALM",
}


@pytest.mark.parametrize("line", STORED)
def test_a_value_of_the_wrong_type_is_reported_with_a_fix(handler: Callable[..., Outcome], line: str) -> None:
    mood = "from enum import StrEnum\nclass Mood(StrEnum):\n    CALM = 'calm'\n"
    told = handler(line, top=f"{mood}{TOP}    mood: Mood = Mood.CALM\n").error.rpartition("\n")[2]
    assert told == f"TypeError: {STORED[line]}"


ROW = "class Row(Record):\n    n: int"
REFUSED = {
    f"@dataclass(order=True)\n{ROW}": "Row is a Record, which has no ordering; remove @dataclass",
    f"@dataclass(frozen=True)\n{ROW}": "Row is a Record, which cannot be frozen; remove either",
    f"@dataclass\n{ROW}": "Row is a Record, which already provides the features of @dataclass",
    "@dataclass(frozen=True)\nclass Row(Generic[T]):\n    n: int\nclass Rows(Record):\n    row: Row[int]": (
        "Row[int] cannot be stored; generic classes are not supported: define a class with concrete types"
    ),
    "class Extra:\n    @on.message\n    def add(self, ctx: Command, n: int, who: Person) -> int:\n        return n": (
        "nothing defines Person when the code runs; define it, or import it outside of `if TYPE_CHECKING:`"
    ),
}


@pytest.mark.parametrize("declared", REFUSED)
def test_an_invalid_declaration_has_one_finding_with_the_reason(stage: Callable[..., object], declared: str) -> None:
    head = (
        "from __future__ import annotations\nfrom dataclasses import dataclass\n"
        "from typing import TYPE_CHECKING, Generic, TypeVar\nfrom cluster import Command, Document, Record, anyone, on\n"
        "if TYPE_CHECKING:\n    from cluster import Principal as Person\nT = TypeVar('T')\n"
    )
    bases = "Extra, Document" if "Extra" in declared else "Document"
    with pytest.raises(InvalidBundle) as refused:
        stage(f"{head}{declared}\nclass Stage({bases}):\n    gate = anyone\n")
    assert REFUSED[declared] in refused.value.message
    assert len(refused.value.message.splitlines()) == 1
