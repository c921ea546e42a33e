"""Tests that indexed tables return the same rows as a scan, in insertion order, after every write and rollback."""

from __future__ import annotations

from collections.abc import Callable
from decimal import Decimal
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.documents.state import FieldOptions, Record, StateRoot, Table
from cluster.documents.state.values.index import SPARE


class Job(Record):
    name: str
    state: str = "new"
    owner: int = 0
    price: Decimal = Decimal(0)


class Note(Record):
    state: str


DECLARED: dict[str, tuple[Any, Any]] = {
    "jobs": (Table[Job], FieldOptions(key="name", index=("state", "owner", "price"))),
    "notes": (Table[Note], FieldOptions(index=("state",))),
}
names = st.sampled_from("abcdef")
states = st.sampled_from(["new", "run", "done"])
owners = st.integers(0, 2)
prices = st.sampled_from([Decimal("1.5"), Decimal("1.50"), Decimal(2), Decimal("2E0")])
writes = st.one_of(
    st.tuples(st.just("put"), names, states, owners),
    st.tuples(st.just("state"), names, states),
    st.tuples(st.just("owner"), names, owners),
    st.tuples(st.just("price"), names, prices),
    st.tuples(st.just("remove"), names),
    st.tuples(st.just("clear")),
    st.tuples(st.just("look"), states),
)


def write(table: Any, model: dict[str, list[Any]], step: tuple[Any, ...]) -> None:
    match step:
        case ("put", name, state, owner):
            table.put(Job(name, state, owner))
            model[name] = [state, owner, Decimal(0)]
        case ("state", name, state) if name in model:
            table[name].state = state
            model[name][0] = state
        case ("owner", name, owner) if name in model:
            table[name].owner = owner
            model[name][1] = owner
        case ("price", name, price) if name in model:
            table[name].price = price
            model[name][2] = price
        case ("remove", name) if name in model:
            table.remove(name)
            del model[name]
        case ("clear",):
            table.clear()
            model.clear()
        case ("look", state):
            assert [row.name for row in table.where(state=state)] == [name for name in model if model[name][0] == state]


class Undone(Exception):
    pass


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(st.lists(st.tuples(st.lists(writes, max_size=8), st.booleans()), max_size=8))
def test_an_index_matches_a_scan_after_any_writes_and_rollbacks(
    make_desk: Callable[..., Any], commands: list[tuple[list[tuple[Any, ...]], bool]]
) -> None:
    desk = make_desk(DECLARED)
    model: dict[str, list[Any]] = {}
    for steps, undone in commands:
        after = {name: list(values) for name, values in model.items()}

        def handler(root: StateRoot, steps: Any = steps, after: Any = after, undone: Any = undone) -> None:
            for step in steps:
                write(root.get("jobs"), after, step)
            if undone:
                raise Undone

        if undone:
            with pytest.raises(Undone):
                desk.run(handler)
        else:
            desk.run(handler)
            model = after
        jobs = desk.root.get("jobs")
        again = desk.reloaded().root.get("jobs")
        for state in ("new", "run", "done"):
            expected = [name for name in model if model[name][0] == state]
            assert [row.name for row in jobs.where(state=state)] == expected
            assert [row.name for row in again.where(state=state)] == expected
            for table in (jobs, again):
                first = table.find(state=state)
                assert ([first.name] if first else [], table.count(state=state)) == (expected[:1], len(expected))
            for owner in range(3):
                both = [name for name in expected if model[name][1] == owner]
                assert [row.name for row in jobs.where(state=state, owner=owner)] == both
                assert jobs.count(state=state, owner=owner) == len(both)
        for wanted in (Decimal("1.5"), 1.5, 2):
            same = [name for name in model if model[name][2] == wanted]
            assert [row.name for row in jobs.where(price=wanted)] == same
            assert [row.name for row in again.where(price=wanted)] == same
        assert [str(row.price) for row in jobs] == [str(values[2]) for values in model.values()]
        assert [row.name for row in jobs.latest(3)] == list(model)[-3:]
        by_owner = sorted(model, key=lambda name: model[name][1])
        assert [row.name for row in jobs.order_by("owner")] == by_owner
        assert [row.name for row in jobs.order_by("owner", limit=2)] == by_owner[:2]


