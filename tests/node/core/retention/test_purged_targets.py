"""Tests that a tombstone remembers a message for as long as its sender may deliver it again, and no longer."""

import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import DocumentId
from cluster.node.core.config import CoreConfig
from cluster.shard import purging
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE, FREEZE_AFTER_POISON
from cluster.shard.proposals.outbox_relay import OutboxRelay
from tests.node.core.clients.purses import FULL, SPACE, Purses

KEPT_MS = 500
TARGET = DocumentId(SPACE, "target")


def started(*senders):
    return Purses(TARGET.key, *senders, nodes=1, core=CoreConfig(tombstones_kept_ms=KEPT_MS))


def is_purged(purses, key=TARGET.key):
    cache = purses.leader(key).core.replicas[purses.shard_of(key)].cache
    return cache.purged.was_erased(DocumentId(SPACE, key))


def erase(purses, key=TARGET.key):
    purses.ask(Kind.ERASE, key, reason="on request")


def stall(patch, key):
    """Keep a sender from logging the results of its messages."""
    advance = OutboxRelay._advance

    def advance_or_pause(relay, lane, now_ms):
        if lane.concluding and lane.name[1] == key:
            return relay._pause(lane, now_ms)
        return advance(relay, lane, now_ms)

    patch.setattr(OutboxRelay, "_advance", advance_or_pause)


@pytest.mark.parametrize("frozen", ["", FREEZE_AFTER_POISON], ids=["stalled", "frozen"])
def test_a_message_does_not_run_again_however_late_its_sender_learns_the_result(frozen, monkeypatch):
    monkeypatch.setattr(purging, "QUERIES_AT_ONCE", 1)
    purses = started("early", "late", "other")
    purses.pay("early", TARGET.key, "other")
    assert purses.coins("early", TARGET.key) == [FULL - 20, FULL + 10]

    with monkeypatch.context() as patch:
        stall(patch, "late")
        purses.pay("late", TARGET.key, creates=True)
        purses.world.run_until(lambda: purses.ask(Kind.READ, TARGET.key)["coins"] == FULL + 20)
        purses.live("late").frozen = frozen
        erase(purses)
        erase(purses, "other")
        purses.world.run(4 * KEPT_MS)
        assert is_purged(purses, "other")
        purses.live("late").frozen = ""
        purses.ask(Kind.CREATE, TARGET.key)

    purses.world.run_until(lambda: not purses.live("late").sends)
    assert purses.ask(Kind.READ, TARGET.key)["coins"] == FULL


def test_the_purge_follows_once_the_sender_has_the_result(monkeypatch):
    purses = started("sender")
    with monkeypatch.context() as patch:
        stall(patch, "sender")
        purses.pay("sender", TARGET.key)
        purses.world.run_until(lambda: purses.live(TARGET.key).heard)
        erase(purses)
        purses.world.run(4 * KEPT_MS)
        assert not is_purged(purses)
    purses.world.run_until(lambda: is_purged(purses))
    assert not purses.live("sender").sends


@pytest.mark.parametrize(
    ("field", "value", "purges"),
    [("frozen", FREEZE_AFTER_POISON, True), ("pack", "packs/1", True), ("frozen", FREEZE_AFTER_DIVERGENCE, False)],
    ids=["frozen", "cold", "diverged"],
)
def test_a_sender_that_has_the_result_delays_a_purge_only_while_its_replicas_differ(field, value, purges):
    purses = started("sender")
    purses.pay("sender", TARGET.key)
    purses.coins("sender")
    setattr(purses.live("sender"), field, value)
    erase(purses)
    purses.world.run(4 * KEPT_MS)
    assert is_purged(purses) == purges


def test_a_document_that_is_created_while_its_senders_are_asked_is_not_purged(monkeypatch):
    monkeypatch.setattr(purging, "PAUSE_MS", KEPT_MS / 2)
    purses = started("sender")
    purses.pay("sender", TARGET.key)
    purses.coins("sender")
    asked = []
    ask = OutboxRelay.ask_if_complete
    monkeypatch.setattr(OutboxRelay, "ask_if_complete", lambda *arguments: asked.append(ask(*arguments)))
    erase(purses)
    purses.world.run_until(lambda: asked)
    purses.ask(Kind.CREATE, TARGET.key)
    purses.world.run(4 * KEPT_MS)
    assert purses.coins(TARGET.key) == [FULL]
