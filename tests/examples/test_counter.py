"""Tests for the counter example."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from cluster.chaos import Actor, Chaos, Run, eventually, invariant, rule
from cluster.documents.runtime import Code
from cluster.examples.counter import Counter
from cluster.pytest_plugin import RunChaos


class Adders(Chaos[Counter]):
    def __init__(self) -> None:
        self.highest = 0

    @rule(weight=5)
    async def add(self, me: Actor) -> None:
        await me.add(amount=me.random.randint(1, 9))

    @rule
    async def put(self, me: Actor) -> None:
        await me.put(value=f"{me.who} {len(me.calls)}")

    @invariant
    def the_total_never_falls(self, counter: Counter) -> None:
        assert counter.total >= self.highest
        self.highest = counter.total

    @eventually
    def every_amount_counts_once(self, counter: Counter, run: Run) -> None:
        assert counter.total == sum(call.parameters["amount"] for call in run.calls("add") if call.applied)

    @eventually
    def the_word_is_one_that_somebody_has_put(self, counter: Counter, run: Run) -> None:
        assert counter.value in {call.parameters["value"] for call in run.calls("put") if call.applied} | {""}


@pytest.mark.slow
def test_no_increment_is_lost_or_counted_twice(chaos: RunChaos) -> None:
    chaos(Adders)


def test_add_answers_the_new_total_and_viewers_get_it_as_a_patch(deploy: Callable[..., Any]) -> None:
    counter = deploy("counter")
    assert counter.answer("add", "alice", amount=5) == 5
    assert counter.answer("add", "bob") == 6
    assert counter.patches() == [
        [{"op": "replace", "path": "/total", "value": 5}],
        [{"op": "replace", "path": "/total", "value": 6}],
    ]
    assert counter.view("carol") == {"total": 6, "value": ""}


def test_writing_the_same_value_is_no_change(deploy: Callable[..., Any]) -> None:
    counter = deploy("counter")
    counter.answer("put", "alice", value="x")
    outcome = counter.run("put", "alice", value="x")
    assert (outcome.code, outcome.writes, outcome.changes) == (Code.OK, b"", None)
