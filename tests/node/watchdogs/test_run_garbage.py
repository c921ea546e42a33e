"""Tests that the cycles of a paused run are freed when it ends, while the heap that collections visit stays small."""

import builtins
import gc
import random
import weakref
from collections import deque
from itertools import repeat
from types import FunctionType, SimpleNamespace

import pytest

from cluster.documents.discarded import DISCARDED
from cluster.documents.fibers import FIBERS, pausable
from cluster.documents.meter import METER, pause_point
from cluster.node.watchdogs import run_garbage
from cluster.node.watchdogs.gc_schedule import YOUNG_EVERY_MS, GcScheduler
from cluster.shard.scheduling.busy import BusyCommand
from tests.documents.conftest import Stage
from tests.documents.pauses import paused, pausing
from tests.seeds import seeds

BOUND = 500
SHEET = """
from cluster import Command, Document, Record, anyone, field, on
class Row(Record):
    cents: int
class Sheet(Document):
    gate = anyone
    rows: list[Row] = field.public([])
    cells: list[int] = field.public([])
    totals: dict[int, int] = field.public({})
    @on.message
    def fill(self, ctx: Command, count: int) -> None:
        self.rows = [Row(0) for _ in range(count)]
        self.cells = [0] * count
        self.totals = {n: 0 for n in range(count)}
    @on.message
    def edit(self, ctx: Command) -> None:
        for n, row in enumerate(self.rows):
            row.cents += 1
            self.cells[n] += 1
            self.totals[n] += 1
"""


class Move:
    def __init__(self, parent=None):
        self.parent = parent
        self.children = []
        if parent is not None:
            parent.children.append(self)


def build(slices, width):
    root = Move()
    for _ in range(slices):
        for _ in range(width):
            Move(root)
        pause_point()
    return weakref.ref(root)


as_author = FunctionType(build.__code__, {**globals(), "__builtins__": {**vars(builtins), "@meter": METER}})


@pausable
def run(function, *arguments):
    return function(*arguments)


class Node:
    def __init__(self):
        self.collector = GcScheduler()
        self.now_ms = 0
        self.kept = []

    def turn(self):
        self.kept.append([[] for _ in range(50)])
        self.now_ms += 60_000
        self.collector.after_turn(self.now_ms)

    def finish(self, fiber):
        self.turn()
        while not FIBERS.resume(fiber):
            self.turn()
        self.turn()
        return fiber.outcome()


@pytest.fixture
def node(monkeypatch):
    monkeypatch.setattr(run_garbage, "UNFROZEN_MAX", BOUND)
    monkeypatch.setattr(run_garbage, "OUTLIVED_MAX", BOUND)
    gc.freeze()  # so that the first collection need not visit the heap of the whole test run
    node = Node()
    node.collector.start(1 << 50)
    try:
        with pausing():
            yield node
    finally:
        node.collector.stop()
        gc.unfreeze()


@pytest.mark.parametrize(("function", "width"), [(as_author, BOUND), (build, 10)], ids=["author", "small"])
def test_the_cycles_of_a_run_are_freed_when_it_ends(node, function, width):
    assert node.finish(paused(run, function, 3, width))() is None
    assert len(gc.get_objects()) < 100, "everything else is frozen"


def test_a_large_state_is_frozen_while_it_is_built(node):
    fiber = paused(run, build, 20, 100)
    while not FIBERS.resume(fiber):
        node.turn()
        assert len(gc.get_objects()) < 2 * BOUND


def test_the_turn_that_ends_a_bulk_edit_and_starts_its_patch_has_no_collection(node, monkeypatch):
    edit = paused(run, as_author, 1, 10)
    node.turn()
    assert FIBERS.resume(edit)
    patch = paused(run, build, 1, 10)
    monkeypatch.setattr(DISCARDED, "waiting", deque([repeat(None)]))

    node.collector.after_turn(node.now_ms + YOUNG_EVERY_MS)
    root = edit.outcome()
    assert root() is not None
    node.collector.after_turn(node.now_ms + 2 * YOUNG_EVERY_MS)
    assert root() is None, "the collection waits only briefly"
    node.finish(patch)


def test_no_collection_visits_the_writes_of_a_bulk_edit(node):
    sheet = Stage(SHEET)
    sheet.create()
    sheet.answer("fill", count=BOUND)
    node.turn()
    live = SimpleNamespace(instance=sheet.instance, tree=sheet.instance.tree)
    busy = BusyCommand(live, paused(run, sheet.answer, "edit"), 1, 0.0, None)
    busy.hide()
    while not busy.resume(50):
        node.collector._runs.collect(0)
        assert len(gc.get_objects()) < BOUND
    busy.fiber.outcome()
    assert sheet.view()["cells"] == [1] * BOUND


@pytest.mark.parametrize("holder", ["cache", "error"])
def test_objects_that_outlast_the_authors_frames_are_freed_too(node, holder):
    def keep():
        root = Move()
        for _ in range(BOUND):
            Move(root)
        return root

    def commit():
        if holder == "cache":
            METER.kept = {"tree": keep()}
            pause_point()
            return weakref.ref(METER.kept["tree"])
        try:
            raise ValueError(keep())
        except ValueError as error:
            pause_point()
            return weakref.ref(error.args[0])

    assert node.finish(paused(run, commit))() is None


def test_the_last_resort_spares_the_objects_of_paused_runs(node, monkeypatch):
    monkeypatch.setattr(gc, "unfreeze", lambda: None)
    fiber = paused(run, as_author, 3, 10)
    node.turn()
    node.collector._collect_all(0, node.now_ms)
    monkeypatch.undo()
    assert node.finish(fiber)() is None


@pytest.mark.parametrize("seed", seeds(range(3)))
def test_runs_that_always_overlap_leave_no_garbage_and_let_the_rest_be_frozen(node, seed):
    source = random.Random(seed)
    fibers = []
    for _ in range(300):
        while len(fibers) < 3:
            fibers.append(paused(run, as_author, source.randint(1, 4), source.choice((1, 20, BOUND // 2))))
        fiber = fibers.pop(0)
        has_ended = FIBERS.resume(fiber)
        node.turn()
        if has_ended:
            assert fiber.outcome()() is None
        else:
            fibers.append(fiber)
    owned = sum(type(each) is Move for each in gc.get_objects())
    unfrozen = set(map(id, gc.get_objects()))
    assert owned, "some runs are still paused"
    assert not any(id(each) in unfrozen for each in node.kept[:200])
