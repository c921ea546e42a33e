"""Tests that a delta is a patch only if the view that it starts from is known and complete."""

import json
from types import SimpleNamespace

import pytest

from cluster.documents.quarantine import ReadAborted
from cluster.documents.views.evaluator import Evaluator
from cluster.errors import ApplyHalted, TooLarge
from cluster.foundation.session.failures import failure_of
from cluster.ids import Principal
from cluster.shard.reads.bodies import add_body
from cluster.shard.reads.paused_reads import PausedReads, ReadPaused
from cluster.shard.reads.rounds import DeltaKey
from cluster.shard.reads.viewers import DEFAULT_GROUP_LIMITS, WatchGroups
from cluster.shard.reads.watched import WatchedDocument
from tests.shard.lone_replica import raising
from tests.shard.parts import SHARD
from tests.shard.reads.authored import COUNTER, Authored

ALICE = Principal("alice", "acme")
VIEW = "    @read.view\n    def twice(self) -> int:\n        return 2 * self.number\n\n"
SOURCE = COUNTER.replace("    @on.message", VIEW + "    @on.message")


class Viewed(Authored):
    """A counter with a view, and the position of its only viewer."""

    def __init__(self):
        super().__init__(SOURCE, "a")
        self.watched = WatchedDocument(self.live("a"), WatchGroups(SHARD, DEFAULT_GROUP_LIMITS))
        self.position = (0, -1)

    def encode(self, paused_reads=None):
        """Return the viewer's next body, or its failure."""
        live = self.live("a")
        sight = (live.instance.visibility_class(ALICE), b"")
        body = add_body(self.watched, DeltaKey(sight, sight, *self.position), ALICE, {}, paused_reads or PausedReads())
        self.position = (live.epoch, live.index)
        return body

    def next_view(self, number):
        """Set the number, and return the full view that the viewer receives, or None if it receives a patch."""
        self.put("a", number)
        is_reset, body = self.encode()
        return json.loads(body) if is_reset else None


def test_a_position_in_an_earlier_epoch_gets_a_full_view():
    shard = Viewed()
    assert [shard.next_view(1), shard.next_view(2)] == [{"number": 1, "twice": 2}, None]
    shard.live("a").epoch += 1
    shard.position = (1, shard.live("a").index)
    assert shard.encode() == (True, b'{"number":2,"twice":4}')


def test_a_full_view_follows_a_patch_in_which_a_read_was_aborted(monkeypatch):
    shard = Viewed()
    shard.encode()
    with monkeypatch.context() as patch:
        patch.setattr(Evaluator, "_run_guarded", raising(ReadAborted("time", "too slow")))
        assert shard.next_view(1) is None
    assert [shard.next_view(2), shard.next_view(3)] == [{"number": 2, "twice": 4}, None]


def test_a_full_view_follows_a_first_view_that_was_aborted_during_a_pause(monkeypatch):
    def run_and_pause(live, who, function, *arguments):
        results.append(function(*arguments))
        raise ReadPaused(live.id)

    results = []
    shard = Viewed()
    shard.put("a", 1)
    with monkeypatch.context() as patch:
        patch.setattr(Evaluator, "_run_guarded", raising(ReadAborted("time", "too slow")))
        with pytest.raises(ReadPaused):
            shard.encode(SimpleNamespace(run=run_and_pause))
    shard.encode(SimpleNamespace(run=lambda *_: results.pop()))
    assert shard.next_view(2) == {"number": 2, "twice": 4}


@pytest.mark.parametrize("error", [TooLarge("the view is too large"), ApplyHalted("out of memory")])
def test_a_projection_that_has_failed_to_advance_is_not_used_again(error, monkeypatch):
    shard = Viewed()
    shard.encode()
    start = shard.position
    ((_, _, projection),) = shard.watched.projections.values()
    shard.put("a", 1)
    with monkeypatch.context() as patch:
        patch.setattr(type(projection), "advance", raising(error))
        if isinstance(error, TooLarge):
            assert shard.encode() == failure_of(error)
        else:
            with pytest.raises(ApplyHalted):
                shard.encode()

    shard.position = start
    assert shard.encode() == (True, b'{"number":1,"twice":2}')


@pytest.mark.parametrize(("factor", "body"), [("2", (False, b"[]")), ("3", (True, b'{"number":1,"twice":3}'))])
def test_an_upgrade_sends_a_patch_only_if_that_is_shorter_than_the_view(factor, body):
    shard = Viewed()
    shard.next_view(1)
    shard.deploy(SOURCE.replace("version=1", "version=2").replace("2 * self", f"{factor} * self"))
    shard.upgrade("a", shard.bundle)
    shard.watched.classify()
    assert shard.encode() == body
