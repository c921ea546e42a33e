"""Tests for generating and applying JSON Patches: pointers, omitted operations, and patches that do not apply."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from cluster.documents.state import OrderedSet, Text, apply_patch, diff, encode
from cluster.documents.state.patches.patch import Patch, pointer, steps_of
from tests.documents.state.patch_operations import operations

DECLARED: dict[str, tuple[Any, Any]] = {
    "count": (int, 0),
    "secret": (int, 0),
    "ages": (dict[str, int], {"old": 1}),
    "nested": (dict[str, dict[str, int]], {"in": {"x": 1}}),
    "numbers": (list[int], [1, 2, 3]),
    "tags": (OrderedSet[str], ["a", "b"]),
    "body": (Text, "text"),
}


@pytest.fixture
def desk(make_desk: Any) -> Any:
    return make_desk(DECLARED)


@pytest.mark.parametrize("steps", [[], ["a"], ["a/b", "c~d", ""], ["~1", "~01", "0"], ["é😀"]])
def test_pointers_escape_and_read_back(steps: list[str]) -> None:
    assert steps_of(pointer(steps)) == steps


def test_hidden_fields_are_not_in_the_patch(desk: Any) -> None:
    changes = desk.run(lambda root: root.set("secret", 5))
    assert operations(desk.root, [changes], {"count"}) == []
    assert encode(operations(desk.root, [changes], {"count"})) == b"[]"
    assert changes.fields == {"secret"}


def test_repeated_increments_become_one_operation(desk: Any) -> None:
    several = [desk.run(lambda root, value=value: root.set("count", value)) for value in range(1, 100)]
    assert operations(desk.root, several, DECLARED) == [{"op": "replace", "path": "/count", "value": 99}]


def test_a_value_added_and_removed_again_is_omitted(desk: Any) -> None:
    def handler(root: Any) -> None:
        ages = root.get("ages")
        ages["new"] = 1
        ages["new"] = 2
        del ages["new"]
        del ages["old"]
        ages["old"] = 7

    assert operations(desk.root, [desk.run(handler)], DECLARED) == [{"op": "replace", "path": "/ages/old", "value": 7}]


def test_writes_below_a_place_that_is_replaced_later_are_left_out(desk: Any) -> None:
    def handler(root: Any) -> None:
        root.get("nested")["in"]["x"] = 5
        root.get("nested")["in"] = {}
        root.get("nested")["in"]["x"] = 6
        root.get("body").append("!")
        root.set("body", "new")

    before = desk.view()
    patch = operations(desk.root, [desk.run(handler)], DECLARED)
    assert patch == [
        {"op": "replace", "path": "/nested/in/x", "value": 6},
        {"op": "splice", "path": "/body", "at": 0, "delete": 4, "insert": "new"},
    ]
    assert apply_patch(before, patch) == desk.view()


def test_texts_change_by_splices_in_code_points(desk: Any) -> None:
    changes = desk.run(lambda root: root.get("body").splice(1, 2, "😀"))
    assert operations(desk.root, [changes], DECLARED) == [
        {"op": "splice", "path": "/body", "at": 1, "delete": 2, "insert": "😀"}
    ]
    assert apply_patch({"body": "text"}, operations(desk.root, [changes], {"body"})) == {"body": "t😀t"}


def test_sets_and_lists_are_addressed_by_index_at_the_time(desk: Any) -> None:
    def handler(root: Any) -> None:
        root.get("tags").discard("a")
        root.get("tags").add("c")
        root.get("numbers").pop(0)
        root.get("numbers").append(9)

    patch = operations(desk.root, [desk.run(handler)], DECLARED)
    assert [(each["op"], each["path"]) for each in patch] == [
        ("remove", "/numbers/0"),
        ("add", "/numbers/2"),
        ("remove", "/tags/0"),
        ("add", "/tags/1"),
    ]


def test_applying_shares_untouched_values_and_leaves_the_old_view_unchanged() -> None:
    view = {"a": {"b": [1, {"c": 2}]}, "d": {"e": 1}}
    patched = apply_patch(
        view, [{"op": "replace", "path": "/a/b/1/c", "value": 3}, {"op": "add", "path": "/a/b/-", "value": 4}]
    )
    assert patched == {"a": {"b": [1, {"c": 3}, 4]}, "d": {"e": 1}}
    assert view == {"a": {"b": [1, {"c": 2}]}, "d": {"e": 1}}
    assert patched["d"] is view["d"]
    assert apply_patch(view, [{"op": "replace", "path": "", "value": 5}]) == 5


def test_values_of_a_patch_are_not_changed_by_later_operations_of_it() -> None:
    patch: Patch = [{"op": "add", "path": "/l", "value": []}, {"op": "add", "path": "/l/-", "value": 1}]
    assert apply_patch({}, patch) == {"l": [1]}
    assert patch[0]["value"] == []


@pytest.mark.parametrize(
    "operation",
    [
        {"op": "replace", "path": "/missing", "value": 1},
        {"op": "remove", "path": "/missing"},
        {"op": "add", "path": "/missing/x", "value": 1},
        {"op": "add", "path": "/list/3", "value": 1},
        {"op": "add", "path": "/list/-1", "value": 1},
        {"op": "add", "path": "/list/01", "value": 1},
        {"op": "replace", "path": "/list/-", "value": 1},
        {"op": "replace", "path": "/list/2", "value": 1},
        {"op": "add", "path": "/text/0", "value": 1},
        {"op": "splice", "path": "/text", "at": 4, "delete": 1, "insert": ""},
        {"op": "splice", "path": "/text", "at": -1, "delete": 1, "insert": ""},
        {"op": "splice", "path": "/list", "at": 0, "delete": 0, "insert": "x"},
        {"op": "move", "path": "/text", "from": "/list"},
        {"op": "add", "path": "text", "value": 1},
        {"op": "add", "path": "/text"},
        {"path": "/text"},
    ],
    ids=str,
)
def test_a_patch_that_does_not_fit_is_refused(operation: dict[str, Any]) -> None:
    view = {"list": [1, 2], "text": "abcd"}
    with pytest.raises(ValueError, match=r"cannot be applied|Pointer"):
        apply_patch(view, [operation])
    assert view == {"list": [1, 2], "text": "abcd"}


@pytest.mark.parametrize(("at", "delete", "insert"), [(0, 0, "a"), (5_000, 3, "bcd"), (9_999, 1, ""), (10_000, 0, "aa")])
def test_a_change_of_a_long_text_is_found_without_a_loop_over_its_characters(
    lines_run: Callable[..., int], at: int, delete: int, insert: str
) -> None:
    old = "ab" * 5_000
    new = old[:at] + insert + old[at + delete :]
    patches: list[Patch] = []
    assert lines_run(lambda: patches.append(diff({"text": old}, {"text": new}))) < 1000
    assert apply_patch({"text": old}, patches[0]) == {"text": new}
    assert patches[0][0]["op"] == "splice"
    assert len(patches[0][0]["insert"]) <= len(insert)


def test_diff_is_small_where_it_matters() -> None:
    rows = [{"id": number, "name": "n"} for number in range(50)]
    assert diff({"rows": rows}, {"rows": [*rows, {"id": 50}]}) == [{"op": "add", "path": "/rows/50", "value": {"id": 50}}]
    assert diff({"rows": rows}, {"rows": rows[1:]}) == [{"op": "remove", "path": "/rows/0"}]
    renamed = [*rows[:3], {"id": 3, "name": "m"}, *rows[4:]]
    assert diff({"rows": rows}, {"rows": renamed}) == [{"op": "replace", "path": "/rows/3/name", "value": "m"}]
    long = "word " * 100
    assert diff({"t": long}, {"t": f"{long[:100]}X{long[100:]}"}) == [
        {"op": "splice", "path": "/t", "at": 100, "delete": 0, "insert": "X"}
    ]
    assert diff({"x": 1}, {"x": True}) == [{"op": "replace", "path": "/x", "value": True}]
    assert diff({"x": 1}, {"x": 1.0}) == [{"op": "replace", "path": "/x", "value": 1.0}]
    assert diff({"x": {"y": []}}, {"x": {"y": []}}) == []
