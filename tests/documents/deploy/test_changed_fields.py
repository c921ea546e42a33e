"""Tests for what a deployment learns about the fields, views and awaits that new code changes."""

from textwrap import indent

import pytest

from cluster.documents.declaration.compatibility import find_misnamed_fields, flows_changed, hooks_needed, unread
from cluster.documents.deploy.version_check import fields_reset, keeps_values
from cluster.documents.runtime import UPGRADE_CHANNEL, Code, Invocation
from cluster.documents.stored_formats.rules import RECORD_UPGRADES, RENAMES_TO_USED_NAMES
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded

HEAD = """from datetime import timedelta
from cluster import Before, Command, Document, Record, anyone, field, on
DAY = timedelta(days=1)
class Row(Record):
    n: int = 0
class Shop(Document, version={}):
    gate = anyone
"""
HOOK = "\n@on.upgrade(since=1)\ndef hook(self, ctx: Command) -> None:\n    self.a = ''"
ANN = Principal("ann", "acme")


def shop(members, version=1, format=RECORD_UPGRADES):
    return loaded(HEAD.format(version) + indent(members, "    "), format=format)


def upgraded_view(old, new):
    id = DocumentId("shops", "one")
    document = old.new(id)
    assert document.run(Invocation("", b"{}", ANN, 0, bytes(32), 1)).code is Code.OK
    upgraded, outcome = new.upgrade(id, document.dump(), old, Invocation(UPGRADE_CHANNEL, b"{}", ANN, 0, bytes(32), 2))
    assert outcome.code is Code.OK, outcome.error
    return upgraded.view(ANN)


@pytest.mark.parametrize(
    ("members", "is_kept", "reset"),
    [("a: int = 0\nb: int = 0", True, ("b",)), ("b: int = 0", False, ("b",)), ("a: str = ''", False, ("a",))],
)
def test_an_upgrade_keeps_values_unless_it_drops_or_resets_a_field(members, is_kept, reset):
    old = shop("a: int = 0")
    new = shop(members)
    assert (keeps_values(old, new), fields_reset(old, new, {})) == (is_kept, reset)
    assert fields_reset(old, object(), {}) == ()


@pytest.mark.parametrize(("format", "needed"), [(RECORD_UPGRADES - 1, []), (RECORD_UPGRADES, [("b", "set it in hook")])])
def test_a_hook_handles_only_the_fields_that_it_mentions(format, needed):
    new = shop("a: str = ''\nb: str = ''" + HOOK, 2, format)
    changes = hooks_needed(shop("a: int = 0\nb: int = 0").declaration, new.declaration)
    assert [(each.where, each.replacement) for each in changes] == needed


@pytest.mark.parametrize(("format", "names"), [(RENAMES_TO_USED_NAMES - 1, []), (RENAMES_TO_USED_NAMES, ["b"])])
def test_a_rename_from_an_unknown_field_is_reported_if_a_value_would_be_lost(format, names):
    new = shop("b: int = field.private(0, was='typo')", format=format)
    assert [each.where for each in find_misnamed_fields(shop("a: int = 0").declaration, new.declaration)] == names


def test_two_fields_can_swap_their_names():
    old = shop("a: int = 0\nb: int = 0\n@on.construct\ndef begin(self, ctx: Command) -> None:\n    self.a = 1\n    self.b = 2")
    new = shop("a: int = field.public(0, was='b')\nb: int = field.public(0, was='a')", format=RENAMES_TO_USED_NAMES)
    assert upgraded_view(old, new) == b'{"a":2,"b":1}'


def test_a_record_hook_converts_stored_records():
    members = "row: Row = field.public(Row())\n"
    members += (
        "@on.upgrade(since=1, record=Row)\ndef hook(self, ctx: Command, before: Before) -> Row:\n    return Row(before.n + 1)"
    )
    old = shop("row: Row = field.public(Row())\n@on.construct\ndef begin(self, ctx: Command) -> None:\n    self.row.n = 4")
    assert upgraded_view(old, shop(members, 2)) == b'{"row":{"n":5}}'


@pytest.mark.parametrize(("members", "advice"), [("b: int = 0", "keep a view named a"), ("a: int = 0", "first update them")])
def test_a_view_can_replace_a_visible_field_only_if_its_name_is_free(members, advice):
    (change,) = unread(shop("a: int = field.public(0)").declaration, shop(members).declaration)
    assert advice in change.replacement


SLEEP = "await ctx.sleep(DAY)\n"


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        (SLEEP * 2, SLEEP * 3, "it is ambiguous where flows should resume"),
        ("await ctx.sleep(DAY, step='a')", "await ctx.ask(ctx.sender, 1, int, DAY, step='a')", "await a different operation"),
    ],
)
def test_a_suspended_flow_does_not_resume_at_a_changed_await(old, new, reason):
    before, after = (
        shop("async def flow(self, ctx: Command) -> None:\n" + indent(each, "    "), format=4) for each in (old, new)
    )
    assert reason in " ".join(each.reason for each in flows_changed(before.declaration, after.declaration).values())
