"""Tests for visibility rules: rows that appear and disappear, windows, hidden fields in records, arguments, and exports."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Any

import pytest

from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.state import Blob, OrderedSet, apply_patch, state_type
from cluster.documents.state.record_redaction import public_part
from cluster.errors import InvalidArguments, InvalidBundle
from tests.documents.conftest import loaded
from tests.documents.views.followers import ALICE, BOB, NUMBERED, ROWS, Follower


def test_a_visibility_change_of_a_row_is_a_remove_or_add_patch(stage: Callable[..., Any]) -> None:
    document = stage(ROWS)
    document.run("put", name="r", owner="alice@acme", text="hers")
    alice, bob = Follower(document, ALICE), Follower(document, BOB)
    given = document.run("write", name="r", text="his", owner="bob@acme")
    assert {operation["op"] for operation in alice.after(given)} == {"remove", "replace"}
    assert "his" not in json.dumps(alice.view)
    assert [operation["op"] for operation in bob.after(given)] == ["add", "add", "replace"]
    assert bob.view["newest"] == {"rows": {"r": bob.view["rows"]["r"]}, "total": 1}


def test_an_older_row_comes_into_a_window_in_front_of_the_newer_ones(stage: Callable[..., Any]) -> None:
    document = stage(ROWS)
    for name in "abc":
        document.run("put", name=name, owner="alice@acme", text=name)
    alice = Follower(document, ALICE)
    assert list(alice.view["newest"]["rows"]) == ["b", "c"]
    alice.after(document.run("drop", name="c"))
    assert list(alice.view["newest"]["rows"]) == ["a", "b"]


@pytest.mark.parametrize(
    ("policy", "table", "said"),
    [
        ("self, who: Principal, row: Row", "field.visible(may_see)", "takes (self, row, who)"),
        ("self, row: Row, who: Principal", 'field.public(key="pin")', "viewers of rows see its row keys"),
    ],
)
def test_declarations_that_would_expose_hidden_rows_are_rejected(policy: str, table: str, said: str) -> None:
    source = f"""
from cluster import Document, Principal, Record, Table, anyone, field, read
class Row(Record):
    pin: str = field.private()
class Stage(Document):
    gate = anyone
    @read.policy
    def may_see({policy}) -> bool:
        return False
    rows: Table[Row] = {table}
"""
    with pytest.raises(InvalidBundle, match=re.escape(said)):
        loaded(source)
    BundleLoader().load(bundle.Bundle("document", (("document.py", source.encode()),), 1).encode())


@pytest.mark.parametrize("answer", ["return 'yes'", "pass"])
def test_a_non_boolean_policy_result_hides_the_field_and_is_an_error(stage: Callable[..., Any], answer: str) -> None:
    document = stage(f"""
        from cluster import Document, Principal, anyone, field, read
        class Stage(Document):
            gate = anyone
            @read.policy
            def is_member(self, who: Principal) -> bool:
                {answer}
            news: str = field.visible(is_member, "hello")
    """)
    assert document.view() == {}
    (failure,) = document.instance.read_failures()
    assert "must return True or False, not" in failure.error


def test_values_of_a_row_while_it_was_hidden_are_in_no_patch(stage: Callable[..., Any]) -> None:
    """A viewer who was skipped gets several commands' changes at once: those made while the row was another's were not hers."""
    document = stage(ROWS)
    document.run("put", name="r", owner="alice@acme", text="hers")
    alice = Follower(document, ALICE)
    steps = [
        document.run("write", name="r", text="hidden one", owner="bob@acme"),
        document.run("write", name="r", text="hidden two"),
        document.run("write", name="r", text="hers again", owner="alice@acme"),
    ]
    assert "hidden" not in json.dumps(alice.after(*steps))
    steps = [
        document.run("drop", name="r"),
        document.run("put", name="r", owner="bob@acme", text="hidden three"),
        document.run("write", name="r", text="hers at last", owner="alice@acme"),
    ]
    patch = alice.after(*steps)
    assert "hidden" not in json.dumps(patch)
    assert alice.view["rows"]["r"]["text"] == "hers at last"


NOTES = """
    @on.message
    def note(self, ctx: Command, owner: Principal, notes: dict[str, str]) -> None:
        for table in (self.rows, self.newest):
            table["r"].owner = owner
            table["r"].notes = dict(notes)

    @on.message
    def clean(self, ctx: Command, owner: Principal, note: str) -> None:
        for table in (self.rows, self.newest):
            del table["r"].notes[note]
            table["r"].owner = owner
