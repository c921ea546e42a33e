"""Tests for the recovery of dropped values from the histories of simulated documents."""

import pytest

from cluster.errors import InvalidRequest
from cluster.replay import dropped_values
from cluster.replay.dropped_values import RecoveredValues, regained
from cluster.replay.migrated_states import directly
from cluster.replay.verify import Replay
from cluster.shard.model.code.routes import no_renames
from cluster.simulate import simulate
from tests.node.admin.field_versions import code

HANDLERS = """
    @on.message
    def write(self, ctx: Command, text: str) -> None:
        self.{0} = text
        for item in [*self.items.values(), *self.listed]:
            item.{1} = text

    @on.message
    def replace(self, ctx: Command, text: str) -> None:
        self.listed[0] = Item(text)

    @on.message
    def discard(self, ctx: Command) -> None:
        ctx.delete()
"""


class Notes:
    """A simulated document whose code the test replaces."""

    def __init__(self, define):
        self.define = define
        self.version = 1
        self.simulation = simulate(define(code(1, "name", "title")).Notes)
        self.ann = self.simulation.visitor("ann@acme")

    def upgrade(self, *names):
        self.version += 1
        self.deploy(code(self.version, *names) + HANDLERS.format(*names))

    def deploy(self, source):
        self.simulation.deploy(self.define("from moot import Before\n" + source).Notes)
        self.ann.touch()

    def line(self, before, after):
        history = self.simulation.history()
        codes = [row["code_hash"] for row in history["commands"] if row["kind"] in ("create", "upgrade")]
        return [Replay(history).program(each) for each in codes[codes.index(before.code_hash.hex()) :]]

    def drop_and_declare_again(self):
        self.upgrade("label", "headline")
        self.upgrade("name", "title")

    def recover(self, renames_of=no_renames, line_of=directly, **changed):
        history = self.simulation.history()
        replay = Replay(history)
        replay.begin()
        for row in history["commands"]:
            replay.step(row)
        return regained(history | changed, replay.live.program, replay.live.instance.dump(), {}, renames_of, line_of)

    def repair(self, values):
        self.simulation.repair(values.patch, reason=values.reason)

    def row(self, number):
        return f"/items/{list(self.simulation.state['items'])[number]}"


@pytest.fixture
def notes(define):
    made = Notes(define)
    made.ann.add(text="one")
    return made


def replacing(value, *paths):
    return [{"op": "replace", "path": path, "value": value} for path in paths]


def test_dropped_values_return_under_their_current_names(notes):
    notes.upgrade("label", "headline")
    assert notes.recover() == RecoveredValues([]), "the current code has no place for them"

    notes.upgrade("label", "headline", "name", "title")
    patch = replacing("one", "/label", f"{notes.row(0)}/headline", "/listed/0/headline")
    assert notes.recover() == RecoveredValues(patch, "values that the upgrade at 1.3 dropped: Item.title, name")


def test_newer_values_and_changed_lists_are_kept(notes):
    notes.drop_and_declare_again()
    notes.ann.add(text="two")
    values = notes.recover()
    assert (values.patch, values.left_out) == (replacing("one", f"{notes.row(0)}/title"), ("/listed",))


@pytest.mark.parametrize("later", ["nothing", "a drop", "a rename"])
def test_a_value_that_was_overwritten_with_the_default_stays_overwritten(notes, later):
    notes.drop_and_declare_again()
    notes.ann.write(text="new")
    notes.ann.write(text="")
    if later == "a drop":
        notes.drop_and_declare_again()
    elif later == "a rename":
        notes.upgrade("label", "headline", "name", "title")
    assert notes.recover().patch == []


@pytest.mark.parametrize(("texts", "is_recovered"), [([""], True), (["new", ""], False)])
def test_replacing_a_record_overwrites_only_the_fields_that_change(notes, texts, is_recovered):
    notes.drop_and_declare_again()
    for text in texts:
        notes.ann.replace(text=text)
    assert ("/listed/0/title" in [change["path"] for change in notes.recover().patch]) == is_recovered


