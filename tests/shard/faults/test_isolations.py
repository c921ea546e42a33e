"""Tests for a replica's record of isolations and promises, against a model that rescans the log."""

import pytest

from cluster.errors import ApplyHalted
from cluster.raft.effects import Persist
from cluster.raft.messages import AppendEntries, Configuration, HardState, Run, SnapshotMeta
from cluster.shard.faults.isolations import Isolations, Promise, logged_in
from cluster.shard.model.entries import Abort, ExtendedEntry, Isolation, encode_entry, isolations_in
from cluster.shard.model.parked import CommandLocation
from cluster.shard.storage import keys
from cluster.shard.storage.checkpoints import CheckpointStore
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.log import ShardLog
from cluster.shard.storage.memory import MemoryEngine
from tests.seeds import chance

ABORT = Abort("time", "tally.py:7")


def isolate(index, offset=0, abort=None):
    return Isolation(index, offset, "tally", "a", "a test", (1, 1), 0, abort)


def encode(*isolations):
    return encode_entry(ExtendedEntry(4, 0, bytes(32), [], isolations=isolations))


class Replica:
    """A log with three commands in term 1, and its isolations."""

    def __init__(self):
        self.engine = MemoryEngine()
        self.log, self.records = ShardLog.open(self.engine, 1), CheckpointStore(self.engine, 1)
        self.isolations = Isolations(self.records, self.log)
        self.persist(runs=[Run(1, 1, [encode()] * 3)])

    def change(self, method, *arguments):
        batch = Batch()
        method(*arguments, batch)
        self.engine.write(batch)

    def persist(self, **changes):
        batch, persist = Batch(), Persist(1, 0, HardState(1_000, 0), **changes)
        self.log.persist(batch, persist)
        self.isolations.log_changed(persist.runs, batch)
        self.engine.write(batch)


def test_the_record_follows_the_log_and_survives_restarts():
    random, replica, term = chance(), Replica(), 1
    log, logged, promises = replica.log, {}, []
    for _ in range(300):
        index, offset = random.randint(log.first_index, log.last_index), random.randint(0, 1)
        isolations, abort = replica.isolations, random.choice([None, ABORT])
        match random.choice(["append", "append", "replace", "compact", "promise", "promise", "release", "install", "restart"]):
            case "append":
                logged[log.last_index + 1] = isolate(index, offset, abort)
                replica.persist(runs=[Run(log.last_index + 1, term, [encode(isolate(index, offset, abort))])])
            case "replace":
                term, logged = term + 1, {at: each for at, each in logged.items() if at < index}
                replica.persist(truncate_from=index, runs=[Run(index, term, [encode(), b""])])
            case "compact" if index < log.last_index:
                logged = {at: each for at, each in logged.items() if each.index > index}
                promises = [each for each in promises if each.index > index]
                replica.persist(snapshot=SnapshotMeta(index, log.term(index), Configuration((1,))))
            case "promise":
                promises = [*dict.fromkeys([*promises, Promise(index, term, offset, abort)])]
                replica.change(isolations.promise, Promise(index, term, offset, abort))
            case "release":
                promises = [each for each in promises if (each.index, each.offset, each.abort) != (index, offset, ABORT)]
                replica.change(isolations.release, CommandLocation(index, offset))
            case "install":
                promises = [each for each in promises if each.index > index]
                replica.change(isolations.snapshot_installed, index)
            case "restart":
                replica.isolations = Isolations(replica.records, log)

        assert {each.index: each.isolation for each in replica.isolations.logged} == logged
        assert list(replica.isolations.promises) == promises
        assert replica.isolations.has(index, offset) == any(
            (each.index, each.offset) == (index, offset) for each in logged.values()
        )
        assert (replica.records.transfer_note(keys.SHARD_ISOLATIONS) is not None) == bool(logged or promises)


@pytest.mark.parametrize("abort", [None, ABORT])
def test_a_command_waits_until_its_isolation_is_committed(abort):
    replica, isolation = Replica(), isolate(2, 1, abort)
    replica.persist(runs=[Run(4, 1, [encode(isolation)])])
    isolations = replica.isolations

    assert isolations.find(2, 1, commit=3) is None
    if abort is None:
        with pytest.raises(ApplyHalted):
            isolations.of_entry(2, 1, encode(), commit=3)
    else:
        assert isolations.of_entry(2, 1, encode(), commit=3) == {}
    assert isolations.undecided_aborts(2, 1, commit=3) == ({1: abort} if abort else {})
    assert (isolations.of_entry(3, 1, encode(), commit=3), isolations.undecided_aborts(3, 1, commit=3)) == ({}, {})

    assert [isolations.find(*command, commit=4) for command in [(2, 1), (2, 0), (3, 1)]] == [isolation, None, None]
    assert (isolations.of_entry(2, 1, encode(), commit=4), isolations.undecided_aborts(2, 1, commit=4)) == ({1: isolation}, {})


def test_a_promise_holds_only_for_the_entry_of_its_term():
    replica = Replica()
    isolations = replica.isolations
    for promise in (Promise(2, 1, 5), Promise(2, 1, 4), Promise(3, 1, 0, ABORT)):
        replica.change(isolations.promise, promise)

    with pytest.raises(ApplyHalted, match="command 4"):
        isolations.of_entry(2, 1, encode(), 3)
    assert isolations.of_entry(2, 2, encode(), 3) == isolations.of_entry(3, 1, encode(), 3) == {}
    assert [isolations.undecided_aborts(*entry, 3) for entry in [(3, 1), (3, 2), (2, 1)]] == [{0: ABORT}, {}, {}]


def test_the_archive_gets_each_isolation_in_the_entry_of_its_command():
    replica = Replica()
    replica.persist(runs=[Run(4, 1, [encode(isolate(1), isolate(2), isolate(3))])])

    archived = replica.isolations.for_archive(Run(2, 1, [encode()]))

    assert isolations_in(archived.payloads[0]) == (isolate(2),)
    assert logged_in(archived) == []
    assert Replica().isolations.of_entry(2, 1, archived.payloads[0], 2) == {0: isolate(2)}
    assert Replica().isolations.of_entry(3, 1, archived.payloads[0], 3) == {}


@pytest.mark.parametrize(("previous", "sent", "commit"), [(3, 0, 1), (4, 0, 9), (2, 1, 1), (2, 2, 9)])
def test_a_follower_learns_of_no_commit_of_a_command_before_it_has_the_isolation(previous, sent, commit):
    replica = Replica()
    replica.persist(runs=[Run(4, 1, [encode(isolate(2))])])
    runs = [Run(previous + 1 + number, 1, [b""]) for number in range(sent)]

    assert replica.isolations.limit_commit(AppendEntries(1, previous, 1, 9, runs)).commit == commit


def test_a_replaced_log_leaves_nothing_behind():
    replica = Replica()
    isolations = replica.isolations
    replica.persist(runs=[Run(4, 1, [encode(isolate(2))])])
    replica.change(isolations.promise, Promise(3, 1, 0))
    isolations.unsafe_at = 4
    replica.change(isolations.snapshot_installed, 1)
    assert isolations.unsafe_at == 0

    isolations.unsafe_at = 4
    replica.change(isolations.forget)
    for each in (isolations, Isolations(replica.records, replica.log)):
        assert (each.logged, each.promises, each.unsafe_at) == ((), (), 0)
