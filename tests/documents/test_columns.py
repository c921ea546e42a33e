"""Tests that handling values in columns agrees with handling them one by one."""

from __future__ import annotations

import sys
from collections.abc import Callable
from decimal import Decimal
from typing import Any

import pytest

from cluster.documents.columns import COLUMN_MIN
from cluster.documents.meter import ITEMS_PER_POINT, METER, PAUSE_NOW, SEMANTICS
from cluster.documents.state import Journal, Record, StateRoot, field_spec, state_type
from cluster.documents.state.node import DEPTH_MAX
from cluster.documents.state.values.scalars import IntType
from cluster.errors import InvalidPayload
from tests.documents.conftest import handler_source, loaded
from tests.documents.state.generated_writes import transcript
from tests.documents.state.residency import after_first, code_of, run


class Item(Record):
    name: str
    tags: list[int]


class Chain(Record):
    rest: list[Chain]


class Tree(Record):
    size: int
    listed: list[Tree | None]
    named: dict[str, Tree | None]


def both_ways(monkeypatch: pytest.MonkeyPatch, observe: Callable[[], Any]) -> Any:
    """Return an observation, which must be the same if columns are used always and never."""
    observed = []
    for threshold in (1, sys.maxsize):
        for name, module in sys.modules.copy().items():
            if name.startswith("cluster.documents."):
                for constant in vars(module).keys() & {"COLUMN_MIN", "COLUMNAR_BYTES"}:
                    monkeypatch.setattr(module, constant, threshold)
        observed.append(observe())
    assert observed[0] == observed[1]
    return observed[0]


@pytest.mark.parametrize("seed", range(2 * SEMANTICS))
def test_columns_change_no_outcome_step_count_or_byte(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    both_ways(monkeypatch, lambda: transcript(seed, format=1 + seed % SEMANTICS, width=4))


@pytest.mark.parametrize("keys", ['"1":1,"1.0":2', '"1":1,"?":2', '"1":"?","?":2'])
def test_columns_reject_the_same_keys(monkeypatch: pytest.MonkeyPatch, keys: str) -> None:
    program = loaded(
        handler_source("pass", "from decimal import Decimal").replace("ctx: Command", "ctx: Command, by: dict[Decimal, int]")
    )

    def error() -> str:
        with pytest.raises(InvalidPayload) as raised:
            program.check_sent("go", b'{"by":{%s}}' % keys.encode())
        return str(raised.value)

    both_ways(monkeypatch, error)


def test_a_column_of_records_has_no_unknown_member() -> None:
    sent = [{"name": "a", "tags": []}] * COLUMN_MIN
    with pytest.raises(ValueError, match="Item has no field 'other'"):
        state_type(list[Item], owner=Item).from_json([*sent, {**sent[0], "other": 1}])


@pytest.mark.parametrize("levels", [DEPTH_MAX // 2 - 1, DEPTH_MAX // 2])
def test_columns_have_the_same_depth_limit(monkeypatch: pytest.MonkeyPatch, levels: int) -> None:
    kind = state_type(list[Chain], owner=Chain)
    sent: list[Any] = []
    built: list[Chain] = []
    for _ in range(levels):
        sent = [{"rest": sent}]
        built = [Chain(built)]

    def store(value: Callable[[], Any]) -> str:
        journal = Journal()
        root = StateRoot({"chains": field_spec("chains", list[Chain], owner=Chain)}, journal)
        journal.begin()
        try:
            root.set("chains", value())
        except ValueError as error:
            return str(error)
        return ""

    errors = both_ways(monkeypatch, lambda: [store(lambda: kind.from_json(sent)), store(lambda: built)])
    assert ["nested more than" in error for error in errors] == [levels == DEPTH_MAX // 2] * 2


@pytest.mark.parametrize("field", ["listed", "named"])
def test_a_deep_error_is_met_at_most_once_per_level(monkeypatch: pytest.MonkeyPatch, field: str) -> None:
    """Retries that multiply from level to level would let a small message occupy the leader for minutes."""
    levels = 10
    leaf: dict[str, Any] = {"size": 1, "listed": [], "named": {}}
    sent = leaf | {"size": "?"}
    for _ in range(levels):
        children = [sent, *[None] * COLUMN_MIN]
        sent = leaf | {field: children if field == "listed" else {str(at): each for at, each in enumerate(children)}}

    seen = []
    from_json = IntType.from_json

    def note(kind: IntType, value: Any, depth: int = 0) -> int:
        seen.append(value)
        return from_json(kind, value, depth)

    monkeypatch.setattr(IntType, "from_json", note)
    with pytest.raises(ValueError, match=r"Tree\.size: expected an integer"):
        state_type(Tree, owner=Tree).from_json(sent)
    assert seen.count("?") <= levels + 1


def test_a_column_of_dictionaries_has_no_duplicate_key() -> None:
    with pytest.raises(ValueError, match="duplicate key"):
        state_type(list[dict[Decimal, int]], owner=Item).from_json([{"1": 1, "1.0": 2}] * COLUMN_MIN)


def test_a_column_has_pause_points_throughout(monkeypatch: pytest.MonkeyPatch) -> None:
    """One record holds most of the values, so pacing the records alone is not enough."""
    kind = state_type(list[Item], owner=Item)
    sent = [{"name": "a", "tags": ["1"] * (1 + 40 * ITEMS_PER_POINT * (at == 0))} for at in range(30)]
    stretches = [0]

    def count(*_: object) -> int:
        stretches[-1] += 1
        return 1

    def on_point() -> None:
        stretches.append(0)
        METER.pause_below = PAUSE_NOW

    monkeypatch.setattr(type(state_type(int, owner=Item)), "from_json", count)
    monkeypatch.setattr(METER, "on_point", on_point)
    monkeypatch.setattr(METER, "pause_below", PAUSE_NOW)
    kind.from_json(sent)
    assert sum(stretches) == 40 * ITEMS_PER_POINT + 30
    assert max(stretches) < 2 * ITEMS_PER_POINT


def test_a_blob_in_a_class_variable_still_causes_the_scan_that_costs_steps() -> None:
    """The search for removed blobs skips values by their type, and old histories must replay to the same steps."""
    steps = []
    for shared in ("None", "Blob(b'a', 'image/png')"):
        classes = f"from typing import ClassVar\n@dataclasses.dataclass(frozen=True)\nclass Tag:\n    icon: ClassVar = {shared}"
        fields = "tags: list[Tag] = field.public()\n    files: list[Blob | None] = field.public()"
        code = code_of(fields, "self.tags = [Tag()]; self.files = [None] * 100", "self.tags = []; return ''", classes, 8)
        steps.append(run(after_first(code), "second").steps)
    assert steps[1] - steps[0] == 101
