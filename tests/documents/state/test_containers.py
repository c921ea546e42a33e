"""Tests for state containers where they differ from Python's, or where the abstract base classes leave behavior unspecified."""

from __future__ import annotations

import copy
import enum
from collections.abc import Callable, MutableMapping, MutableSequence, MutableSet
from decimal import Decimal
from typing import Any, NamedTuple

import pytest

from cluster.documents.state import (
    Dict,
    FieldOptions,
    List,
    OrderedSet,
    Record,
    StaleHandle,
    Table,
    Text,
    apply_patch,
)
from cluster.documents.state.patches.patch import same
from cluster.documents.state.values.table import INSTEAD
from cluster.ids import Principal
from tests.documents.state.patch_operations import operations


class Rank(enum.Enum):
    LOW = 1
    HIGH = 2


class Job(Record):
    name: str
    tries: int = 0
    words: list[str] = FieldOptions(default=())  # type: ignore[assignment]


DECLARED: dict[str, tuple[Any, Any]] = {
    "numbers": (list[int], [3, 1, 2]),
    "grid": (list[list[int]], [[1], [2, 3]]),
    "jobs": (list[Job], []),
    "maybe": (list[Job | None], [None]),
    "ages": (dict[str, int], {"a": 1, "b": 2}),
    "ranks": (dict[Rank, Job], {}),
    "people": (dict[Principal, list[str]], {}),
    "tags": (OrderedSet[str], ["b", "a"]),
    "table": (Table[Job], FieldOptions(default=[], key="name")),
    "rows": (Table[Job], FieldOptions()),
    "texts": (dict[str, Text], {}),
}


@pytest.fixture
def desk(make_desk: Any) -> Any:
    return make_desk(DECLARED)


def test_containers_are_collections_but_never_builtins(desk: Any) -> None:
    for field, abstract, builtin in [
        ("numbers", MutableSequence, list),
        ("ages", MutableMapping, dict),
        ("tags", MutableSet, set),
    ]:
        assert isinstance(desk.root.get(field), abstract)
        assert not isinstance(desk.root.get(field), builtin)


def test_sums_copies_and_slices_are_plain_and_independent(desk: Any) -> None:
    numbers, ages = desk.root.get("numbers"), desk.root.get("ages")
    more = [9]
    for plain in (numbers + more, more + numbers, numbers * 2, 2 * numbers, numbers.copy(), numbers[:], numbers[::-1]):
        assert type(plain) is list
        plain.clear()
    assert type(ages.copy()) is dict
    ages.copy().clear()
    assert (numbers, ages) == ([3, 1, 2], {"a": 1, "b": 2})
    assert sorted(numbers) == [1, 2, 3]
    assert numbers < [4]
    assert list(reversed(ages)) == ["b", "a"]


def test_a_popped_record_may_be_changed_and_put_back(desk: Any) -> None:
    def handler(root: Any) -> None:
        jobs = root.get("jobs")
        jobs.append(Job("build"))
        job = jobs.pop(0)
        job.tries += 1
        job.words.append("again")
        jobs.append(job)
        job.tries += 1
        key, value = root.get("ages").popitem()
        root.get("ages")[key] = value + 1

    desk.run(handler)
    assert desk.view()["jobs"] == [{"name": "build", "tries": 2, "words": ["again"]}]
    assert desk.view()["ages"] == {"a": 1, "b": 3}


def test_deep_copies_of_handles_are_detached(desk: Any) -> None:
    kept: list[Any] = []
    desk.run(lambda root: kept.append(copy.deepcopy(root.get("table").put(Job("x", 1, ["w"])))))
    kept[0].words.append("free")
    assert kept[0].words == ["w", "free"]
    assert desk.view()["table"]["x"]["words"] == ["w"]


