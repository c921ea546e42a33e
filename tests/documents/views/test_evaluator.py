"""Tests that the evaluator caches results until their inputs are written, and that a failed or aborted read shows nothing."""

from __future__ import annotations

from collections.abc import Callable
from itertools import product
from types import SimpleNamespace
from typing import Any

import pytest

from cluster.documents.guards.origins import Check
from cluster.documents.meter import METER
from cluster.documents.quarantine import ReadAborted
from cluster.documents.state.footprint import overhead
from cluster.documents.views import evaluator as evaluation
from cluster.documents.views import visible_rows
from cluster.documents.views.evaluator import FAILURES_MAX, POLICY_RESULT_BYTES, Evaluator
from cluster.documents.views.visible_blobs import REFERENCE_BYTES
from cluster.documents.views.visible_rows import CALL_STEPS, SEEN_ROW_BYTES, VIEWER_ROWS
from cluster.ids import Principal
from tests.documents.albums import name_of
from tests.documents.conftest import Stage
from tests.documents.views.followers import ALICE, ROWS, Follower

ALBUM = """
from cluster import Blob, Command, Document, Principal, Record, Table, anyone, field, latest, on, read

class Photo(Record):
    number: int
    picture: Blob

class Sealed(Record):
    @read.policy
    def is_owner(self, who: Principal) -> bool:
        return who.agent == self.owner

    owner: str = field.visible(is_owner)

class Album(Document):
    gate = anyone
    photos: Table[Photo] = field.public(key="number")
    last: list[Blob] = field.public()

    @read.policy
    def is_ann(self, who: Principal) -> bool:
        return who.agent == "ann"

    @read.policy
    def may_see(self, photo: Photo, who: Principal) -> bool:
        return photo.number == len(who.agent)

    @on.message
    def put(self, ctx: Command, texts: str, clears: bool) -> None:
        if clears:
            self.photos.clear()
        self.last = [Blob(text.encode(), "image/png") for text in texts]
        for number, picture in enumerate(self.last):
            self.photos.put(Photo(number, picture))
"""


class Reads:
    """A stand-in for the quarantine that counts reads, and aborts them on request."""

    def __init__(self) -> None:
        self.count, self.abort = 0, False

    def run(self, read: object, action: Callable[[], Any]) -> Any:
        self.count += 1
        if self.abort:
            raise ReadAborted("time", "too slow")
        return action()


@pytest.fixture
def reads(monkeypatch: pytest.MonkeyPatch) -> Reads:
    monkeypatch.setattr(evaluation, "QUARANTINE", made := Reads())
    return made


@pytest.fixture
def document(stage: Callable[..., Stage]) -> Stage:
    made = stage(ROWS + "\n    @read.view\n    def length(self) -> int:\n        return len(self.text)\n")
    made.answer("put", name="a", owner=str(ALICE))
    return made


@pytest.fixture
def evaluator(document: Stage) -> Evaluator:
    return document.instance._evaluator


def test_an_aborted_member_is_absent_until_it_can_be_computed(document: Stage, reads: Reads) -> None:
    follower = Follower(document, ALICE)
    reads.abort = True
    for shown, text in [(False, "one"), (True, "two")]:
        follower.after(document.run("write", name="a", text=text), document.run("show", shown=shown, text=text))
        assert {name: list(value) for name, value in follower.view.items()} == {"-errors": ["rows", "newest", "length"]}
    reads.abort = False
    assert list(document.view()) == ["rows", "newest", "text", "length"]
    follower.after(document.run("drop", name="a"))


@pytest.mark.parametrize("is_written", [False, True])
def test_an_aborted_preparation_fails_one_view_of_the_same_state(document: Stage, reads: Reads, is_written: bool) -> None:
    reads.abort = True
    assert [document.instance.prepare(ALICE) for _ in range(3)] == [True] * 3
    assert reads.count == 2, "once for each table"
    reads.abort = False
    if is_written:
        document.answer("show", shown=True, text="new")
    assert ("rows" in document.view()) == is_written
    assert list(document.view()["rows"]) == ["a"]


