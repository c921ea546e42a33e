"""Tests that checkers detect mistakes that later events would hide from a check of the final state."""

from __future__ import annotations

from contextlib import nullcontext
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from chaos.checkers.access import Access
from chaos.checkers.ledgers import Ledgers
from chaos.checkers.violation import Violation
from chaos.plans.operations import ScheduledOperation
from chaos.sim.gateway import GRACE_MS
from chaos.sim.store import ArchivePlan
from cluster.foundation.session.operations import Kind, Reply
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.router.sessions.session import Session
from tests.chaos.sim.scenarios import cluster

pytestmark = pytest.mark.slow

CREATE = ScheduledOperation(0.0, 0, Kind.CREATE, "counter", "c", "", b"{}")


@pytest.mark.parametrize("leaks", [False, True])
def test_a_watch_that_is_not_reopened_must_end_with_the_grace_period(leaks, monkeypatch):
    monkeypatch.setattr("chaos.sim.clients.is_balanced", lambda scenario: False)
    monkeypatch.setattr("chaos.sim.clients.AWAY_MS", (GRACE_MS / 2,))
    if leaks:
        monkeypatch.setattr(Session, "end_left", lambda session, left: None)
    with cluster(CREATE, ScheduledOperation(200.0, 0, Kind.WATCH, "counter", "c")) as world:
        world.run_until(world.now_ms + 500.0)
        world.clients[0].lose_stream()
        world.clients[0].perform(ScheduledOperation(0.0, 0, Kind.UNWATCH, "counter", "c"))
        with pytest.raises(Violation, match="has not reopened") if leaks else nullcontext():
            world.run_until(world.now_ms + 2 * GRACE_MS)


def test_a_replica_may_not_claim_entries_that_the_archive_lacks():
    with cluster(archive=ArchivePlan(ArchiveConfig(), 1.0, 0.0, (), restored=False, outlived=False)) as world:
        node = world.running()[0]
        hold = node.core.replicas[1].archive
        hold.archived = replace(hold.archived, base=1, through=1_000)
        with pytest.raises(Violation, match="does not report that the archive is missing"):
            world.turned(node)


def test_a_sum_must_include_the_increments_that_were_acknowledged_before():
    increment = ScheduledOperation(0.0, 0, Kind.SEND, "article", "a", "views", b'{"by":3}')
    with cluster(increment) as world:
        world.run_until(world.now_ms + 500.0)
        call = world.begin("c0", increment)
        call.reply = Reply(1, payload=b"3")
        with pytest.raises(Violation, match="has 3 views, outside the range from 6"):
            world.tallies.answered(call)


def test_a_secret_must_be_gone_at_the_position_of_its_erasure():
    with cluster(CREATE, ScheduledOperation(200.0, 0, Kind.SEND, "counter", "c", "add", b'{"amount":123456789}')) as world:
        world.erased.ordered("c", b"123456789", (1, 2))
        with pytest.raises(Violation, match="still has its data"):
            world.run_until(world.now_ms + 500.0)


def test_deleting_a_ledger_does_not_hide_a_duplicate():
    world = Mock(final_places=dict, final_views=dict)
    world.history.calls = []
    world.answers.views = {(("ledger", "a"), (1, 3), "c0@sim", b""): {"entries": [0, 7, 7]}}
    with pytest.raises(Violation, match="duplicate write"):
        Ledgers(world).finished()


def test_a_process_may_not_forget_a_revocation():
    checker, node = Access(Mock()), Mock()
    node.core.metadata.current.access.revoked_until_s.side_effect = 0, 100, 0
    checker.booted(node)
    checker.revoked("ann@acme")
    checker.turned(node)
    checker.turned(node)
    with pytest.raises(Violation, match="has forgotten"):
        checker.turned(node)
