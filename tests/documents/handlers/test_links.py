"""Tests for a document's links: which sources it subscribes to, which updates it accepts, and what its code receives."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.copied_state import disarm
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.handlers.alarms import waits_of
from cluster.documents.runtime import LINK_CHANNEL, Code, Settings
from cluster.errors import InvalidBundle, InvalidPayload, NotArmed
from cluster.ids import DocumentId, Position, Principal
from tests.documents.conftest import Stage, loaded
from tests.documents.handlers.linked import SOURCE, Linked


def program(entry: str, source: str = SOURCE) -> DocumentProgram:
    return loaded(source, entry=f"document:{entry}")


TOLD = SOURCE.replace(
    "    @read.export\n    def title",
    """    told: list[str] = field.public()

    @on.link(card)
    def greet(self, ctx: Command) -> None:
        self.told.append(f"{ctx.cause} is {self.card.get(Card('gone')).name}")
        if self.told[-1].endswith("Eve"):
            raise ValueError("nobody greets Eve")

    @on.link(cards)
    def count(self, ctx: Command) -> None:
        self.told.append(f"{ctx.cause} is a member")

    @read.export
    def title""",
)
"""The same, with handlers that are told of links."""


@pytest.fixture
def room() -> Linked:
    return seated(Linked("Room"))


def seated(made: Linked) -> Linked:
    made.answer("sit", host="ann", members=["ann", "bob"])
    return made


def wanted(room: Linked) -> list[str]:
    links = room.instance.links
    assert links is not None
    return list(links.wanted)


def test_a_document_subscribes_once_to_each_source_of_its_current_keys(room: Linked) -> None:
    assert wanted(room) == ["people.card/ann", "people.card/bob", ".title/next"]
    room.answer("sit", host="", members=[])
    assert wanted(room) == [".title/next"]


def test_an_inherited_export_is_that_of_the_class_that_is_named() -> None:
    heirs = "class Sung:\n    @read.export\n    def song(self) -> str:\n        return 'la'\n"
    heirs += 'class Singer(Person, Sung, space="singers"):\n    pass\n\nclass Room(Document):'
    keys = "card = link(Singer.card, key=lambda self: self.host)\n    song = link(Singer.song, key=lambda self: 'eve')"
    source = SOURCE.replace("class Room(Document):", heirs)
    room = seated(Linked("Room", source=source.replace("card = link(Person.card, key=lambda self: self.host)", keys)))
    assert wanted(room)[:2] == ["singers.card/ann", "singers.song/eve"]


def test_handlers_and_views_have_linked_values_and_private_fields_stay_hidden(room: Linked) -> None:
    assert room.answer("ask") == ["nobody"]
    assert room.view()["names"] == {"ann": "?", "bob": "?"}
    assert room.update("people.card/ann", 1, 5, {"name": "Ann", "age": 4, "secret": "hidden"}).code is Code.OK
    assert room.answer("ask") == ["Ann"]
    assert room.view()["shown"] == {"name": "Ann", "age": 4}
    assert room.view()["names"] == {"ann": "Ann", "bob": "?"}


def test_a_command_is_charged_for_the_linked_values_that_it_reads(room: Linked) -> None:
    for member in ("ann", "bob"):
        room.update(f"people.card/{member}", 1, 5, {"name": member * 2_000, "age": 4, "secret": ""})
    asked = {count: room.run("look", count=count) for count in range(3)}
    assert [json.loads(outcome.answer) for outcome in asked.values()] == [0, 6_000, 12_000]
    first, second = (asked[count].steps - asked[count - 1].steps for count in (1, 2))
    assert first > 600
    assert second > 600


def test_a_linked_value_is_an_ordinary_maybe(room: Linked) -> None:
    room.update("people.card/ann", 1, 5, {"name": "Ann", "age": 4, "secret": ""})
    assert room.answer("compare") == [True, "Maybe(value=Card(name='Ann', age=4, ...), present=True)", "Maybe"]


def test_only_newer_updates_from_linked_sources_count(room: Linked) -> None:
    room.update("people.card/ann", 1, 5, {"name": "Ann", "age": 4, "secret": ""})
    before = room.instance.dump()
    with pytest.raises(NotArmed):
        room.update("people.card/ann", 1, 5, {"name": "Ann", "age": 4, "secret": ""})
    for link, epoch, index in (
        ("people.card/ann", 1, 4),
        ("people.card/eve", 1, 1),
        (".title/other", 1, 1),
    ):
        with pytest.raises(NotArmed):
            room.update(link, epoch, index, {"name": "older", "age": 4, "secret": ""})
    with pytest.raises(NotArmed):
        room.update("people.card/bob", 1, 1, gone=True)
    with pytest.raises(InvalidPayload):
        room.instance.expect(LINK_CHANNEL, b'{"link":1}', Principal("documents", "moot"), 0)
    assert room.instance.dump() == before
    room.update("people.card/ann", 2, 1, gone=True)
    assert room.answer("ask") == ["nobody"]


def test_a_value_of_a_former_key_is_never_shown(room: Linked) -> None:
    room.update("people.card/ann", 1, 5, {"name": "Ann", "age": 4, "secret": ""})
    room.answer("sit", host="bob", members=[])
    assert room.answer("ask") == ["nobody"]
    assert room.view()["shown"] is None


@pytest.mark.parametrize(("format", "name"), [(3, "Ann"), (4, "nobody")])
def test_a_value_is_dropped_with_its_key_except_by_code_that_must_replay(format: int, name: str) -> None:
    room = Linked("Room")
    room.program = loaded(SOURCE, entry="document:Room", format=format)
    room.instance = room.program.new(DocumentId("room", "one"))
    room.create()
    seated(room).update("people.card/ann", 1, 5, {"name": "Ann", "age": 4, "secret": ""})
    unlinking = room.run("sit", host="", members=[])
    assert (b"people.card/ann" in unlinking.writes) == (format == 4), "replicas compare it"
    assert seated(room).answer("ask") == [name]
    assert bool(room.program.declaration.exposures) == (format == 3)


def test_there_is_never_more_than_one_value_for_each_source(room: Linked) -> None:
    for number in range(20):
        room.answer("sit", host=f"p{number}", members=[])
        room.update(f"people.card/p{number}", 1, 1, {"name": "x", "age": 4, "secret": ""})
    assert room.instance.dump().count(b"people.card/") <= 2


def test_a_link_knows_the_position_of_its_source(room: Linked) -> None:
    assert isinstance(room.instance, DocumentInstance)
    document: Any = room.instance.document
    assert document.card.position is None
    room.update("people.card/ann", 1, 5, {"name": "Ann", "age": 4, "secret": ""})
    assert (document.card.position, document.cards["ann"].position) == (Position(1, 5), Position(1, 5))
    room.update("people.card/ann", 2, 0, gone=True)
    assert (document.card.present, document.card.position) == (False, Position(2, 0))


def test_handlers_learn_which_source_changed_and_read_its_value() -> None:
    room = seated(Linked("Room", source=TOLD))
    room.update("people.card/bob", 1, 5, {"name": "Bob", "age": 4, "secret": ""})
    room.update("people.card/ann", 1, 5, {"name": "Ann", "age": 4, "secret": ""})
    room.update("people.card/ann", 1, 6, gone=True)
    told = ["bob is a member", "ann is Ann", "ann is a member", "ann is gone", "ann is a member"]
    assert room.view()["told"] == told


def test_a_linked_value_is_retained_when_a_handler_fails() -> None:
    room = seated(Linked("Room", source=TOLD))
    outcome = room.update("people.card/ann", 1, 5, {"name": "Eve", "age": 4, "secret": ""})
    assert (outcome.code, "nobody greets Eve" in outcome.error) == (Code.FAILED, True)
    assert (room.view()["told"], room.view()["shown"]) == ([], {"name": "Eve", "age": 4})
    assert outcome.writes, "replicas compare it"


def test_only_documents_with_link_handlers_are_woken_and_a_dump_records_that(room: Linked) -> None:
    told = Linked("Room", source=TOLD)
    assert [waits_of(each.instance.dump()).has_link_handlers for each in (room, told)] == [False, True]
    assert [each.instance.links is not None and each.instance.links.wakes for each in (room, told)] == [False, True]


def test_a_fork_is_woken_like_its_original() -> None:
    room = seated(Linked("Room", source=TOLD))
    forked = room.program.load(DocumentId("room", "two"), disarm(room.instance.dump()))
    assert waits_of(forked.dump()).has_link_handlers


@pytest.mark.parametrize(
    ("declared", "reason"),
    [
        ("@on.link(Person.card)", "must name a link"),
        ("@on.link", "must name a link"),
        ("@on.link(cards)", "there are two handlers for cards"),
    ],
)
def test_a_handler_for_anything_but_one_link_is_refused(declared: str, reason: str) -> None:
    with pytest.raises(InvalidBundle, match=reason):
        program("Room", TOLD.replace("@on.link(card)", declared))


def test_a_value_that_does_not_fit_the_type_counts_as_none(room: Linked) -> None:
    room.update("people.card/ann", 1, 5, {"title": "of newer code"})
    assert room.answer("ask") == ["nobody"]


@pytest.mark.parametrize("source", [SOURCE, TOLD])
def test_a_value_that_exceeds_the_state_limit_is_not_accepted(source: str) -> None:
    room = Linked("Room", Settings(state_bytes_max=1_000), source)
    room.answer("sit", host="ann", members=[])
    before = room.instance.dump()
    assert room.update("people.card/ann", 1, 5, {"name": "x" * 2_000, "age": 4, "secret": ""}).code is Code.BUDGET
    assert room.instance.dump() == before


def test_a_link_cannot_be_set(room: Linked) -> None:
    assert room.run("steal").code is Code.FAILED


def test_a_link_survives_a_dump_and_counts_hops_until_the_next_command(room: Linked) -> None:
    room.update("people.card/ann", 1, 5, {"name": "Ann", "age": 4, "secret": ""}, hops=4)
    assert (room.instance.hops(room.index), room.instance.hops(room.index + 1)) == (5, 0)
    room.instance = room.program.load(DocumentId("room", "one"), room.instance.dump())
    assert room.answer("ask") == ["Ann"]


def test_an_export_is_recomputed_only_when_a_field_that_it_read_was_written() -> None:
    person = Linked("Person")
    anybody = Principal("document:other/x", "moot")
    first = person.instance.exported("card", anybody)
    assert json.loads(first or b"") == {"name": "Ann", "age": 3, "secret": "hidden"}
    assert person.instance.exported("card", anybody) is first
    person.answer("change", name="Bob")
    assert json.loads(person.instance.exported("card", anybody) or b"")["name"] == "Bob"


def test_an_export_is_empty_if_its_policy_denies_or_it_is_too_large() -> None:
    person = Linked("Person")
    assert person.instance.exported("known_as", Principal("document:other/x", "moot")) is None
    assert person.instance.exported("known_as", Principal("document:room/one", "moot")) == b'"Ann"'
    assert person.instance.exported("unknown", Principal("document:room/one", "moot")) is None
    assert person.instance.exported("card", Principal("document:room/one", "moot"), related=False) is None
    assert person.instance.exported("known_as", Principal("document:room/one", "moot"), related=False) == b'"Ann"'
    person.answer("change", name="x" * 100, size=700)
    assert person.instance.exported("card", Principal("document:other/x", "moot")) is None
    assert "at most 65536 bytes" in person.instance.read_failures()[0].error


@pytest.mark.parametrize(
    ("declared", "reason"),
    [
        ("link(Person.name, key=lambda self: 'ann')", "not an export"),
        ("link(Person.change, key=lambda self: 'ann')", "not an export"),
        ("link(Person.card, key='ann')", "must be a function, not a str"),
    ],
)
def test_a_link_to_something_else_is_refused(declared: str, reason: str) -> None:
    with pytest.raises(InvalidBundle, match=reason):
        program("Room", SOURCE.replace("link(Person.card, key=lambda self: self.host)", declared))


def test_more_links_than_a_class_may_have_are_refused() -> None:
    more = "\n".join(f"    more{number} = link(Person.card, key=lambda self: 'x')" for number in range(17))
    with pytest.raises(InvalidBundle, match="more than 16 links"):
        program("Room", SOURCE.replace("    next = ", f"{more}\n    next = "))


def test_a_principal_identifies_a_document_by_its_string_form() -> None:
    source = SOURCE.replace('host: str = field.public("")', "host: Principal | None = field.public(None)")
    source = source.replace("host: str, members: list[str]", "host: Principal, members: list[Principal]")
    room = Linked("Room", source=source.replace("members: list[str] =", "members: list[Principal] ="))
    room.answer("sit", host="ann@acme", members=["bob@acme", "ann@acme"])
    assert set(wanted(room)) == {"people.card/ann@acme", "people.card/bob@acme", ".title/next"}
    room.update("people.card/bob@acme", 1, 1, {"name": "Bob"})
    assert room.view()["names"] == {"bob@acme": "Bob", "ann@acme": "?"}


def test_an_invalid_key_function_result_is_reported_with_its_line() -> None:
    room = Linked("Room", source=SOURCE.replace("lambda self: self.members", "lambda self: [5]"))
    assert room.run("look", count=0).error.splitlines()[1::2] == [
        "    cards = self.cards",
        "    cards = links(Person.card, keys=lambda self: [5])",
    ]


def test_a_rejected_link_causes_no_finding_for_its_handler() -> None:
    with pytest.raises(InvalidBundle, match=r"card: .* not an export") as refused:
        program("Room", TOLD.replace("card = link(Person.card", "card = link(Person.change"))
    assert "must name a link" not in str(refused.value)


@pytest.mark.parametrize(
    ("keys", "said"),
    [
        ("key=lambda self: 0", "Principal, not int"),
        ("keys=lambda self: 'ann'", "use `link`"),
        ("keys=lambda self: [str(n) for n in range(257)]", "links limit was reached: 256"),
    ],
)
def test_an_invalid_link_key_is_reported_with_the_reason(keys: str, said: str) -> None:
    kind, _, given = keys.partition("=")
    before = {"key": "lambda self: self.host", "keys": "lambda self: self.members"}[kind]
    room = Linked("Room", source=SOURCE.replace(before, given))
    assert said in room.run("ask" if kind == "key" else "look", **({} if kind == "key" else {"count": 0})).error


@pytest.mark.parametrize("keys", ["[1]", "['']", "'ann'", "[str(n) for n in range(300)]"])
def test_invalid_keys_fail_in_handlers_and_subscribe_to_nothing(stage: Callable[..., Stage], keys: str) -> None:
    made = Linked("Room")
    made.program = program("Room", SOURCE.replace("keys=lambda self: self.members", f"keys=lambda self: {keys}"))
    made.instance = made.program.new(DocumentId("room", "one"))
    made.create()
    assert wanted(made) == [".title/next"]
    assert "names" not in made.view()


def test_code_of_the_first_format_has_no_links() -> None:
    old = Bundle("document:Room", (("document.py", SOURCE.encode()),), 1)
    with pytest.raises(InvalidBundle, match="link"):
        BundleLoader().load(old.encode())