def test_an_event_is_hidden_if_its_policy_fails_or_is_aborted(evaluator: Evaluator, reads: Reads) -> None:
    event = evaluator.rows("rows")["a"]
    assert evaluator.admits_event(Check(lambda *_: True, "events", event), ALICE)
    assert not evaluator.admits_event(Check(lambda *_: 1 // 0, "events", event), ALICE)
    reads.abort = True
    assert not evaluator.admits_event(Check(lambda *_: True, "events", event), ALICE)
    assert len(evaluator.take_failures()) == 2


@pytest.mark.parametrize("remember", [Evaluator.remember, Evaluator.remember_for_command])
def test_a_result_is_remembered_until_its_input_is_written(document: Stage, evaluator: Evaluator, remember: Any) -> None:
    runs = []

    def initial() -> str:
        runs.append(evaluator.document.text)
        return runs[-1][0]

    for text in ("one", "", "two"):
        document.answer("show", shown=True, text=text)
        for name in "bc":
            assert remember(evaluator, "initial", initial, "failed", 0) == (text[:1] or "failed")
            document.answer("put", name=name, owner=str(ALICE))
    assert (runs, len(evaluator.take_failures())) == (["one", "", "two"], 1)


def test_policy_results_are_cached_up_to_a_limit(evaluator: Evaluator, reads: Reads, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(evaluation, "POLICY_RESULTS_MAX", 3)
    policy = type(evaluator.document).may_look
    for name, runs, cached in [("a", 1, 1), ("b", 2, 2), ("a", 2, 2), ("c", 3, 3), ("d", 4, 1)]:
        assert evaluator.allows(policy, Principal(name, "acme"))
        assert (reads.count, evaluator.memory_bytes) == (runs, cached * POLICY_RESULT_BYTES)


def test_access_throughout_an_interval_is_certain_unless_it_may_have_changed_twice(evaluator: Evaluator) -> None:
    policy = type(evaluator.document).may_look
    evaluator.allows(policy, ALICE)
    for count, field, is_certain in [(0, "shown", True), (1, "shown", True), (2, "shown", False), (2, "text", True)]:
        assert evaluator.was_admitted(SimpleNamespace(changes=[None] * count, fields={field}), policy) == is_certain


def test_failures_are_reported_without_repeats_and_up_to_a_limit(evaluator: Evaluator) -> None:
    for number in range(4 * FAILURES_MAX):
        evaluator.record_failure("view", ReadAborted("time", f"failure {number // 2}"))
    assert [each.error for each in evaluator.take_failures()] == [f"failure {number}" for number in range(FAILURES_MAX)]


def test_only_viewers_at_the_same_position_share_an_interval(document: Stage, evaluator: Evaluator) -> None:
    changes = [document.run("put", name=name, owner=str(ALICE)).changes for name in "bcd"]
    for first, second in product(range(4), repeat=2):
        assert (evaluator.interval(changes[first:]) is evaluator.interval(changes[second:])) == (first == second)


def test_writes_are_tracked_from_each_mark(document: Stage, evaluator: Evaluator) -> None:
    first = evaluator.mark()
    document.answer("show", shown=False, text="new")
    second = evaluator.mark()
    document.answer("drop", name="a")
    written = [evaluator.written_since(mark) for mark in (first, second, evaluator.mark())]
    assert written == [{"shown", "text", "rows", "newest"}, {"rows", "newest"}, set()]


def test_memory_is_the_sum_of_the_caches(document: Stage, evaluator: Evaluator) -> None:
    document.view()
    shared = evaluator.part("length", ALICE, evaluator.arguments(b""))
    assert shared.memory_bytes() == len("5") + overhead(5)
    assert evaluator.viewers.memory_bytes == SEEN_ROW_BYTES * (VIEWER_ROWS + 1), "only the table with a window is cached"
    assert evaluator.memory_bytes == POLICY_RESULT_BYTES + shared.memory_bytes() + evaluator.viewers.memory_bytes


@pytest.mark.parametrize(("spare", "per_slice"), [(-1, 2), (0, 2), (1, 3)])
def test_a_slice_ends_with_the_row_that_uses_up_its_steps(
    document: Stage, evaluator: Evaluator, reads: Reads, monkeypatch: pytest.MonkeyPatch, spare: int, per_slice: int
) -> None:
    assert evaluator.steps == 0
    evaluator.prepare(Principal("bob", "acme"))
    monkeypatch.setattr(visible_rows, "SLICE_STEPS", 2 * (CALL_STEPS + evaluator.steps // reads.count) + spare)
    for text in ("new rows", "written rows", "written again"):
        for name in "abcdefg":
            document.answer("put", name=name, owner=str(ALICE), text=text)
        reads.count = 0
        assert [(evaluator.prepare(ALICE), reads.count) for _ in range(2)] == [(False, per_slice), (False, 2 * per_slice)]
        assert (len(document.view()["rows"]), evaluator.is_slow(ALICE)) == (7, False)


def test_a_policy_that_returns_despite_an_exceeded_limit_denies(evaluator: Evaluator) -> None:
    def policy(*_: object) -> bool:
        METER.limit = "steps"
        return True

    assert not evaluator.allows(policy, ALICE)


def test_rows_keep_their_order_when_their_policy_runs_in_a_later_slice(
    document: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(visible_rows, "SLICE_STEPS", 1)
    for name in "bc":
        document.answer("put", name=name, owner=str(ALICE))
    for names in product("abc", repeat=2):
        for name in names:
            document.answer("write", name=name, text="".join(names))
        assert list(document.view()["newest"]["rows"]) == ["b", "c"]


def test_a_field_without_a_value_is_absent(document: Stage, evaluator: Evaluator, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Evaluator, "is_set", lambda *_: False)
    assert (evaluator.prepare(ALICE), list(document.view())) == (True, ["length"])


@pytest.mark.parametrize(
    ("declared", "classes"),
    [
        ("Table[Photo] = field.public(window=latest(2))", 1),
        ("Table[Photo] = field.visible(is_ann, window=latest(2))", 2),
        ("list[Photo] = field.visible(is_ann)", 2),
        ("Table[Photo] = field.visible(may_see)", 3),
        ("Table[Sealed] = field.public()", 3),
        ("list[Sealed] = field.public()", 3),
    ],
)
def test_viewers_share_a_view_only_if_no_policy_can_distinguish_them(
    stage: Callable[..., Stage], declared: str, classes: int
) -> None:
    instance = stage(f"{ALBUM}\n    more: {declared}\n").instance
    assert len({instance.visibility_class(Principal(name, "acme")) for name in ("ann", "ben", "cem")}) == classes


def test_the_index_of_blobs_counts_only_current_references(stage: Callable[..., Stage]) -> None:
    album = stage(ALBUM)
    evaluator = album.instance._evaluator
    for texts, clears, held in [("aba", False, "aba"), ("c", False, "cba"), ("", True, ""), ("b", False, "b")]:
        album.answer("put", texts=texts, clears=clears)
        found = {text for text in "abc" if evaluator.find_blob(ALICE, evaluator.arguments(b""), name_of(text.encode()))}
        assert found == set(held)
        assert evaluator.memory_bytes == REFERENCE_BYTES * (len(held) + 1 + len(set(texts))), "the rows, and one scan of `last`"