"""


def test_values_removed_from_a_row_while_it_was_hidden_are_in_no_patch(stage: Callable[..., Any]) -> None:
    """The patch must not add the hidden entry and then remove it."""
    document = stage(ROWS.replace("    words:", "    notes: dict[str, str] = {}\n    words:") + NOTES)
    document.run("put", name="r", owner="alice@acme")
    alice = Follower(document, ALICE)
    steps = [
        document.run("note", owner="bob@acme", notes={"plan": "hidden", "hello": "for all"}),
        document.run("clean", owner="alice@acme", note="plan"),
    ]
    assert "hidden" not in json.dumps(alice.after(*steps))
    assert alice.view["rows"]["r"]["notes"] == {"hello": "for all"}


def test_values_of_a_field_while_it_was_hidden_are_in_no_patch(stage: Callable[..., Any]) -> None:
    document = stage(ROWS)
    alice = Follower(document, ALICE)
    hidden = [document.run("show", shown=False, text="hidden"), document.run("show", shown=True, text="second")]
    assert alice.after(*hidden) == [{"op": "replace", "path": "/text", "value": "second"}]
    assert alice.after(document.run("show", shown=False, text="hidden")) == [{"op": "remove", "path": "/text"}]
    assert alice.after(document.run("show", shown=False, text="hidden too")) == []
    assert alice.after(document.run("show", shown=True, text="third")) == [{"op": "add", "path": "/text", "value": "third"}]


def test_a_window_follows_the_newest_rows_that_may_be_seen_and_counts_no_others(stage: Callable[..., Any]) -> None:
    document = stage(ROWS)
    alice = Follower(document, ALICE)
    for name in "abc":
        alice.after(document.run("put", name=name, owner="alice@acme"))
    assert (list(alice.view["newest"]["rows"]), alice.view["newest"]["total"]) == (["b", "c"], 3)
    assert alice.after(document.run("put", name="x", owner="bob@acme")) == []
    assert alice.after(document.run("write", name="x", text="hidden")) == []
    assert alice.after(document.run("drop", name="c"))
    assert (sorted(alice.view["newest"]["rows"]), alice.view["newest"]["total"]) == (["a", "b"], 2)
    alice.after(document.run("write", name="x", text="", owner="alice@acme"))
    assert sorted(alice.view["newest"]["rows"]) == ["b", "x"], "the order is the table's, not that of becoming visible"
    alice.after(document.run("drop", name="a"), document.run("put", name="a", owner="alice@acme"))
    assert sorted(alice.view["newest"]["rows"]) == ["a", "x"], "a row that is put again is the newest"
    more = Follower(document, ALICE, {"newest": {"latest": 3}})
    assert list(more.view["newest"]["rows"]) == ["b", "x", "a"]


CARDS = """
from copy import copy
from cluster import Command, Document, Principal, Record, Table, anyone, field, on, read

class Card(Record):
    owner: Principal

    @read.policy
    def is_owner(self, who: Principal) -> bool:
        return who == self.owner

    @read.policy
    def is_strange(self, who: Principal) -> bool:
        return 1 // 0 == 0

    rank: int = field.visible(is_owner, 0)
    note: str = field.visible(is_owner, "")
    seed: int = field.private(7)
    odd: int = field.visible(is_strange, 1)
    name: str = ""

