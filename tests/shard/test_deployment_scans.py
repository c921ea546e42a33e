"""Tests for the scans that find the fields and handlers which a deployment must not remove."""

from functools import partial
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.errors import Unavailable
from cluster.ids import DocumentId
from cluster.shard import pending_handlers, removed_fields
from cluster.shard.model.code.deployments import Plan
from cluster.shard.model.document import decode_record
from cluster.shard.model.entries import CommandKind
from cluster.shard.model.failed_commands import NO_FAILURES
from cluster.shard.pending_handlers import HandlerScan
from cluster.shard.removed_fields import FieldValueScan, holds
from cluster.shard.storage.keys import checkpoint_name, due_name
from tests.shard.parts import Parts, with_tally
from tests.shard.reads.authored import Authored

SOURCE = """
from moot import Command, Document, Record, anyone, on

class Line(Record):
    cents: int = 7

class Till(Document, version=1):
    gate = anyone
    number: int = 3
    lines: list[Line]

    @on.message
    def put(self, ctx: Command, number: int) -> None:
        self.number = number
        self.lines.append(Line(number))

    @on.delete
    def end(self, ctx: Command) -> bool:
        return True
"""
WANTED = frozenset({"number", "Line.cents", "absent"})


@pytest.fixture(scope="module")
def tills():
    """A shard whose documents are named after the value that they were given."""
    shard = Authored(SOURCE, ["3", "7", "deleted", "new"])
    for key, number in ("3", 3), ("7", 7), ("deleted", 1):
        shard.put(key, number)
    (reply,) = shard.apply(shard.command(CommandKind.DELETE, "deleted", code_hash=shard.code_hash))
    assert reply.failure is None
    shard.save_all()
    return shard


def scan_fields(shard, cache, *keys, space=None, wanted=WANTED):
    scan = FieldValueScan(space or shard.space, wanted, Plan(keys), shard.programs)
    while not scan.complete:
        scan.advance(cache)
    return scan


@pytest.mark.parametrize("is_loaded", [False, True])
def test_a_field_is_held_by_a_living_document_of_the_plan_that_has_changed_its_default(tills, is_loaded):
    cache = tills.cache if is_loaded else Parts(tills.engine).cache
    found = {key: scan_fields(tills, cache, key).found for key in ("3", "7", "deleted", "new")}
    assert found == {"3": {"Line.cents"}, "7": {"number"}, "deleted": set(), "new": set()}
    assert not scan_fields(tills, cache).has_upgrades


def test_a_scan_fails_at_a_document_whose_fields_it_cannot_see(tills, monkeypatch):
    parts = with_tally()
    parts.save_all()
    with pytest.raises(Unavailable, match="declares no fields"):
        scan_fields(parts, parts.cache, space=tills.space)

    monkeypatch.setattr(removed_fields, "decode_record", lambda body: replace(decode_record(body), pack="pack"))
    with pytest.raises(Unavailable, match="cold storage"):
        scan_fields(tills, Parts(tills.engine).cache)


@pytest.mark.parametrize("has_failed", [False, True])
def test_a_document_whose_upgrade_has_failed_may_skip_to_the_newest_code(tills, has_failed, monkeypatch):
    (first,), checked = tills.timeline, []
    space = replace(tills.space, timeline=(first, *[replace(first, code_hash=code) for code in (b"second", b"third")]))
    monkeypatch.setattr(tills.live("7"), "upgrade_failed", int(has_failed))
    assert not scan_fields(tills, tills.cache, "7", space=space, wanted=frozenset({"number"})).has_upgrades, "all is found"

    monkeypatch.setattr(removed_fields, "fields_filled", lambda *codes: checked.append(codes) or {".cents"})
    scan = FieldValueScan(space, WANTED, Plan(("7",)), SimpleNamespace(get=bytes))
    scan.advance(tills.cache)
    while scan.has_upgrades:
        scan.check_upgrade()
    expected = [(first.code_hash, b"second"), (b"second", b"third"), *[(first.code_hash, b"third")] * has_failed]
    assert (sorted(checked), scan.found) == (sorted(expected), {"number", "Line.cents"})


def test_a_field_that_a_rollback_renames_may_be_filled(tills, monkeypatch):
    (first,) = tills.timeline
    space = replace(tills.space, timeline=(first, replace(first, code_hash=b"second")))
    monkeypatch.setattr(removed_fields, "fields_filled", lambda *codes: set())
    monkeypatch.setattr(removed_fields, "route_back", lambda *_: "route")
    programs = SimpleNamespace(get=bytes, renames=lambda route: {"Line>Line": {"cents": "price"}, "": {"absent": ""}})
    scan = FieldValueScan(space, WANTED, Plan(("7",)), programs)
    scan.advance(tills.cache)
    scan.check_upgrade()
    assert scan.found == {"number", "Line.cents"}


def test_a_member_is_found_at_any_depth():
    values = [{"x": 1}, {"a": [0, {"b": {"x": 1}}]}, [[{"x": None}]], {"x": 0, "y": 1}, ["x"], "x"]
    assert [holds(value, "x", 0) for value in values] == [True] * 3 + [False] * 3


@pytest.mark.parametrize(("alarms", "senders", "uses_indexes"), [(1, 2, True), (2, 2, False), (3, 2, False), (5, 0, False)])
def test_handlers_are_found_through_the_indexes_unless_those_are_too_long(alarms, senders, uses_indexes, monkeypatch):
    """Each stored document waits for the handler that is named like its key."""
    monkeypatch.setattr(pending_handlers, "INDEXED_MAX", 5)
    record = partial(SimpleNamespace, failed=NO_FAILURES)
    monkeypatch.setattr(pending_handlers, "decode_record", lambda body: record(frozen=body == "frozen", state=body))
    monkeypatch.setattr(pending_handlers, "waits_of", lambda state: SimpleNamespace(handlers=frozenset({state})))
    keys = ["a", "due", "failed", "frozen", "other", "sends", "unsaved"]
    due = [due_name(5, DocumentId("shop", "due"))] * alarms
    sending = [checkpoint_name(DocumentId(*name)) for name in [("shop", "sends"), ("hall", "other")][:senders]]
    cache = SimpleNamespace(
        check_readable=lambda name: None,
        due=lambda after, until_ms, limit: due[:limit],
        sending=lambda after, limit: sending[:limit],
        list_failing=lambda after, limit: [checkpoint_name(DocumentId("shop", "failed"))][:limit],
        ahead_of_checkpoints=lambda: [record(id=DocumentId("shop", key)) for key in ("unsaved", "never saved", "frozen", "a")],
        read_checkpoint=lambda name: name.key if name.key in keys else None,
        peek=lambda *name: None,
        generation=0,
        records=SimpleNamespace(scan=lambda _, space, prefix, after, limit: ((key, key) for key in keys if key > after)),
    )

    scan = HandlerScan(cache, "shop", frozenset(keys), after="a")
    scan.advance(cache)
    assert (scan.complete, scan.found) == (True, {"due", "failed", "sends", "unsaved"} | (set() if uses_indexes else {"other"}))
