"""Tests for `copy.deepcopy` of objects whose classes the author defines."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from cluster.documents.runtime import Code, Outcome
from tests.documents.state.residency import agreed, code_of

NODE = """
import copy
class Node:
    def __init__(self, before):
        self.before = before
"""


@pytest.mark.parametrize("held", ["{}", "[{}]", "({},)", "{{0: {}}}"])
def test_a_long_chain_of_objects_is_copied(handler: Callable[..., Outcome], held: str) -> None:
    """Reaching the interpreter's recursion limit would halt the shard."""
    inside = "" if held == "{}" else "[0]"
    body = f"""
        last = None
        for _ in range(1000):
            last = Node({held.format("last")})
        made, count = copy.deepcopy(last), 0
        while made is not None:
            assert made is not last
            made, last, count = made.before{inside}, last.before{inside}, count + 1
        return count
    """
    outcome = handler(body, top=NODE, result="int")
    assert (outcome.code, outcome.answer) == (Code.OK, b"1000"), outcome.error


def test_a_copy_has_the_cycles_of_its_original(handler: Callable[..., Outcome]) -> None:
    body = """
        first = Node(None)
        first.before = [Node(first), first]
        made = copy.deepcopy(first)
        return made is not first and made.before[0].before is made and made.before[1] is made
    """
    assert handler(body, top=NODE, result="bool").answer == b"true"


COPIED = {
    "a chain": ("last = None; for _ in range(500): last = Node(last)", "deepcopy"),
    "small lists": ("last = Node([[] for _ in range(500)])", "deepcopy"),
    "a long key": ("last = Node({(0,) * 5000: 1})", "deepcopy"),
    "attributes": ("last = Node(0); " + "; ".join(f"last.a{number} = 0" for number in range(500)), "copy"),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", COPIED)
@pytest.mark.parametrize("format", [2, 3])
def test_a_copy_is_charged_for_the_contents_of_an_object(name: str, format: int) -> None:
    """Older code keeps its steps."""
    made, how = COPIED[name]
    bodies = (f"{made}; {copied}; return ''" for copied in ("pass", f"copy.{how}(last)"))
    without, once = (agreed(code_of("count: int = field.public(0)", "pass", body, NODE, format)) for body in bodies)
    assert once.code is Code.OK, once.error
    assert (once.steps - without.steps >= 500) is (format == 3)
