"""Tests that a patch depends only on the two committed states that it connects, and costs in proportion to the writes."""

from __future__ import annotations

import copy
import random
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from cluster.documents.meter import METER
from cluster.documents.state import (
    FieldOptions,
    OrderedSet,
    Record,
    StateRoot,
    Table,
    Tally,
    Text,
    apply_patch,
    encode,
)
from cluster.documents.state.patches.differences import diff_at
from cluster.documents.state.values.dicts import Dict
from cluster.documents.state.values.lists import List
from tests.documents.state.patch_operations import operations
from tests.seeds import thinned


class Card(Record):
    name: str
    marks: list[int]
    notes: dict[int, str]
    body: Text
    inner: Card | None = None


DECLARED: dict[str, tuple[Any, Any]] = {
    "bits": (list[int], []),
    "cards": (list[Card], []),
    "ages": (dict[int, str], {}),
    "named": (dict[str, Card], {}),
    "rows": (Table[Card], FieldOptions(key="name")),
    "tags": (OrderedSet[int], ()),
    "body": (Text, ""),
    "best": (Card | None, None),
    "likes": (Tally, 0),
}
NAMES = ["a", "b", "c/~", "7", "12", "d", "e", "f", "g", "h", "i", "j"]


def word(draw: random.Random, most: int = 6) -> str:
    return "".join(draw.choices("ab 😀", k=draw.randrange(most)))


def card(draw: random.Random) -> Card:
    notes = {draw.randrange(4): word(draw) for _ in range(3)}
    return Card(draw.choice(NAMES), draw.choices(range(3), k=draw.randrange(4)), notes, Text(word(draw, 12)))


def write(draw: random.Random, value: Any, fresh: Callable[[], Any]) -> None:
    """One random write to a value or below it. fresh: makes an element for it."""
    chance = draw.random()
    if isinstance(value, Text):
        at = draw.randint(0, len(value))
        value.splice(at, min(draw.randrange(4), len(value) - at), word(draw))
    elif isinstance(value, Tally):
        value.add(draw.choice([-1, 1]))
    elif isinstance(value, Card):
        part = draw.choice(["marks", "notes", "body", "inner"])
        if chance < 0.25 or getattr(value, part) is None:
            setattr(value, part, card(draw) if part == "inner" else copy.deepcopy(getattr(card(draw), part)))
        else:
            write(draw, getattr(value, part), lambda: draw.randrange(3) if part == "marks" else word(draw))
    elif chance < 0.04:
        value.clear()
    elif isinstance(value, OrderedSet):
        (value.add if chance < 0.6 else value.discard)(draw.randrange(20))
    elif isinstance(value, List):
        write_list(draw, value, fresh)
    else:
        write_keyed(draw, value, fresh)


def write_list(draw: random.Random, value: Any, fresh: Callable[[], Any]) -> None:
    action, at = draw.randrange(8), draw.randrange(len(value) or 1)
    if action == 0 or not value:
        value.extend([fresh() for _ in range(draw.randrange(12))])
    elif action == 1:
        value.insert(at, fresh())
    elif action == 2:
        value.insert(draw.randrange(len(value)), value.pop(at))
    elif action == 3:
        value[at : at + draw.randrange(3)] = [fresh() for _ in range(draw.randrange(3))]
    elif action == 4:
        value.reverse() if draw.random() < 0.2 else value.pop(at)
    elif action == 5 or not isinstance(value[at], Card):
        value[at] = fresh()
    else:
        write(draw, value[at], fresh)


def write_keyed(draw: random.Random, value: Any, fresh: Callable[[], Any]) -> None:
    is_dict, action = isinstance(value, Dict), draw.randrange(6)
    put = value.put if is_dict else lambda _, row: value.put(row)
    keys = list(value) if is_dict else [row.name for row in value]
    key = draw.choice(keys[-2:] if draw.random() < 0.4 else keys) if keys else None
    if action < 2 or key is None:
        for new in [fresh() for _ in range(draw.choice([1, 1, 12]))]:
            put(new.name if isinstance(new, Card) else draw.randrange(30), new)
    elif action == 2:
        value.pop(key)
    elif action == 3 or not isinstance(value[key], Card):
        put(key, value.pop(key))
    else:
        write(draw, value[key], fresh)


def command(draw: random.Random, root: StateRoot) -> None:
    names = draw.sample(list(DECLARED), 2)
    for name in draw.choices(names, k=draw.randrange(1, 8)):
        value, fresh = (
            root.get(name),
            {"bits": lambda: draw.randrange(2), "ages": lambda: word(draw)}.get(name, lambda: card(draw)),
        )
        if value is None:
            root.set(name, card(draw))
        elif draw.random() < 0.1 and name != "rows":  # it is written while it is in no document
            root.set(name, DECLARED[name][1])
            write(draw, value, fresh)
            root.set(name, value)
        elif draw.random() < 0.1 and name == "rows":  # the new row overwrites one that the old table still has
            root.set(name, [*value, card(draw)])
        else:
            write(draw, value, fresh)