def test_slice_assignment_keeps_existing_elements(desk: Any) -> None:
    def handler(root: Any) -> None:
        jobs = root.get("jobs")
        jobs.extend([Job("a"), Job("b"), Job("c")])
        first = jobs[0]
        jobs.sort(key=lambda job: job.name, reverse=True)
        first.tries = 1
        jobs[::2] = [Job("x"), Job("y")]
        jobs[:] = [jobs[2], jobs[0]]
        jobs[1].tries = 4

    desk.run(handler)
    assert [(job["name"], job["tries"]) for job in desk.view()["jobs"]] == [("y", 0), ("x", 4)]


def test_dictionary_keys_of_every_kind_have_their_wire_name(desk: Any) -> None:
    ann = Principal("ann", "acme")

    def handler(root: Any) -> None:
        root.get("ranks").put(Rank.HIGH, Job("x")).tries = 2
        root.get("people")[ann] = ["a"]
        root.get("people")[ann].append("b")
        root.get("texts").put("t", "abc").splice(1, 1, "B")

    desk.run(handler)
    view = desk.view()
    assert view["ranks"] == {"2": {"name": "x", "tries": 2, "words": []}}
    assert view["people"] == {"ann@acme": ["a", "b"]}
    assert view["texts"] == {"t": "aBc"}
    assert desk.specs["ranks"].type.from_json(view["ranks"])[Rank.HIGH].tries == 2
    assert desk.reloaded().view() == view


IN_PLACE: list[tuple[Callable[[Any], object], list[str]]] = [
    (lambda tags: tags.__ior__(["c", "a"]), ["b", "a", "c"]),
    (lambda tags: tags.__iand__({"a", "z"}), ["a"]),
    (lambda tags: tags.__isub__({"b"}), ["a"]),
    (lambda tags: tags.__ixor__(["a", "c"]), ["b", "c"]),
    (lambda tags: tags.update(["x"], ["y"]), ["b", "a", "x", "y"]),
    (lambda tags: tags.pop(), ["a"]),
    (lambda tags: tags.remove("b"), ["a"]),
    (lambda tags: (tags.discard("b"), tags.add("b")), ["a", "b"]),
    (lambda tags: tags.clear(), []),
]


@pytest.mark.parametrize("number", range(len(IN_PLACE)))
def test_sets_change_in_place_in_order_and_roll_back(desk: Any, number: int) -> None:
    change, expected = IN_PLACE[number]
    before = desk.root.dump()
    desk.begin()
    change(desk.root.get("tags"))
    assert list(desk.root.get("tags")) == expected
    desk.journal.rollback()
    assert desk.root.dump() == before
    desk.run(lambda root: change(root.get("tags")))
    assert desk.view()["tags"] == expected
    assert desk.reloaded().root.size_bytes() == desk.root.size_bytes()


def test_set_queries_read_like_sets(desk: Any) -> None:
    tags = desk.root.get("tags")
    assert tags == {"a", "b"}
    assert tags <= {"a", "b", "c"}
    assert tags.isdisjoint(["z"])
    assert list(reversed(tags)) == ["a", "b"]
    assert list(tags.union(["c"])) == ["b", "a", "c"]
    assert list({"x": 1, "a": 2}.keys() - tags) == ["x"]
    with pytest.raises(KeyError):
        OrderedSet[str]().pop()


def test_table_setdefault_returns_or_inserts_a_row(desk: Any) -> None:
    def count(root: Any) -> None:
        for name in ("a", "b", "a"):
            root.get("table").setdefault(name, Job(name)).tries += 1

    desk.run(count)
    assert {name: row["tries"] for name, row in desk.view()["table"].items()} == {"a": 2, "b": 1}
    with pytest.raises(ValueError, match=r"the row is named 'c' by its name, not 'd'"):
        desk.run(lambda root: root.get("table").setdefault("d", Job("c")))
    with pytest.raises(TypeError, match=r"requires a table with a key"):
        desk.run(lambda root: root.get("rows").setdefault("d", Job("d")))
    assert (len(desk.root.get("table")), len(desk.root.get("rows"))) == (2, 0)