def test_a_repair_that_was_cut_short_is_continued_without_the_values_that_were_cleared_since(notes, monkeypatch):
    notes.drop_and_declare_again()
    values = notes.recover()
    notes.repair(values._replace(patch=values.patch[:1]))
    notes.simulation.repair(replacing("", "/name"), reason="no longer wanted")
    assert notes.recover() == RecoveredValues([])

    monkeypatch.setattr(dropped_values, "OPERATIONS_MAX", 1)
    assert notes.recover().patch == replacing("one", f"{notes.row(0)}/title", "/listed/0/title")


def test_the_latest_loss_is_recovered_first_and_supersedes_older_values(notes):
    notes.drop_and_declare_again()
    notes.ann.add(text="two")
    notes.drop_and_declare_again()
    latest = notes.recover()
    assert latest.patch == replacing("two", "/name", f"{notes.row(1)}/title", "/listed/1/title")

    notes.repair(latest)
    notes.simulation.repair(replacing("", "/name"), reason="no longer wanted")
    assert notes.recover().patch == replacing("one", f"{notes.row(0)}/title")


def test_a_field_that_a_rollback_did_not_rename_back_is_recovered(notes):
    """Before log version 8, a rollback undid no renames. Here, `name` should have taken the value of `label`."""
    notes.upgrade("label", "title", "name")
    renamed = notes.simulation.history()["commands"][-1]["code_hash"]
    source = code(3, "name", "title") + HANDLERS.format("name", "title") + '    label: str = field.public("")\n'
    notes.simulation.deploy(notes.define(source).Notes)
    notes.ann.touch()

    def renames_of(before, after):
        return {"": {"name": "label", "label": ""}} if before.hex() == renamed != after.hex() else {}

    assert replacing("one", "/name")[0] in notes.recover(renames_of).patch


CONVERTING = """
    total: int = 0

    @on.upgrade(since=3)
    def convert(self, ctx: Command, before: Before) -> None:
        self.name = before.name.upper()
        self.total = before.amount
"""


@pytest.mark.parametrize("last", [CONVERTING, "    total: int = 0\n"], ids=["hook kept", "hook removed"])
def test_a_dropped_value_passes_the_hooks_of_the_versions_that_have_its_field(notes, last):
    for source in (
        code(2, "label", "headline"),
        code(3, "name", "headline") + "    amount: int = 0\n",
        code(4, "name", "headline") + CONVERTING,
        code(5, "name", "title") + last,
    ):
        notes.deploy(source)
    titles = replacing("one", f"{notes.row(0)}/title", "/listed/0/title")
    assert notes.recover(line_of=notes.line).patch == titles + replacing("ONE", "/name")


HOOK = """
    @on.upgrade(since={})
    def convert(self, ctx: Command, before: Before) -> None:
        self.name = {}
"""


@pytest.mark.parametrize(
    ("hook", "names"),
    [(HOOK.format(1, "before.name.upper()"), ["ONE"]), (HOOK.format(2, '"filled"'), [])],
    ids=["converts the dropped value", "writes a newer value"],
)
def test_the_hook_of_the_version_that_brings_a_field_back_is_respected(notes, hook, names):
    notes.deploy(code(2, "label", "title"))
    notes.deploy(code(3, "name", "title") + hook)
    assert [change["value"] for change in notes.recover(line_of=notes.line).patch] == names


def test_a_new_document_regains_nothing_from_a_deleted_one(notes):
    notes.drop_and_declare_again()
    notes.ann.discard()
    notes.ann.create()
    assert notes.recover() == RecoveredValues([])


def test_nothing_was_lost_only_if_the_history_reaches_back_to_the_creation(notes):
    assert notes.recover(whole=False) == RecoveredValues([])
    with pytest.raises(InvalidRequest, match="retained history contains no upgrade"):
        notes.recover(whole=False, commands=[])