@pytest.fixture(autouse=True)
def newest_semantics(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(METER, "semantics", 4)


@pytest.mark.slow
@pytest.mark.parametrize("seed", thinned(range(12), 12))
def test_a_patch_is_the_difference_of_the_committed_states(make_desk: Any, seed: int) -> None:
    """So all operations that lead from one state to another give the same patch."""
    draw, desk = random.Random(seed), make_desk(DECLARED)
    views, changes = [desk.view()], []
    for _ in range(150):
        if draw.random() < 0.1:
            desk.begin()
            command(draw, desk.root)
            desk.journal.rollback()
        changes.append(desk.run(lambda root: command(draw, root)))
        views.append(after := desk.view())
        for behind in {1, min(draw.randint(2, 8), len(changes))}:
            before, patch = views[-1 - behind], operations(desk.root, changes[-behind:], DECLARED)
            wanted = [
                each for name, spec in desk.specs.items() for each in diff_at((name,), before[name], after[name], spec.type)
            ]
            assert encode(patch) == encode(wanted)
            assert encode(apply_patch(before, patch)) == encode(after)


@pytest.mark.parametrize("seed", thinned(range(40), 4))
def test_two_random_paths_to_one_state_give_one_patch(make_desk: Any, seed: int) -> None:
    def patch(detour: int) -> bytes:
        desk, draw, goal = make_desk(DECLARED), random.Random(seed), make_desk(DECLARED)
        for each in (desk, goal):
            draw.seed(seed)
            for _ in range(6):
                each.run(lambda root: command(draw, root))
        direct = goal.run(lambda root: command(draw, root))
        if not detour:
            return encode(operations(goal.root, [direct], DECLARED))

        plains = msgspec.msgpack.decode(goal.root.dump())

        def wander(root: StateRoot) -> None:
            command(random.Random(detour), root)
            for name, spec in desk.specs.items():
                root.set(name, spec.type.from_plain(plains[name]))

        return encode(operations(desk.root, [desk.run(wander)], DECLARED))

    assert patch(0) == patch(2 * seed + 1) == patch(2 * seed + 2)


def splices(desk: Any, handlers: list[Callable[[Text], object]]) -> list[tuple[int, int, str]]:
    changes = [desk.run(lambda root, handler=handler: handler(root.get("body"))) for handler in handlers]
    return [(each["at"], each["delete"], each["insert"]) for each in operations(desk.root, changes, ["body"])]


def test_the_edits_of_editors_keep_their_splices(make_desk: Any) -> None:
    desk = make_desk({"body": (Text, "hello")})
    edits = [lambda body: body.edit([(2, 0, "l"), (0, 1, "")], base=0), lambda body: body.splice(0, 0, "e", base=1)]
    assert splices(desk, edits) == [(2, 0, "l"), (0, 1, ""), (0, 0, "e")]


def test_an_edit_keeps_its_splices_between_other_commands(make_desk: Any) -> None:
    def sign(body: Text) -> None:
        body.append(" secret")
        body.splice(len(body) - 7, 7, "!")

    commands = [sign, lambda body: body.edit([(0, 0, "Oj"), (1, 1, "h ")], base=0), sign]
    assert splices(make_desk({"body": (Text, "hello")}), commands) == [(5, 0, "!"), (0, 0, "Oj"), (1, 1, "h "), (9, 0, "!")]


@pytest.mark.parametrize("base", [None, 1], ids=["a handler", "two edits"])
def test_text_inserted_and_deleted_in_one_command_is_in_no_patch(make_desk: Any, base: int | None) -> None:
    def censor(body: Text) -> None:
        body.splice(5, 0, " secret", base=base)
        body.splice(6, 6, "***", base=base)

    assert splices(make_desk({"body": (Text, "hello")}), [censor]) == [(5, 0, " ***")]


LARGE: dict[str, Callable[[StateRoot], object]] = {
    "append": lambda root: root.get("bits").append(1),
    "rotate": lambda root: (root.get("bits").pop(0), root.get("bits").append(-1)),
    "both ends": lambda root: (root.get("bits").__setitem__(1, -1), root.get("bits").__setitem__(-2, -1)),
    "move a key": lambda root: root.get("ages").put(5, root.get("ages").pop(5)),
    "add to a set": lambda root: root.get("tags").add(-1),
    "two splices": lambda root: (root.get("body").splice(3, 1, "?"), root.get("body").append("!")),
}


@pytest.mark.parametrize("name", LARGE)
def test_a_small_write_to_a_large_value_is_a_small_and_cheap_patch(
    make_desk: Any, lines_run: Callable[..., int], name: str
) -> None:
    def cost(size: int) -> int:
        numbers = list(range(size))
        desk = make_desk(
            {
                "bits": (list[int], numbers),
                "ages": (dict[int, str], dict.fromkeys(numbers, "")),
                "tags": (OrderedSet[int], numbers),
                "body": (Text, " ".join(map(str, numbers))),
            }
        )
        changes = [desk.run(LARGE[name])]
        assert 0 < len(encode(operations(desk.root, changes, desk.specs))) < 150
        return lines_run(lambda: operations(desk.root, changes, desk.specs))

    assert cost(5_000) < 1.2 * cost(100)
