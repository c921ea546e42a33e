"""Tests of the log format: the rules of each version, the optional parts of entries, and history rows."""

from __future__ import annotations

from enum import IntEnum

import msgspec
import pytest
from msgspec.structs import astuple, replace

from cluster.errors import StorageDamaged
from cluster.foundation.session.operations import Cause
from cluster.raft.messages import Configuration, RequestVote, SnapshotMeta
from cluster.shard.map.nodes import MembershipState, RegisteredNode
from cluster.shard.model import entries
from cluster.shard.model.causes import NO_CAUSE, UNKNOWN, causes_in, newest
from cluster.shard.model.cluster_metadata import HeldAlarms
from cluster.shard.model.document import DocumentCheckpoint
from cluster.shard.model.entries import RULES, SEMANTICS, CommandKind, Entry, FirstRow, HistoryRow, Isolation, LogCommand
from cluster.shard.model.outbox_queries import DedupState, TargetStatus
from cluster.shard.model.purge_summary import PurgeBounds, PurgeRecord, merge_floors

COMMAND = LogCommand(CommandKind.SEND, "s", "a", "go", b"{}", "ann@acme", b"", 0, 0, b"code")
ENTRY = Entry(SEMANTICS, 5, bytes(range(32)), [COMMAND] * 3)
ROW = HistoryRow(4, 5, ENTRY.seed, [0, 1, 2], ENTRY.commands, [0] * 3, [b"null"] * 3, [0] * 3, b"before", b"after")
RELEASED_RULES = {
    1: "",
    2: "keeps_keys limits_answers",
    3: "many_sessions stays_deleted ends_chain marks_spelling erases_frozen",
    4: "keeps_split_plans isolates purges pins knows_guests",
    5: "cuts_batches awaits_debts revokes_guests",
    6: "limits_steps follows_recoveries",
    7: "",
    8: "keeps_failures forgets_claims",
}
"""The rules that each released log version has added."""


def test_the_rules_of_a_released_log_version_never_change() -> None:
    expected: set[str] = set()
    for version, added in RELEASED_RULES.items():
        expected.update(added.split())
        assert {name for name, is_set in RULES[version]._asdict().items() if is_set} == expected
    assert all(RULES[SEMANTICS])


@pytest.mark.parametrize("version", [0, SEMANTICS + 1])
def test_an_unknown_log_version_is_rejected(version: int) -> None:
    with pytest.raises(StorageDamaged, match="log version"):
        entries.decode_entry(entries.encode_entry(replace(ENTRY, semantics=version)))


def test_isolations_are_added_once_and_change_nothing_else() -> None:
    first, second = (Isolation(4, offset, "s", "a", "", (1, 1), 0) for offset in range(2))
    plain = entries.encode_entry(ENTRY)
    extended = entries.with_isolations(entries.with_isolations(plain, first), second, first)
    assert (entries.isolations_in(plain), entries.isolations_in(extended)) == ((), (first, second))
    assert astuple(entries.decode_entry(extended)) == (*astuple(ENTRY), (first, second), {}, {})


def test_apply_and_replay_derive_the_same_seeds() -> None:
    expected = [bytes([*range(31), last]) for last in (31, 30, 29)]
    assert entries.command_seeds(ENTRY) == [entries.command_seed(ENTRY.seed, offset) for offset in range(3)] == expected


def test_only_a_first_row_with_a_checkpoint_marks_a_truncation() -> None:
    bodies = [entries.encode_row(row) for row in (ROW, FirstRow(*astuple(ROW)), FirstRow(*astuple(ROW), record=b""))]
    assert [entries.is_cut(body) for body in bodies] == [False, False, True]
    assert {(entries.plain_row(body), entries.row_index(body), entries.row_time_ms(body)) for body in bodies} == {
        (bodies[0], 4, 5)
    }


def test_fingerprints_differ_from_the_first_command_that_differs() -> None:
    for first in range(3):
        other = replace(ROW, writes=[int(at == first) for at in range(3)], after=b"other")
        pairs = zip(entries.command_marks(ROW), entries.command_marks(other), strict=True)
        assert [ours != theirs for ours, theirs in pairs] == [at >= first for at in range(3)]
    assert entries.command_marks(ROW)[-1] == ROW.after


def test_causes_are_unknown_only_for_exchanges_in_old_entries() -> None:
    delivery, causes = replace(ENTRY, commands=[replace(COMMAND, kind=CommandKind.DELIVER)]), [Cause(0, 1, 2), Cause(9, 0, 1)]
    assert [causes_in(msgspec.msgpack.encode(astuple(each)[:4])) for each in (ENTRY, delivery)] == [[], [UNKNOWN]]
    assert causes_in(entries.encode_entry(replace(delivery, causes=causes))) == newest([*causes, Cause(0, 0, 7)]) == causes
    assert causes_in(b"") == causes_in(bytes([entries.SPLIT_MARK, 1])) == causes_in(entries.encode_entry(delivery)) == []
    assert (astuple(UNKNOWN), astuple(NO_CAUSE)) == ((-1, 0, 0), (0, 0, 0)), "both are stored in logs"


def test_merged_purge_bounds_cover_both_sides() -> None:
    floors = merge_floors({"a": PurgeBounds(1, 5, 3)}, {"a": PurgeBounds(2, 4, 6, True), "b": PurgeBounds()})
    assert floors == {"a": PurgeBounds(2, 5, 6, True), "b": PurgeBounds(0, 0, 0, False)}


@pytest.mark.parametrize(("numbered", "first"), [(CommandKind, 1), (MembershipState, 1), (TargetStatus, 0)])
def test_stored_numbers_are_distinct_and_consecutive(numbered: type[IntEnum], first: int) -> None:
    numbers = list(numbered.__members__.values())
    assert numbers == list(range(first, first + len(numbers)))


def test_a_field_that_an_older_release_omits_reads_as_empty() -> None:
    for struct in (
        Configuration,
        SnapshotMeta,
        RequestVote,
        DocumentCheckpoint,
        DedupState,
        PurgeRecord,
        RegisteredNode,
        HeldAlarms,
    ):
        assert not any(field.default for field in msgspec.structs.fields(struct) if isinstance(field.default, int)), struct


def test_rows_that_differ_in_a_verdict_differ_from_its_command_on() -> None:
    rows = [entries.VerdictRow(*astuple(ROW), verdicts={1: {"orgs.is_agent/x": verdict}}) for verdict in (False, True)]
    one, other = map(entries.command_marks, rows)
    assert (one[0] == other[0], one[1] == other[1]) == (True, False)


def test_an_empty_entry_is_damage() -> None:
    with pytest.raises(StorageDamaged):
        entries.decode_entry(b"")
