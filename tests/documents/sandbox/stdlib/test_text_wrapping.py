"""Tests for `textwrap` in documents: it is identical on every Python, and is charged before it allocates memory."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from cluster.documents.runtime import Code
from cluster.documents.sandbox.stdlib.text_wrapping import wrap

TOP = "from heapq import merge\nfrom textwrap import dedent, fill, indent, shorten, wrap"


def test_a_space_before_a_word_that_is_broken_stays_as_in_the_oldest_python() -> None:
    assert wrap("a bcd", 2) == ["a ", "bc", "d"]
    assert wrap("a bcd", 2, break_long_words=False) == ["a", "bcd"]


def test_letters_known_only_to_newer_pythons_are_not_letters_and_are_unchanged() -> None:
    newer = "\U00011f04" * 2  # letters since Unicode 15
    assert wrap("xy abcd-ef", 8) == ["xy abcd-", "ef"], "a line may end at a hyphen between letters"
    assert wrap(f"xy ab{newer}-ef \ufffd{newer}", 8) == ["xy", f"ab{newer}-ef", f"\ufffd{newer}"]


@pytest.mark.parametrize(
    "body",
    [
        "wrap('\\t' * 1000, tabsize=10**9)",
        "fill('a ' * 10_000, 10, subsequent_indent=' ' * 100_000)",
        "fill('a' * 500_000, 1)",
        "indent('a\\n' * 10_000, ' ' * 100_000)",
        "shorten('a ' * 1_000_000, 10)",
        "list(merge(iter(int, 1), [1]))",
    ],
)
def test_work_and_memory_are_charged_in_advance(handler: Callable[..., Any], body: str) -> None:
    outcome = handler(body, top=TOP)
    assert outcome.code is Code.BUDGET, outcome.error