def test_popping_a_missing_row_returns_the_default(desk: Any) -> None:
    popped = []
    desk.run(lambda root: root.get("table").put(Job("a")))
    desk.run(lambda root: popped.extend(root.get("table").pop(name, None) for name in ("a", "a")))
    assert [each and each.name for each in popped] == ["a", None]
    with pytest.raises(KeyError):
        desk.run(lambda root: root.get("table").pop("a"))


def test_unsupported_table_methods_suggest_an_alternative(desk: Any) -> None:
    for name in INSTEAD:
        with pytest.raises(AttributeError, match=rf"'Table' object has no attribute '{name}': \w+"):
            getattr(desk.root.get("table"), name)
    with pytest.raises(AttributeError, match=r"no attribute 'anything'$"):
        desk.root.get("table").anything  # noqa: B018


def test_a_keyed_table_takes_rows_from_a_list_and_one_without_key_does_not(desk: Any) -> None:
    desk.run(lambda root: root.set("table", [Job("a"), Job("b"), Job("a", 3)]))
    assert {name: row["tries"] for name, row in desk.view()["table"].items()} == {"a": 3, "b": 0}
    with pytest.raises(ValueError, match="ids from put"):
        desk.run(lambda root: root.set("rows", [Job("a")]))
    assert [row.name for row in reversed(desk.root.get("table"))] == ["b", "a"]
    assert desk.root.get("table").get("zzz") is None


def test_removing_rows_during_iteration_fails_with_a_fix(desk: Any) -> None:
    desk.run(lambda root: root.set("table", [Job("a"), Job("b")]))

    def remove_all(root: Any, rows: Any) -> None:
        for row in rows(root.get("table")):
            root.get("table").remove(row)

    with pytest.raises(RuntimeError, match="iterate over list"):
        desk.run(lambda root: remove_all(root, iter))
    desk.run(lambda root: remove_all(root, list))
    assert desk.view()["table"] == {}


def test_colliding_row_ids_are_regenerated(desk: Any) -> None:
    drawn = iter([5, 5, 6])
    desk.journal.begin(index=1, new_id=drawn.__next__)
    rows = desk.root.get("rows")
    assert [rows.name_of(rows.put(Job("a"))), rows.name_of(rows.put(Job("b")))] == [f"{5:016x}", f"{6:016x}"]
    rows.pop(5)
    desk.journal.commit()
    assert list(desk.view()["rows"]) == [f"{6:016x}"]
    with pytest.raises(StaleHandle):
        desk.root.get("rows").put(Job("c"))


def test_detached_containers_validate_their_values() -> None:
    job = Job("x")
    with pytest.raises(TypeError):
        job.words.append(5)  # type: ignore[arg-type]
    job.words.extend(["a", "b"])
    job.words[0] = "c"
    job.words.reverse()
    assert isinstance(job.words, List)
    assert job.words == ["b", "c"]
    assert not isinstance(job.words, Dict)


class Colour(enum.StrEnum):
    RED = "red"


class Spot(NamedTuple):
    x: int
    who: Principal


ANN = Principal("ann", "acme")


