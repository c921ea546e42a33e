"""A document's estimated memory follows its real memory, and reference counting alone frees it."""

from __future__ import annotations

import gc
import tracemalloc

import pytest

from cluster.documents.runtime import Code, Invocation
from cluster.documents.state.footprint import overhead
from cluster.documents.state.node import Node
from cluster.documents.views.evaluator import SHARED_VIEWS_BYTES_MAX
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import Stage, loaded

ALICE = Principal("alice", "acme")
SOURCE = """
from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from uuid import UUID
from cluster import Blob, Command, Document, OrderedSet, Principal, Record, Table, Tally, Text, anyone, field, on, read

class Row(Record):
    id: int = 0
    done: bool = False

class Task(Record):
    title: str
    tags: list[str]
    rows: list[Row]

@dataclass(frozen=True)
class Point:
    x: float
    name: str

class Shape(Document):
    gate = anyone
    value: {declared}

    @on.message
    def fill(self, ctx: Command) -> None:
        {fill}
"""
SHAPES = {
    "a long string": ("str = ''", "self.value = 'a' * 200_000"),
    "a long string with one emoji": ("str = ''", "self.value = 'a' * 200_000 + chr(0x1F600)"),
    "Chinese text": ("list[str]", "self.value = [chr(0x4E00 + n) * 500 for n in N(100)]"),
    "short strings": ("list[str]", "self.value = [f'w{n}' for n in N(2000)]"),
    "one long string among short ones": ("list[str]", "self.value = ['a' * 200_000, *[f'w{n}' for n in N(500)]]"),
    "bytes": ("bytes = b''", "self.value = b'a' * 200_000"),
    "integers": ("list[int]", "self.value = [1000 + n for n in N(2000)]"),
    "decimals": ("list[Decimal]", "self.value = [Decimal(n) for n in N(500)]"),
    "times": ("list[datetime]", "self.value = [ctx.now + timedelta(seconds=n) for n in N(1000)]"),
    "UUIDs": ("list[UUID]", "self.value = [UUID(int=2**100 + n) for n in N(500)]"),
    "principals": ("list[Principal]", "self.value = [Principal(f'u{n}', 'acme') for n in N(500)]"),
    "tuples": ("list[tuple[int, str]]", "self.value = [(1000 + n, f'w{n}') for n in N(500)]"),
    "frozen values": ("list[Point]", "self.value = [Point(n / 3, f'w{n}') for n in N(500)]"),
    "empty lists": ("list[list[int]]", "self.value = [[] for n in N(500)]"),
    "a dict": ("dict[str, float]", "self.value = {f'w{n}': n / 3 for n in N(1000)}"),
    "nested dicts": ("dict[str, dict[str, Row]]", "self.value = {f'w{n}': {f'v{m}': Row() for m in N(20)} for n in N(20)}"),
    "a set": ("OrderedSet[str]", "self.value = OrderedSet(f'w{n}' for n in N(1000))"),
    "optional records": ("list[Row | None]", "self.value = [Row() if n % 2 else None for n in N(512)]"),
    "a record": ("Task | None = None", "self.value = Task(title='a', tags=['b'], rows=[Row() for n in N(300)])"),
    "a table": ("Table[Row]", "[self.value.put(Row()) for n in N(300)]"),
    "nested rows": ("Table[Task]", "[self.value.put(Task(title=f'w{n}', tags=['a', 'b'], rows=[Row()])) for n in N(100)]"),
    "an index": ("Table[Row] = field.private(key='id', index=('done',))", "[self.value.put(Row(id=n)) for n in N(300)]"),
    "a text": ("Text", "self.value.splice(0, 0, 'a' * 200_000)"),
    "short texts": ("list[Text]", "self.value = [Text(f'w{n}') for n in N(100)]"),
    "tallies": ("dict[str, Tally]", "self.value = {f'w{n}': Tally() for n in N(300)}"),
    "inline files": ("list[Blob]", "self.value = [Blob(bytes([n]) * 20_000) for n in N(10)]"),
}


def filled(shape):
    declared, fill = SHAPES[shape]
    stage = Stage(SOURCE.format(declared=declared, fill=fill.replace("N(", "range(")))
    stage.create()
    stage.answer("fill")
    return stage


@pytest.fixture
def without_collector():
    gc.freeze()  # hides the objects of other tests
    gc.disable()
    yield
    gc.enable()
    gc.unfreeze()


def nodes() -> int:
    return sum(isinstance(each, Node) for each in gc.get_objects())


@pytest.mark.parametrize("shape", SHAPES)
def test_a_loaded_document_takes_about_its_estimate_and_is_freed_without_the_collector(shape, without_collector):
    stage = filled(shape)
    state, before = stage.instance.dump(), nodes()
    tracemalloc.start()
    try:
        instance = stage.program.load(DocumentId("stage", "two"), state)
        estimate = instance.memory_bytes()
        instance.dump()  # strings keep their encoded form
        taken = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert 0.75 < estimate / taken < 2, (estimate, taken)
    instance.view(ALICE)
    del instance
    assert nodes() == before


def test_an_upgrade_frees_the_old_state_and_keeps_what_it_moved(without_collector):
    stage = filled("nested rows")
    source = SOURCE.format(declared=SHAPES["nested rows"][0], fill="next(iter(self.value)).rows[0].done = True")
    program, before = loaded(source.replace("done: bool = False", "done: bool = False\n    new: int = 1")), nodes()
    invocation = Invocation("", b"{}", ALICE, 1_700_000_000_000, bytes(32), 9)
    instance, _ = program.upgrade(DocumentId("stage", "one"), stage.instance.dump(), stage.program, invocation)
    outcome = instance.run(Invocation("fill", b"{}", ALICE, 1_700_000_000_000, bytes(32), 10))
    assert (outcome.code, outcome.changes.fields) == (Code.OK, {"value"})
    del instance, outcome
    assert nodes() == before


def test_cached_views_are_counted_and_bounded_in_bytes():
    view = "pass\n    @read.view\n    def page(self, number: int = 0) -> str:\n        return 'a' * 500_000"
    stage = Stage(SOURCE.format(declared="int = 0", fill=view))
    stage.create()
    for number in range(20):
        stage.instance.view(ALICE, stage.instance.arguments(b'{"page":{"number":%d}}' % number))
    assert SHARED_VIEWS_BYTES_MAX / 2 < stage.instance.memory_bytes() <= SHARED_VIEWS_BYTES_MAX


@pytest.mark.parametrize("made", ["Row()", "Point(0.5, 'w')"])
def test_the_estimate_does_not_depend_on_how_many_instances_the_process_has_created(made):
    """Otherwise a simulated run would depend on the runs before it."""
    source = SOURCE.format(declared=f"{made.partition('(')[0]} | None = None", fill=f"self.value = None; self.value = {made}")
    stage = Stage(f"{source}\n# with classes that no other test has used\n")
    stage.create()
    sizes = set()
    for _ in range(40):
        stage.answer("fill")
        value = stage.instance._root.raw("value")
        vars(value)  # a copy creates the `__dict__` of a frozen value too
        sizes.add(overhead(value))
    assert len(sizes) == 1
