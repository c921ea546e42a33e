"""Tests for `with` statements in handlers: which exceptions `__exit__` may suppress."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from cluster.documents.runtime import Code, Settings

TOP = """
class Swallow:
    def __enter__(self):
        return self
    def __exit__(self, kind, error, traceback):
        return True

def deeper(n):
    return deeper(n + 1)
"""


@pytest.mark.parametrize(
    ("body", "limit"),
    [
        ("with Swallow():\n    while True:\n        pass", b"steps"),
        ("with Swallow():\n    deeper(0)", b"depth"),
        ("from contextlib import suppress\nwith suppress(Exception):\n    deeper(0)", b"depth"),
    ],
)
def test_no_context_manager_keeps_a_command_alive_after_its_budget_is_spent(
    handler: Callable[..., Any], body: str, limit: bytes
) -> None:
    outcome = handler(f"{body}\nself.title = 'went on'", Settings(steps_max=20_000), TOP)
    assert (outcome.code, limit in outcome.answer) == (Code.BUDGET, True)


def test_calls_can_be_as_deep_after_a_context_as_before(handler: Callable[..., Any]) -> None:
    body = """
    def down(n):
        return n and down(n - 1)
    def fail(n):
        if not n:
            raise ValueError
        fail(n - 1)
    for _ in range(9):
        with Swallow():
            fail(40)
    return down(40)
    """
    assert handler(body, None, TOP, "int").answer == b"0"


def test_an_invalid_context_manager_is_reported(handler: Callable[..., Any]) -> None:
    assert "TypeError: 'list' object does not support the context manager protocol" in handler("with [1]:\n    pass").error