def test_the_order_after_a_rolled_back_clear_matches_a_loaded_replica(
    make_desk: Callable[..., Any],
) -> None:
    """The numbers that restore insertion order start again after a clear; undoing it must put their counter back too."""
    table = make_desk({"jobs": (Table[Job], FieldOptions(key="name"))})

    def fill(root: StateRoot) -> None:
        for name in "abcdef":
            root.get("jobs").put(Job(name))
        root.get("jobs").remove("a")

    def clear_and_fail(root: StateRoot) -> None:
        jobs = root.get("jobs")
        jobs.clear()
        jobs.put(Job("x"))
        jobs.remove("x")
        raise Undone

    def remove_and_fail(root: StateRoot) -> None:
        root.get("jobs").remove("c")
        raise Undone

    table.run(fill)
    with pytest.raises(Undone):
        table.run(clear_and_fail)
    table.run(lambda root: root.get("jobs").put(Job("g")))
    with pytest.raises(Undone):
        table.run(remove_and_fail)
    assert [row.name for row in table.root.get("jobs")] == list("bcdefg")


@pytest.mark.parametrize(
    ("ask", "most"),
    [
        (lambda jobs: len(jobs.where(state="run")) == 10, 50),
        (lambda jobs: jobs.find(state="new").name == "1", 10),
        (lambda jobs: jobs.count(state="new") == 90, 10),
    ],
    ids=["where", "find", "count"],
)
def test_an_indexed_query_costs_the_same_whether_or_not_the_index_exists(
    make_desk: Callable[..., Any], ask: Callable[[Any], bool], most: int
) -> None:
    """Replicas differ in what they have cached; their budgets may not."""
    desk = make_desk(DECLARED)

    def fill(root: StateRoot) -> None:
        for number in range(100):
            root.get("jobs").put(Job(str(number), "new" if number % 10 else "run", number % 3))

    desk.run(fill)
    charged: list[int] = []
    costs = []
    for each in (desk, desk, desk.reloaded()):
        each.journal.charge = charged.append
        assert ask(each.root.get("jobs"))
        costs.append(sum(charged))
        charged.clear()
    assert costs == [costs[0]] * 3
    assert costs[0] < most, "it follows the rows that are given, not the table"


@pytest.mark.parametrize(
    ("index", "told"),
    [("words", "'words' is list.str., not an immutable value such as"), ("missing", "'missing' is not declared")],
)
def test_only_immutable_fields_can_be_indexed(make_desk: Callable[..., Any], index: str, told: str) -> None:
    class Item(Record):
        words: list[str]

    with pytest.raises(TypeError, match=f"the index {told}"):
        make_desk({"items": (Table[Item], FieldOptions(index=(index,)))})


def test_rows_without_a_key_are_found_by_value_too(make_desk: Callable[..., Any]) -> None:
    made = make_desk(DECLARED)

    def handler(root: StateRoot) -> None:
        notes = root.get("notes")
        first = notes.put(Note("x"))
        notes.put(Note("y"))
        notes.put(Note("x"))
        assert len(notes.where(state="x")) == 2
        first.state = "y"
        assert [row.state for row in notes.where(state="y")] == ["y", "y"]
        assert notes.find(state="y") is first
        assert notes.find(state="z") is None
        assert notes.where(state=["not", "hashable"]) == []

    made.run(handler)


def test_inserted_and_removed_rows_leave_nothing_behind(make_desk: Callable[..., Any]) -> None:
    made = make_desk(DECLARED)
    made.run(lambda root: [root.get("jobs").put(Job(name)) for name in "abcdef"])

    def busy(root: StateRoot) -> None:
        jobs = root.get("jobs")
        jobs["f"].state = "run"
        jobs["f"].state = "new"

    indexes = made.root.get("jobs")._indexes
    for looks in (0, 100):
        assert made.root.get("jobs").find(state="new").name == "a"
        for _ in range(200):
            made.run(busy)
            if looks:
                made.root.get("jobs").find(state="new")
            assert sum(first.size for first in indexes._firsts.values()) <= SPARE + 2 * 6
    assert made.root.get("jobs").find(state="new").name == "a"
