"""Code of format 4 pays for what earlier formats got for nothing. Deployed code keeps its outcomes."""

import pytest

from cluster.documents.runtime import Code
from tests.documents.state.test_loaded_or_not import after_first, code_of, run

FIELDS = """rows: Table[Row] = field.public(key="key")
    numbers: list[int] = field.public()
    scores: dict[int, int] = field.public()
    body: Text = field.public("abc")"""
FILL = "for key in range(400): self.rows.put(Row(str(key))); self.scores = dict.fromkeys(range(400), 1)"
CLASSES = """
import enum, functools, typing
from collections.abc import Sized

Numbers = list[int]

class Plain:
    size: int = 0

    def __lt__(self, other):
        return False

def helper(self, ctx):
    pass
"""


def second(statements, format):
    return run(after_first(code_of(FIELDS, FILL, f"{statements}; return ''", CLASSES, format)), "second")


@pytest.mark.parametrize(
    "statement",
    [
        "self.rows.values()",
        "-1 in self.scores.values()",
        "self.scores.update(self.scores)",
        "typing.Deque(range(800))",
        "Numbers(range(800))",
        "[][:] = range(800)",
        "enum.Enum('Suit', 'HEART')",
    ],
)
def test_only_new_code_pays_for_an_operation_that_was_free(statement):
    old, new = second(statement, 3), second(statement, 4)
    assert (old.code, new.code) == (Code.OK, Code.OK)
    assert old.steps < 20 < 100 < new.steps


@pytest.mark.parametrize(
    "statement",
    [
        "self.numbers.extend(range(400))",
        "self.numbers[:] = [1] * 400",
        "self.numbers.extend(key for key in range(400))",
        "OrderedSet(key for key in range(400))",
        "399 in (key for key in range(400))",
        "local = [1] * 400; local[:] = local[::-1]",
        "self.scores = dict.fromkeys(range(300), 2)",
    ],
)
def test_an_operation_that_had_a_price_keeps_it(statement):
    """A handler that fits its budget still fits when it is deployed again."""
    assert second(statement, 4).steps == second(statement, 3).steps > 50


@pytest.mark.parametrize(
    "statement",
    [
        "while len(self.rows.values()) > 100: self.rows.values().pop()",
        "self.numbers.extend(range(1_800_000_000_000))",
    ],
)
def test_a_runaway_over_the_state_uses_up_the_budget(statement):
    assert second(statement, 4).answer == b'{"limit":"steps"}'


@pytest.mark.parametrize(
    "statement",
    [
        "dataclasses.dataclass(Plain)",
        "functools.total_ordering(Plain)",
        "Sized.register(Plain)",
        "on.message(helper)",
    ],
)
def test_a_handler_cannot_change_a_class_or_function(statement):
    assert "changes what all documents share" in second(statement, 4).error
    assert second(statement, 3).code is Code.OK


def test_a_handler_cannot_change_a_text_behind_the_journal():
    assert "AttributeError" in second("self.body._replace(0, 1, 'x')", 4).error


@pytest.mark.parametrize("count", [1, 600, 1500])
def test_a_rollback_restores_a_text_after_any_number_of_splices(count):
    """From some number on, the text is restored as a whole."""
    splices = f"for at in range({count}): self.body.splice(at % 3, 1, 'x' * 20); raise ValueError"
    instance = after_first(code_of(FIELDS, "self.body.append('d')", splices, format=4))
    before = instance.dump(), instance.size_bytes()
    for _ in range(2):
        assert run(instance, "second").code is Code.FAILED
        assert (instance.dump(), instance.size_bytes()) == before