class Stage(Document):
    gate = anyone
    cards: Table[Card] = field.public(key="name")
    top: Card | None = field.public(None)
    piles: dict[str, list[Card]] = field.public({})

    @on.message
    def deal(self, ctx: Command, name: str, owner: Principal, rank: int) -> Card:
        card = self.cards.put(Card(owner, rank, "n", name=name))
        self.top = copy(card)
        self.piles.setdefault("p", []).append(copy(card))
        return card

    @on.message
    def reseed(self, ctx: Command, name: str, seed: int) -> None:
        self.cards[name].seed = seed

    @on.message
    def rerank(self, ctx: Command, name: str, rank: int) -> None:
        self.cards[name].rank = rank

    @read.view
    def shared(self) -> list[Card]:
        return list(self.cards)

    @read.view
    def own(self, who: Principal) -> list[Card]:
        return list(self.cards)

    @read.export
    def best(self) -> int:
        return max((card.rank for card in self.cards), default=0)

    @read.export(to=anyone)
    def count(self) -> int:
        return len(self.cards)
"""


def test_a_records_own_fields_are_hidden_wherever_it_is_shown(stage: Callable[..., Any]) -> None:
    document = stage(CARDS)
    alice, bob = Follower(document, ALICE), Follower(document, BOB)
    answered = document.run("deal", name="ace", owner="alice@acme", rank=14)
    known = {"owner": "alice@acme", "rank": 14, "note": "n", "name": "ace"}
    public = {"owner": "alice@acme", "name": "ace"}
    assert json.loads(answered.answer) == known, "the answer is the sender's"
    alice.after(answered)
    bob.after(answered)
    for view, card in ((alice.view, known), (bob.view, public)):
        assert view == {
            "cards": {"ace": card},
            "top": card,
            "piles": {"p": [card]},
            "shared": [public],
            "own": [card],
        }
    other = document.run("deal", sender="bob", name="two", owner="alice@acme", rank=2)
    assert json.loads(other.answer) == {"owner": "alice@acme", "name": "two"}


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Blob, Blob(b"x")),
        (list[Blob | None], [None]),
        (tuple[int, str], (1, "a")),
        (OrderedSet[int], [1]),
        (dict[int, str], {1: "a"}),
    ],
)
def test_a_value_that_hides_nothing_is_shown_as_it_is(kind: Any, value: Any) -> None:
    found = state_type(kind, owner=Blob)
    shown = found.to_json(found.admit(value))
    assert public_part(found, shown) == shown


def test_a_change_of_a_hidden_field_only_advances_the_position(stage: Callable[..., Any]) -> None:
    document = stage(CARDS)
    document.run("deal", name="ace", owner="alice@acme", rank=14)
    alice, bob = Follower(document, ALICE), Follower(document, BOB)
    reseeded = document.run("reseed", name="ace", seed=8)
    assert (alice.after(reseeded), bob.after(reseeded)) == ([], [])
    reranked = document.run("rerank", name="ace", rank=3)
    assert bob.after(reranked) == []
    assert {operation["value"] for operation in alice.after(reranked)} == {3}


def test_exports_are_declared_and_shown_in_the_schema() -> None:
    schema = loaded(CARDS).schema()
    assert {name: export["to"] for name, export in schema["exports"].items()} == {"best": "owners", "count": "by policy"}
    assert "best" not in schema["views"]


ASKED = """
from enum import Enum
from cluster import Command, Document, Principal, Record, Table, anyone, field, latest, on, read

class Order(Enum):
    UP = "up"
    DOWN = "down"

class Line(Record):
    n: int