@pytest.mark.parametrize(
    ("kind", "key", "equal"),
    [
        (Principal, ANN, "ann@acme"),
        (str, "ann@acme", ANN),
        (Colour, Colour.RED, "red"),
        (str, "red", Colour.RED),
        (int, 1, True),
        (Spot, Spot(1, ANN), (1, "ann@acme")),
    ],
)
def test_a_value_equal_to_a_key_finds_it_in_every_operation(make_desk: Any, kind: Any, key: Any, equal: Any) -> None:
    row: Any = type("Row", (Record,), {"__annotations__": {"name": kind}})
    desk = make_desk(
        {"ages": (dict[kind, int], {}), "tags": (OrderedSet[kind], []), "table": (Table[row], FieldOptions(key="name"))}
    )

    def left_after(change: Callable[..., object]) -> list[Any]:
        """All keys after a change of `ages`, `tags` and `table`. Clients hear of it as it was."""
        desk.run(lambda root: (root.set("ages", {key: 1}), root.set("tags", [key]), root.get("table").put(row(key))))
        view = desk.view()
        changes = desk.run(lambda root: change(*map(root.get, desk.specs)))
        assert same(apply_patch(view, operations(desk.root, [changes], desk.specs)), desk.view())
        return [each for name in desk.specs for each in desk.root.get(name)._items]

    def grow(ages: Any, tags: Any, table: Any) -> None:
        assert equal in ages
        assert equal in tags
        assert equal in table
        ages[equal] += 1

    assert list(map(type, left_after(grow))) == [type(key)] * 3
    assert desk.view()["ages"].popitem()[1] == 2
    changes: list[Callable[..., object]] = [
        lambda ages, tags, table: ages.pop(equal),
        lambda ages, tags, table: ages.__delitem__(equal),
        lambda ages, tags, table: tags.discard(equal),
        lambda ages, tags, table: tags.remove(equal),
        lambda ages, tags, table: tags.__isub__([equal]),
        lambda ages, tags, table: table.remove(equal),
        lambda ages, tags, table: table.discard(equal),
        lambda ages, tags, table: table.pop(equal),
        lambda ages, tags, table: table.__delitem__(equal),
    ]
    for change in changes:
        assert left_after(change) == [key] * 2


def test_rollback_restores_the_original_of_a_value_removed_by_equality(make_desk: Any) -> None:
    class Offer(Record):
        price: Decimal

    offers = (Table[Offer], FieldOptions(key="price"))
    desk = make_desk({"sizes": (dict[Decimal, int], {}), "prices": (OrderedSet[Decimal], []), "offers": offers})
    one, equal = Decimal("1.0"), Decimal("1.00")

    def fill(root: Any) -> None:
        root.set("sizes", {one: 1})
        root.set("prices", [one])
        root.get("offers").put(Offer(one))

    def fail(root: Any) -> None:
        del root.get("sizes")[equal]
        root.get("prices").remove(equal)
        root.get("offers").remove(equal)
        raise LookupError

    desk.run(fill)
    before = desk.root.dump()
    with pytest.raises(LookupError):
        desk.run(fail)
    assert desk.root.dump() == before


def test_a_row_is_overwritten_under_another_spelling_of_its_key(make_desk: Any) -> None:
    class Offer(Record):
        price: Decimal
        shares: int

    desk = make_desk({"offers": (Table[Offer], FieldOptions(key="price"))})

    def change(root: Any) -> None:
        offers = root.get("offers")
        offers.put(Offer(Decimal("1.5"), 1))
        offers.put(Offer(Decimal("1.50"), 2))
        offers[Decimal("1.5")].price = Decimal("1.500")
        with pytest.raises(ValueError, match="'price' is the key of this row"):
            offers[Decimal("1.5")].price = Decimal("1.6")

    desk.run(change)
    assert desk.view() == {"offers": {"1.5": {"price": "1.5", "shares": 2}}}


def test_a_row_from_one_table_overwrites_the_same_key_in_another_in_place(make_desk: Any) -> None:
    desk = make_desk(dict.fromkeys(("day", "ever"), (Table[Job], FieldOptions(default=[Job("a"), Job("b")], key="name"))))

    def change(root: Any) -> None:
        job, kept = Job("a", 2), root.get("ever")["a"]
        root.get("day").put(job)
        assert root.get("ever").put(job) is kept

    desk.run(change)
    rows = [("a", 2), ("b", 0)]
    assert [[(name, row["tries"]) for name, row in table.items()] for table in desk.view().values()] == [rows, rows]


def test_new_keys_have_the_declared_type(make_desk: Any) -> None:
    desk = make_desk({"ages": (dict[Principal, int], {}), "tags": (OrderedSet[Principal], [])})
    for store in (
        lambda root: root.get("ages").put("ann@acme", 1),
        lambda root: root.get("ages").put([1], 1),
        lambda root: root.get("tags").add("ann@acme"),
    ):
        with pytest.raises(TypeError, match="expected Principal, got"):
            desk.run(store)
