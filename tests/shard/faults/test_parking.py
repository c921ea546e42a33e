"""Tests for how a parked document replays the log on its own. The replica and the applier are stand-ins."""

from types import SimpleNamespace as Stub
from unittest.mock import Mock

import pytest

from cluster.ids import DocumentId
from cluster.raft.messages import Configuration, Run
from cluster.shard.faults import parking
from cluster.shard.faults.parking import FOLLOWER_PATIENCE, RETRY_PATIENCE
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.entries import SPLIT_MARK, Abort
from cluster.shard.model.parked import CommandLocation, ParkedState

DOCUMENT, COMMAND, CAUSE = DocumentId("tally", "key"), CommandLocation(4, 1), Abort("time", "tally.py:7")


class Shard:
    """A leader that has applied six entries. Its parked document has a checkpoint at entry 1, and stopped in entry 4.

    ran: the patience with which each entry was run for the document, by index.
    """

    def __init__(self):
        self.log, self.ran, self.interrupts, self.aborted = dict.fromkeys(range(1, 8), b"a key"), {}, {}, False
        self.fork, self.turn = 9, ReadyBuilder()
        self.parked = ParkedState(DOCUMENT, COMMAND, CAUSE, 2)
        self.applier = Stub(apply=self.apply, only_for=lambda live, repeats: self.applier)
        self.replica = replica = Mock(leads=True, applied=6)
        replica.raft = Stub(commit_index=7, entries=self.read, configuration_at=self.find_configuration)
        replica.cache.unready.parked = parked = {DOCUMENT: self.parked}
        replica.cache.park = lambda each: parked.update({each.id: each})
        replica.cache.unpark = lambda each: parked.pop(each.id)
        replica.isolations.find = lambda *at: "an abort" if self.aborted and at == (*COMMAND, 7) else None
        replica.isolations.of_entry = lambda index, *_: {1: "an abort"} if self.aborted and index == COMMAND.entry else {}

    def read(self, first, last, size):
        return [Run(first, 1, [self.log[index] for index in range(first, min(first + 1, last) + 1)])]

    def find_configuration(self, index):
        return Configuration((1,), recovered=(self.fork,) if index >= self.fork else ())

    def apply(self, index, *_):
        self.ran[index] = self.applier.patience
        self.applier.interrupted = self.interrupts.get(index, [])

    def catch_up(self, *, expired=False):
        self.ran = {}
        parking.catch_up(self.replica, self.parked, self.applier, 0, self.turn, lambda: expired)
        return self.ran

    @property
    def has_work(self):
        return parking.can_catch_up(self.replica, self.parked)


@pytest.fixture
def shard():
    return Shard()


@pytest.mark.parametrize(("leads", "usual"), [(True, 1), (False, FOLLOWER_PATIENCE)])
@pytest.mark.parametrize(("retried", "aborted"), [(True, False), (False, True), (True, True)])
def test_a_document_waits_before_its_command_and_has_higher_limits_only_for_a_retry(shard, leads, usual, retried, aborted):
    replica = shard.replica
    replica.leads = leads
    assert shard.catch_up() == {2: 0, 3: 0}, "these commands have finished before, so they have no limit"
    assert (shard.has_work, shard.catch_up(), list(replica.cache.unready.parked)) == (False, {}, [DOCUMENT])

    shard.aborted = aborted
    if retried:
        parking.retry(replica, shard.parked, shard.turn)
        replica.isolations.release.assert_called_once_with(COMMAND, shard.turn.batch)

    assert shard.has_work
    assert shard.catch_up() == {4: usual if aborted else RETRY_PATIENCE, 5: usual, 6: usual}
    assert not replica.cache.unready.parked
    replica.cache.load_parked.assert_called_once()
    replica.leader_tasks.on_applied.assert_called_once_with([shard.parked.live], shard.turn)
    replica.retry_apply.assert_called_once()


def test_a_document_is_loaded_even_if_it_has_no_entry_to_repeat(shard):
    shard.parked.next_index = COMMAND.entry

    assert (shard.has_work, shard.catch_up(), shard.has_work) == (True, {}, False)


def test_an_expired_slice_applies_one_entry_and_the_last_one_unparks_the_document(shard):
    assert (list(shard.catch_up(expired=True)), shard.has_work) == ([2], True)

    shard.aborted = True
    for index in range(3, 7):
        assert shard.replica.cache.unready.parked
        assert list(shard.catch_up(expired=True)) == [index]
    assert not shard.replica.cache.unready.parked


@pytest.mark.parametrize(("fork", "loaded_in", "raised"), [(1, 1, [1]), (2, 0, [2]), (9, 0, [])])
def test_a_document_follows_forks_and_skips_the_entries_of_others(shard, monkeypatch, fork, loaded_in, raised):
    forks = []
    monkeypatch.setattr(parking, "raise_epoch", lambda live, lineage: forks.append(lineage.fork))
    shard.log |= {2: b"", 3: b"another", 5: bytes([SPLIT_MARK]) + b"key"}
    shard.fork, shard.aborted = fork, True

    assert list(shard.catch_up()) == [4, 6]
    assert (shard.replica.cache.load_parked.call_args.args[1].fork, forks) == (loaded_in, raised)


@pytest.mark.parametrize(
    ("command", "retried", "counts_as_retried"),
    [
        (COMMAND, True, True),
        (COMMAND, False, False),
        (CommandLocation(4, 2), True, False),
        (CommandLocation(5, 0), True, False),
    ],
)
def test_another_interruption_parks_the_document_again_and_ends_its_watches(shard, command, retried, counts_as_retried):
    shard.interrupts[command.entry] = [Stub(document=DOCUMENT, command=command, cause=CAUSE)]
    shard.parked.waits, shard.parked.retried = False, retried

    assert max(shard.catch_up()) == command.entry

    again = shard.replica.cache.unready.parked[DOCUMENT]
    assert (again.command, again.next_index, again.waits, again.retried) == (command, command.entry, True, counts_as_retried)
    assert shard.replica.fanout.end_document.call_args.args[0] == DOCUMENT