class Stage(Document):
    gate = anyone
    lines: Table[Line] = field.public(window=latest(1, at_most=3))
    hidden: int = field.private(0)

    @on.message
    def add(self, ctx: Command, n: int) -> None:
        self.lines.put(Line(n))

    @on.message
    def hide(self, ctx: Command) -> None:
        self.hidden += 1

    @read.view
    def page(self, order: Order, count: int = 2, skip: int = 0) -> list[Line]:
        found = self.lines.order_by("n", reverse=order is Order.DOWN)
        return found[skip : skip + count]

    @read.view
    def above(self, who: Principal, least: int = 0) -> int:
        return len([line for line in self.lines if line.n > least])
"""


def test_a_view_is_made_with_the_arguments_that_its_viewer_gives(stage: Callable[..., Any]) -> None:
    document = stage(ASKED)
    plain, paged = Follower(document, ALICE), Follower(document, BOB, {"page": {"order": "down"}, "above": {"least": 1}})
    for n in (1, 2, 3):
        added = document.run("add", n=n)
        plain.after(added)
        paged.after(added)
    assert "page" not in plain.view, "an argument without a default was not given"
    assert plain.view["above"] == 3
    assert ([line["n"] for line in paged.view["page"]], paged.view["above"]) == ([3, 2], 2)
    assert paged.after(document.run("hide")) == []


@pytest.mark.parametrize(
    ("arguments", "view", "argument"),
    [
        ({"nothing": {}}, "nothing", None),
        ({"hidden": {"latest": 1}}, "hidden", None),
        ({"lines": {"latest": 4}}, "lines", "latest"),
        ({"lines": {"latest": True}}, "lines", "latest"),
        ({"lines": {"skip": 1}}, "lines", "skip"),
        ({"page": {"order": "sideways"}}, "page", "order"),
        ({"page": {"order": "up", "who": "a@b"}}, "page", "who"),
        ({"above": {"who": "bob@acme"}}, "above", "who"),
        ({"above": [1]}, "above", None),
    ],
)
def test_arguments_are_checked_and_the_error_names_view_and_parameter(
    stage: Callable[..., Any], arguments: dict[str, Any], view: str, argument: str | None
) -> None:
    """Nobody can look through another's eyes: `who` is no argument."""
    document = stage(ASKED)
    with pytest.raises(InvalidArguments) as refused:
        document.instance.arguments(json.dumps(arguments).encode())
    assert refused.value.details == {"view": view} | ({} if argument is None else {"argument": argument})


def test_arguments_have_one_canonical_form_and_a_bound(stage: Callable[..., Any]) -> None:
    instance = stage(ASKED).instance
    one = instance.arguments(b'{"page": {"count": 2, "order": "up"}, "above": {}}')
    assert one == instance.arguments(b'{"page":{"order":"up","count":2}}') == b'{"page":{"order":"up","count":2}}'
    assert instance.arguments(b"{}") == instance.arguments(b"") == b""
    for wrong in (b"[]", b"{", b'{"page": {"order": "up"}, "page": {}}', b"nothing"):
        with pytest.raises(InvalidArguments):
            instance.arguments(wrong)


def test_viewers_share_a_class_while_the_policies_agree_on_them(stage: Callable[..., Any]) -> None:
    document = stage(ROWS.replace("field.visible(may_see, key", "field.private(key").replace(", window=latest(2)", ""))
    instance = document.instance
    assert instance.classes_vary
    before = instance.visibility_class(ALICE)
    assert before == instance.visibility_class(BOB)
    document.run("show", shown=False, text="x")
    assert instance.visibility_class(ALICE) == instance.visibility_class(BOB) != before


