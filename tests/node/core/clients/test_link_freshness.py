"""Tests that gates, policies and aggregates never decide on a link's stale copy."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.documents.runtime import Settings
from cluster.errors import PermissionDenied, Unavailable
from cluster.foundation.session.operations import Consistency, Kind
from cluster.ids import ShardId
from cluster.shard.model.link_freshness import CHANGES_AT_ONCE, GRACE_MS, Freshness, LinkFreshness
from tests.node.core.clients.office import AL, CHECKING_HANDLER, DI, SOURCE, SPACE, Office
from tests.seeds import thinned


@pytest.mark.slow
@pytest.mark.parametrize("length", thinned([2, 4], 2))
@pytest.mark.parametrize(
    ("kind", "more"),
    [(Kind.READ, {}), (Kind.READ, {"consistency": Consistency.ANY}), (Kind.SEND, {}), (Kind.WATCH, {"index": -1})],
)
def test_the_first_use_of_an_evicted_document_waits_for_its_sources(length: int, kind: Kind, more: dict[str, Any]) -> None:
    office = Office(length, cache_bytes_max=1)
    for staff, other in ((DI, AL), (AL, DI)):
        office.evict()
        office.employ(staff)
        office.evict()
        assert office.outcome(other, kind, **more) == PermissionDenied.reason
    office.evict()
    office.employ(DI)
    office.evict()
    assert office.outcome(DI, kind, **more) == ""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("source", "channels"), [(SOURCE, ["note"]), (CHECKING_HANDLER, ["note", "remark"])], ids=["gate", "handler"]
)
def test_commands_that_wait_for_a_source_keep_their_order(source: str, channels: list[str]) -> None:
    office = Office(source=source, cache_bytes_max=1)
    office.evict()
    office.employ(AL, DI)
    office.evict()
    for number in range(30):
        channel = channels[number % len(channels)]
        last = office.client.submit(Kind.SEND, office.ticket, channel, {"text": str(number)}, space=SPACE, principal=DI)
        office.world.run(1)
    assert office.client.reply_to(last).failure is None
    assert office.client.result(Kind.READ, office.ticket, space=SPACE)["notes"] == [str(number) for number in range(30)]


@pytest.mark.slow
@pytest.mark.parametrize("length", [2, 3])
def test_access_fails_closed_while_the_source_is_unreachable_and_a_watch_resumes_afterwards(length: int) -> None:
    office = Office(length, nodes=5, shards=3, registry=True)
    assert office.outcome(AL, Kind.WATCH, index=-1) == ""
    office.lose_source()
    assert [office.outcome(AL), office.outcome(AL, Kind.SEND)] == [Unavailable.reason] * 2
    leader = office.world.leader(office.ticket, SPACE).core.replicas[ShardId(1)]
    assert not leader.fanout.documents
    office.world.boot_all()
    office.world.run_until(lambda: bool(leader.fanout.documents))
    office.send(office.ticket, "note", text="back")
    office.world.run_until(lambda: b"back" in office.client.deltas[-1].body)
    assert all(delta.failure is None for delta in office.client.deltas)


@pytest.mark.slow
def test_documents_whose_gates_and_exports_read_each_other_do_not_wait_for_each_other() -> None:
    office = Office()
    office.send(office.org, "join", parent=office.ticket)
    office.world.run(200)
    office.world.restart_all()
    office.world.run_until(office.world.settled)
    office.client = office.world.client()
    assert office.client.insist(Kind.READ, office.ticket, space=SPACE, principal=AL).failure is None


@pytest.mark.slow
def test_a_full_document_stores_a_revocation_that_makes_it_larger() -> None:
    office = Office(settings=Settings(state_bytes_max=4_000))
    for size in (500, 50, 1):
        while office.client.call(Kind.SEND, office.ticket, "note", {"text": "x" * size}, space=SPACE).failure is None:
            pass
    office.employ(DI, *[f"agent{number}@acme" for number in range(20)])
    office.world.run(200)
    assert [office.outcome(AL), office.outcome(DI)] == [PermissionDenied.reason, ""]


def test_a_document_that_cannot_store_an_update_fails_closed_until_the_source_matches_it_again(monkeypatch) -> None:
    monkeypatch.setattr("cluster.documents.execution.instance.SPARE_BYTES", 0)
    office = Office(settings=Settings(state_bytes_max=4_000))
    office.send(office.ticket, "note", text="x" * 3_000)
    office.employ(*[f"agent{number}@acme" for number in range(100)])
    office.world.run(GRACE_MS + 200)
    assert office.outcome(AL) == Unavailable.reason
    assert office.agents() == 0, "the index withholds it"
    office.employ(AL)
    office.world.run(200)
    assert (office.outcome(AL), office.agents()) == ("", 1)


@pytest.mark.slow
def test_an_aggregate_follows_the_sources_of_documents_that_are_not_in_memory() -> None:
    office = Office(3, cache_bytes_max=1)
    office.evict()
    office.employ(AL, DI)
    assert office.agents() == 4
    office.evict()
    office.employ()
    office.world.run(200)
    assert office.agents() == 0


@pytest.mark.slow
def test_a_deployment_that_starts_to_gate_on_a_link_does_not_use_its_old_copy() -> None:
    office = Office(source=SOURCE.replace(" or who in self.inherited.get([])", ""), cache_bytes_max=1)
    office.evict()
    office.employ(DI)
    office.client.deploy(SPACE, from_source(SOURCE).encode())
    office.evict()
    assert office.outcome(AL, Kind.SEND) == PermissionDenied.reason


def test_many_links_go_stale_in_slices() -> None:
    freshness, names = LinkFreshness(), [(SPACE, str(number)) for number in range(CHANGES_AT_ONCE + 1)]
    for name in names:
        freshness.follow(name)
        freshness.suspend(name, ".staff/acme", has_value=True)
    freshness.tick(0.0)
    for count in (CHANGES_AT_ONCE, CHANGES_AT_ONCE + 1):
        freshness.tick(GRACE_MS)
        assert sum(freshness.of(name, frozenset({".staff"})) is Freshness.STALE for name in names) == count
