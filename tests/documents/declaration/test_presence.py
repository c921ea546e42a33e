"""Tests for presence declarations: what may be declared, who sees it, and that document code cannot read it."""

from __future__ import annotations

import pytest

from cluster.documents.declaration.presence import PRESENCE_BYTES_MAX
from cluster.documents.runtime import Code, Invocation
from cluster.errors import InvalidBundle, InvalidPayload, TooLarge
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded

SOURCE = """
from cluster import Command, Document, OrderedSet, Presence, Principal, Record, anyone, field, on, read

class Cursor(Record):
    at: int
    note: str = ""

class Stage(Document):
    gate = anyone
    members: OrderedSet[Principal] = field.private()

    @read.policy
    def is_member(self, who: Principal) -> bool:
        return who in self.members

    cursors: Presence[Cursor] = field.visible(is_member)

    @on.message
    def join(self, ctx: Command) -> None:
        self.members.add(ctx.sender)
"""
ALICE = Principal("alice", "acme")


def test_presence_is_in_the_schema_but_not_in_the_state_or_view() -> None:
    program = loaded(SOURCE)
    instance = program.new(DocumentId("stage", "one"))
    assert b"cursors" not in instance.dump()
    assert instance.view(ALICE) == b"{}"
    assert "cursors" not in program.schema()["fields"]
    assert program.schema()["presence"]["cursors"]["visible"] == "by policy"
    assert instance.presence.presence_name == "cursors"


def test_presence_visibility_is_evaluated_against_the_state() -> None:
    program = loaded(SOURCE)
    instance = program.new(DocumentId("stage", "one"))
    assert instance.run(Invocation("", b"{}", ALICE, 0, bytes(32), 1)).code is Code.OK
    assert not instance.presence.sees_presence(ALICE)
    instance.run(Invocation("join", b"{}", ALICE, 0, bytes(32), 2))
    assert instance.presence.sees_presence(ALICE)


def test_values_are_checked_against_the_type_and_made_canonical() -> None:
    instance = loaded(SOURCE).new(DocumentId("stage", "one"))
    assert instance.presence.presented(b'{ "at" : 3 }') == b'{"at":3,"note":""}'
    for wrong in (b"3", b"{}", b'{"at": "x"}', b'{"at": 1, "more": 2}', b"\xff", b'{"at": 1'):
        with pytest.raises(InvalidPayload):
            instance.presence.presented(wrong)
    with pytest.raises(TooLarge):
        instance.presence.presented(b'{"at": 1, "note": "%s"}' % (b"x" * PRESENCE_BYTES_MAX))


def test_only_documents_with_a_presence_field_have_presence() -> None:
    plain = loaded("from cluster import Document, anyone\nclass Stage(Document):\n    gate = anyone\n")
    assert plain.new(DocumentId("stage", "one")).presence is None
    assert loaded(SOURCE).new(DocumentId("stage", "one")).presence is not None


@pytest.mark.parametrize(
    ("handler", "kind"),
    [("on.message\n    def look(self, ctx: Command) -> int", "a"), ("read.view\n    def look(self) -> int", "b")],
)
def test_code_that_reads_presence_is_refused_at_deployment(handler: str, kind: str) -> None:
    """Handlers run on every replica and in replay, where nobody is connected; a view of it were no function of the state."""
    with pytest.raises(InvalidBundle, match="presence: cursors is a Presence field"):
        loaded(SOURCE + f"\n    @{handler}:\n        return len(self.cursors)\n")


def test_code_that_reads_presence_indirectly_fails_at_run_time() -> None:
    source = (
        SOURCE
        + "\n    @on.message\n    def look(self, ctx: Command) -> int:\n        me = self\n        return len(me.cursors)\n"
    )
    instance = loaded(source).new(DocumentId("stage", "one"))
    instance.run(Invocation("", b"{}", ALICE, 0, bytes(32), 1))
    outcome = instance.run(Invocation("look", b"{}", ALICE, 0, bytes(32), 2))
    assert outcome.code is Code.FAILED
    assert "is a Presence field" in outcome.error


@pytest.mark.parametrize(
    ("written", "why"),
    [
        ("Presence[Cursor] = field.private()", "no viewer could see cursors"),
        ("Presence[Cursor]", "no viewer could see cursors"),
        ("Presence[int] = field.public()", "does not specify a Record"),
        ("Presence = field.public()", "does not specify a Record"),
        ("Presence[Cursor] = field.public(3)", "only to state fields"),
        ("Presence[Cursor] = field.visible(join)", "not a valid policy"),
        ("Presence[Cursor] = field.public()\n    more: Presence[Cursor] = field.public()", "only one Presence field"),
    ],
)
def test_invalid_presence_declarations_are_rejected(written: str, why: str) -> None:
    declared = "    cursors: Presence[Cursor] = field.visible(is_member)\n"
    source = SOURCE.replace(declared, "") + f"\n    cursors: {written}\n"
    with pytest.raises(InvalidBundle, match=why):
        loaded(source)