def test_a_viewer_that_loses_a_field_gets_its_removal_even_if_its_view_was_shared(
    stage: Callable[..., Any],
) -> None:
    document = stage("""
from cluster import Command, Document, Principal, anyone, field, on, read

class Club(Document):
    gate = anyone
    owner: Principal = field.private(Principal("alice", "acme"))
    members: list[Principal] = field.private([Principal("bob", "acme")])

    @read.policy
    def may_see(self, who: Principal) -> bool:
        return who == self.owner or who in self.members

    secret: str = field.visible(may_see, "first")

    @on.message
    def expel(self, ctx: Command, who: Principal, text: str) -> None:
        self.members.remove(who)
        self.secret = text
""")
    instance = document.instance
    assert instance.visibility_class(ALICE) == instance.visibility_class(BOB)
    shared = instance.projection(ALICE, b"")
    changes = [document.run("expel", who="bob@acme", text="bob is a spy").changes]
    assert json.loads(shared.fork().advance(changes, BOB)) == [{"op": "remove", "path": "/secret"}]
    assert json.loads(shared.advance(changes, ALICE)) == [{"op": "replace", "path": "/secret", "value": "bob is a spy"}]


def test_rights_are_reevaluated_after_a_write_to_what_a_gate_or_policy_read(stage: Callable[..., Any]) -> None:
    """Until then, a leader asks nobody in a crowd of viewers again."""
    document = stage("""
from cluster import Command, Document, Principal, field, on, read

class Club(Document):
    closed: bool = field.private(False)
    notes: int = field.public(0)

    @read.gate
    def admitted(self, who: Principal) -> bool:
        return not self.closed

    @on.message
    def close(self, ctx: Command) -> None:
        self.closed = True

    @on.message
    def note(self, ctx: Command) -> None:
        self.notes += 1
""")
    instance = document.instance
    assert instance.admits(ALICE)
    before = instance.rights_revision
    document.run("note")
    assert instance.rights_revision == before
    document.run("close")
    assert instance.rights_revision != before
    assert not instance.admits(ALICE)


def _in_a_page(rows: dict[str, Any]) -> list[str]:
    """The names of members as a JavaScript object has them."""
    places = [name for name in rows if name.isdecimal() and str(int(name)) == name and int(name) < 2**32 - 1]
    return sorted(places, key=int) + [name for name in rows if name not in places]


@pytest.mark.parametrize(
    ("kind", "names"),
    [("int", [30, 7, 12, 40, 3, -1, 2**40, 8, 9]), ("str", ["a", "7", "07", "b", "c", "d", "4294967295", "10", "9"])],
)
def test_a_window_includes_its_order_if_javascript_would_order_it_differently(
    stage: Callable[..., Any], kind: str, names: list[Any]
) -> None:
    document = stage(NUMBERED.format(kind=kind))
    viewers = [Follower(document, ALICE, {"tickets": {"latest": latest}}) for latest in (1, 3)]
    steps = [("put", {"names": [name]}) for name in names]
    steps += [("drop", {"name": names[-1]}), ("drop", {"name": names[1]}), ("put", {"names": names[1:2]})]
    told = set()
    for message, parameters in steps:
        done = document.run(message, **parameters)
        for viewer in viewers:
            viewer.after(done)
            window = viewer.view["tickets"]
            shown = list(window["rows"])
            assert window.get("order", _in_a_page(window["rows"])) == shown
            assert ("order" in window) == (_in_a_page(window["rows"]) != shown), "only then it is worth its bytes"
            told.add("order" in window)
    assert told == {True, False}


@pytest.mark.parametrize("names", [["a", "b", "c"], ["30", "7", "12"]])
def test_older_rows_that_a_viewer_asks_for_come_in_front(stage: Callable[..., Any], names: list[str]) -> None:
    """They are sent alone: a viewer that scrolls back does not get everything anew with each step."""
    document = stage(NUMBERED.format(kind="str"))
    document.run("put", names=names)
    viewer = Follower(document, ALICE, {"tickets": {"latest": 1}})
    wanted = document.instance.arguments(b'{"tickets": {"latest": 3}}')
    patch = json.loads(viewer.projection.advance([], ALICE, wanted))
    view = apply_patch(viewer.view, patch)
    assert view == json.loads(document.instance.view(ALICE, wanted))
    assert list(view["tickets"]["rows"]) == names
    assert f"/tickets/rows/{names[-1]}" not in {operation["path"] for operation in patch}
