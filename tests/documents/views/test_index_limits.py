"""Tests that a successful write keeps its document in an index, and that any other write names the limit."""

import json
import uuid

import pytest

from cluster.documents.execution import instance
from cluster.documents.runtime import Code
from cluster.documents.views import exports
from cluster.errors import ApplyHalted
from cluster.shard.storage.engine import Family
from tests.documents.conftest import Stage
from tests.shard.indexes.stored import StoredIndex

NOTE = """
from moot import Aggregate, Command, Document, Principal, Record, anyone, field, measure, on, read

class Summary(Record):
    title: str
    members: list[Principal]

class Note(Document):
    gate = anyone
    members: list[Principal] = field.public()
    is_listed: bool = field.public(True)
    effort: int = field.public(0)
    body: str = field.public("")

    @on.message
    def share(self, ctx: Command, members: list[Principal]) -> None:
        self.members = members

    @on.message
    def change(self, ctx: Command, is_listed: bool = True, effort: int = 0) -> None:
        self.is_listed, self.effort = is_listed, effort

    @on.message
    def write(self, ctx: Command, text: str) -> None:
        self.body += text

    @read.export
    def summary(self) -> Summary | None:
        for _ in range(self.effort):
            pass
        return Summary("Handbook", list(self.members)) if self.is_listed else None

class Notes(Aggregate, source=Note.summary):
    gate = anyone
    mine = measure.index("title", of="members")
"""
RANKED = NOTE + '    best = measure.top(3, by="title")\n'


def share(count):
    return "share", {"members": [f"{uuid.UUID(int=number)}@acme" for number in range(count)]}


HISTORIES = {
    # The source, the commands, and whether the last one succeeds.
    "1,000 members": (NOTE, [share(1000)], True),
    "too many members": (NOTE, [share(1), share(1600)], False),
    "too many for top": (RANKED, [share(90), share(100)], False),
    "a flag lists it": (NOTE, [("change", {"is_listed": False}), share(1600), ("change", {})], False),
    "too many steps": (NOTE, [share(1), ("write", {"text": "a"}), ("change", {"effort": 100_000})], False),
}


def created(source, **options):
    note = Stage(source, **options)
    note.create()
    return note


def total_of(note):
    total = StoredIndex(note.program.aggregates["Notes"])
    total.show("one", note.instance.shown())
    return total


def last_outcome(note, commands):
    *earlier, last = [note.run(channel, **arguments) for channel, arguments in commands]
    assert all(each.code is Code.OK for each in earlier)
    return last


@pytest.mark.parametrize("name", HISTORIES)
def test_a_write_keeps_the_document_in_its_index_or_fails(name):
    source, commands, succeeds = HISTORIES[name]
    note = created(source)
    last = last_outcome(note, commands)
    assert (last.code, json.loads(last.answer)) == ((Code.OK, None) if succeeds else (Code.BUDGET, {"limit": "export"}))
    assert last.steps > 0
    assert total_of(note).left_out == 0
    assert note.run("write", text="a").code is Code.OK


@pytest.mark.parametrize("name", [name for name, (*_, succeeds) in HISTORIES.items() if not succeeds])
@pytest.mark.parametrize("cause", ["format 4", "no marker", "planted bug"])
def test_without_the_check_the_document_is_left_out(name, cause, monkeypatch):
    source, commands, _ = HISTORIES[name]
    if cause == "planted bug":
        monkeypatch.setattr(instance, "outgrows_index", lambda *_: False)
    note = created(source, format={"format 4": 4, "no marker": None}.get(cause, 5))
    assert (last_outcome(note, commands).code, total_of(note).left_out) == (Code.OK, 1)


def test_code_without_the_marker_has_the_size_limit_of_format_5():
    note = created(NOTE, format=None)
    assert (last_outcome(note, [share(1000)]).code, total_of(note).left_out) == (Code.OK, 0)


def test_a_document_above_the_limit_takes_other_writes_and_can_shrink():
    old = created(NOTE, format=4)
    last_outcome(old, [share(1600)])
    note = created(NOTE)
    note.instance = note.program.load(note.instance._id, old.instance.dump())
    commands = [("write", {"text": "a"}), ("write", {"text": "b"}), share(1599), share(1601), share(1000)]
    assert [last_outcome(note, [each]).code for each in commands] == [Code.OK, Code.OK, Code.OK, Code.BUDGET, Code.OK]
    assert total_of(note).left_out == 0


def test_the_rows_of_a_document_store_its_export_once():
    note = created(NOTE)
    last_outcome(note, [share(1000)])
    total = total_of(note)
    assert sum(len(key + value) for key, value in total.engine.scan(Family.WAITS, b"", b"\xff")) < 400_000
    assert b"Handbook" in total.page("mine", b"{}", f"{uuid.UUID(int=999)}@acme")


def test_a_fault_of_the_node_in_an_export_does_not_become_an_outcome(monkeypatch):
    def out_of_memory(*_):
        raise MemoryError

    note = created(NOTE)
    before = note.instance.dump()
    monkeypatch.setattr(exports, "_encode_export", out_of_memory)
    with pytest.raises(ApplyHalted):
        last_outcome(note, [share(1)])
    assert note.instance.dump() == before
