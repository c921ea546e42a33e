"""Tests for what a replica concludes about a halting command from its own state. The replica is a stand-in."""

from types import SimpleNamespace as Stub
from unittest.mock import Mock

import pytest

from cluster.errors import StorageDamaged
from cluster.ids import DocumentId
from cluster.raft.messages import Configuration, Run
from cluster.shard.faults import halted
from cluster.shard.faults.isolations import Promise
from cluster.shard.health import WELL, HealthEvent
from cluster.shard.messages.halts import HaltQuery, Progress
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import SEMANTICS, SPLIT_MARK, Abort, Entry, Isolation, decode_entry, encode_entry
from tests.shard.stand_ins import with_real

NOT_APPLIED, PROMISED, APPLIED, UNUSABLE = Progress
DOCUMENT = DocumentId("tally", "a")
QUERY = HaltQuery(1, 1, 5, 2, 1, *DOCUMENT)
HALTED = WELL.after(HealthEvent.APPLY_FAILED, "a fault", 0)


@pytest.fixture(autouse=True)
def _store_decoded_values(monkeypatch):
    monkeypatch.setattr(halted, "decode_head", lambda record: record)
    monkeypatch.setattr(halted, "row_index", lambda body: body)


def build_replica(applied=4, parked_at=0, saved=None, row=None, voters=(1, 2, 3), forks=(), promises=(), owns=True, **fields):
    """Return replica 1. `saved` and `row` are the last entries in the document's checkpoint and history."""
    record = None if saved is None else Stub(applied_through=saved, epoch=fields.pop("epoch", 1))
    replica = Mock(**{"replica": 1, "applied": applied, "next_index": applied + 1, "health": WELL, "amnesia": None, **fields})
    replica.raft = Stub(applied_index=fields.get("handed", applied), configuration=Configuration(voters, recovered=forks))
    replica.cache.unready.parked = {DOCUMENT: Stub(next_index=parked_at)} if parked_at else {}
    replica.cache.unready.busy = {}
    replica.cache.owns = lambda *name: owns
    replica.cache.peek_metadata.return_value = None
    replica.cache.record = replica.cache.read_checkpoint = lambda document: record
    replica.stored.history.last = lambda document: row and Stub(body=row)
    replica.isolations.promises = promises
    return with_real(replica, "note_health")


PROGRESS = {
    "before the entry": ({"saved": 4, "row": 4}, NOT_APPLIED),
    "at the entry": ({"applied": 5}, APPLIED),
    "halted while the document was parked": ({"handed": 6}, NOT_APPLIED),
    "parked at the entry": ({"applied": 6, "parked_at": 5}, NOT_APPLIED),
    "parked after the entry": ({"applied": 6, "parked_at": 6}, APPLIED),
    "a checkpoint from before a restart": ({"saved": 5}, APPLIED),
    "history from before a restart": ({"saved": 4, "row": 5}, APPLIED),
    "a document that has left": ({"owns": False}, APPLIED),
    "a promise": ({"promises": [Promise(5, 2, 1)], "forks": (6,)}, PROMISED),
    "promises for other commands": ({"promises": [Promise(4, 2, 1), Promise(5, 1, 1), Promise(5, 2, 0)]}, NOT_APPLIED),
    "a power loss after the entry": ({"amnesia": Stub(may_have_applied=lambda index: index <= 5)}, UNUSABLE),
    "a power loss before the entry": ({"amnesia": Stub(may_have_applied=lambda index: index <= 4)}, NOT_APPLIED),
    "a later fork": ({"forks": (6,)}, UNUSABLE),
    "no later fork": ({"forks": (5,)}, NOT_APPLIED),
    "a learner": ({"applied": 5, "voters": (2, 3)}, UNUSABLE),
    "halted at a later command": ({"applied": 5, "health": HALTED}, APPLIED),
    "halted at an entry that it ran before": ({"saved": 5, "health": HALTED}, UNUSABLE),
    "halted at no command": ({"applied": 5, "health": WELL.after(HealthEvent.APPLY_FAILED, "a fault")}, UNUSABLE),
    "halted and corrupt": ({"applied": 5, "health": HALTED.after(HealthEvent.STATE_UNREADABLE, "a fault")}, UNUSABLE),
}


def test_a_replica_denies_a_command_only_if_it_cannot_have_applied_it():
    for case, (state, progress) in PROGRESS.items():
        assert halted.progress_of(build_replica(**state), QUERY) is progress, case


def test_a_replica_with_an_unreadable_checkpoint_may_have_applied_the_command():
    replica = build_replica()
    replica.cache.read_checkpoint = Mock(side_effect=StorageDamaged("a bad checksum"))

    assert halted.progress_of(replica, QUERY) is APPLIED


@pytest.mark.parametrize(("index", "members"), [(3, {1, 2, 3}), (4, {2, 3}), (5, {3})])
def test_every_member_since_an_entry_may_have_applied_it(index, members):
    def describe(at):
        member = max(1, at - 2)
        return Stub(configured=at if member > 1 else 0, configuration=Stub(places=[(member, f"n{member}")]))

    assert halted.members_since(Stub(raft=Stub(last_index=5, snapshot_at=describe)), index).keys() == members


@pytest.mark.parametrize(("unsafe", "later", "now_ms"), [(False, b"", 50), (True, encode_entry(Entry(1, 60, b"", [])), 60)])
def test_an_isolation_has_the_time_of_the_last_command_and_a_new_epoch_only_if_it_is_unsafe(unsafe, later, now_ms):
    log = {5: encode_entry(Entry(1, 50, b"", [])), 6: later, 7: bytes([SPLIT_MARK, 1]), 8: b""}
    replica = Mock(raft=Stub(last_index=8, entries=lambda first, *_: [Run(first, 2, [log[first]])]))
    live, cause = Stub(epoch=3, next_epoch=4, index=17), Abort("time", "tally.py:7")

    replica.services.metadata.log_version = SEMANTICS
    entry = decode_entry(halted.isolating_entry(replica, live, QUERY, "a bug", unsafe=unsafe, abort=cause))

    assert entry.now_ms == now_ms
    assert entry.isolations == (Isolation(5, 1, *DOCUMENT, "a bug", (3, 17), 10_004 if unsafe else 0, cause),)


@pytest.mark.parametrize(
    ("state", "is_discarded"),
    [
        ({}, True),
        ({"voters": (2,)}, True),
        ({"voters": (1,)}, False),
        ({"epoch": 9}, False),
        ({"owns": False}, False),
        ({"parked_at": 5}, False),
        ({"saved": None}, False),
        ({"saved": 0}, False),
    ],
)
def test_a_replica_is_discarded_if_its_document_missed_the_new_epoch_and_another_can_rebuild_it(state, is_discarded):
    replica, turn = build_replica(**{"applied": 7, "saved": 5, **state}), ReadyBuilder()

    halted.discard_if_overruled(replica, Isolation(5, 1, *DOCUMENT, "a bug", (1, 3), 9), turn)

    effects = bool(replica.health.damaged), replica.stored.replace_history.called, replica.request_tracker.answer_all.called
    assert effects == (is_discarded,) * 3


@pytest.mark.parametrize(("epoch", "is_examined"), [(8, True), (9, False)])
def test_a_busy_document_is_examined_only_if_it_is_behind_the_epoch_of_the_isolation(epoch, is_examined):
    replica = build_replica(applied=7)
    replica.cache.is_readable.return_value = False
    replica.cache.peek_metadata.return_value = Stub(epoch=epoch)

    assert halted.may_be_overruled(replica, Isolation(5, 1, *DOCUMENT, "a bug", (1, 3), 9)) is is_examined
