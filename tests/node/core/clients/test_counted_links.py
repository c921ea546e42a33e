"""Tests that an aggregate confirms the links of idle documents once per source, and never counts a revoked copy."""

import random

import msgspec
import pytest

from cluster.foundation.session.operations import Kind
from cluster.node.core.config import CoreConfig
from cluster.shard.model.link_freshness import GRACE_MS
from tests.node.core.archiving.archived_cluster import COLD
from tests.node.core.archiving.store import SMALL, Store
from tests.node.core.clients.office import AL, DI, SOURCE, SPACE, Office
from tests.seeds import first_seed, share

pytestmark = pytest.mark.slow

TICKETS = 6
APART = {"nodes": 5, "shards": 3, "registry": True}


class Tickets(Office):
    """Idle tickets in one shard, which all link to one source in another."""

    def __init__(self, source=SOURCE, **options):
        super().__init__(TICKETS + 1, None, source, cache_bytes_max=1, **options)
        for key in self.chain[1:]:
            self.send(key, "join", parent=self.org)
        self.evict()
        self.restart()

    def restart(self):
        self.world.restart_all(lose_unsynced=False)
        self.world.run_until(self.world.settled)
        self.client = self.world.client()

    @property
    def replica(self):
        return self.world.leader(self.ticket, SPACE).core.replicas[1]

    def count(self):
        found = self.client.result(Kind.QUERY, "", "Lines", b"", space=SPACE)
        return found["value"]["agents"], found["complete"]


def test_documents_are_followed_only_while_their_copies_differ():
    office = Tickets()
    assert office.count() == (TICKETS, True)
    assert not office.replica.access_checks.freshness.follows((SPACE, office.ticket))
    office.employ(AL, DI)
    office.world.run(200)
    assert office.count() == (2 * TICKETS, True)
    assert not office.replica.reader.totals.counted_links(SPACE).followed


def test_a_document_that_has_no_more_links_does_not_depend_on_their_sources():
    office = Office()
    office.agents()
    office.send(office.ticket, "join", parent="")
    assert office.agents() == 0

    cache = office.world.leader(office.ticket, SPACE).core.replicas[1].cache
    assert cache.indexer.store(SPACE).entry(office.ticket).links == {}


@pytest.mark.extended
def test_a_policy_decides_for_each_document():
    policy = "@read.policy\n    def admits(self, who: Principal) -> bool:\n        return who.agent not in self.notes\n\n    "
    office = Tickets(SOURCE.replace("@read.export", policy + "@read.export(to=admits)", 1))
    office.send(office.org, "note", text=f"document:{SPACE}/{office.ticket}")
    assert office.count() == (TICKETS - 1, True)


def test_a_source_of_an_older_release_confirms_each_document(monkeypatch):
    def encode(update):
        return msgspec.json.encode(msgspec.structs.replace(update, shared=msgspec.UNSET))

    monkeypatch.setattr("cluster.shard.reads.subscribers._encode", encode)
    office = Tickets()
    assert office.count() == (TICKETS, True)
    assert len(office.replica.reader.totals.counted_links(SPACE).followed) == TICKETS


@pytest.mark.extended
def test_a_silent_source_withholds_its_documents_until_a_later_leader_hears_it(monkeypatch):
    office = Tickets()
    with monkeypatch.context() as patch:
        patch.setattr("cluster.shard.reads.subscribers.Subscribers._serve", lambda *given: None)
        for _ in range(4):  # so that the last leader has probably led before
            assert office.count() == (0, False)
            assert not office.replica.access_checks.freshness.follows((SPACE, office.ticket))
            office.restart()
    assert office.count() == (TICKETS, True)


@pytest.mark.extended
def test_documents_that_wait_too_long_for_their_update_are_withheld(monkeypatch):
    office = Tickets()
    office.count()
    with monkeypatch.context() as patch:
        patch.setattr("cluster.shard.proposals.link_guard.OPENED_AT_ONCE", 0)
        office.employ(AL, DI)
        office.world.run(200)
        assert office.count() == (0, False)
    office.send(office.ticket, "note", text="wakes the shard")
    office.world.run(200)
    assert office.count() == (2 * TICKETS, True)


def test_a_query_leaves_unchanged_documents_in_the_archive(monkeypatch):
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    office = Office(core=CoreConfig(archive=COLD), compaction=SMALL)
    store, cache = Store(office.world), office.world.leader(office.ticket, SPACE).core.replicas[1].cache
    for _ in range(100):
        store.run(100)
    assert cache.is_cold(SPACE, office.ticket)
    number = office.client.submit(Kind.QUERY, "", "Lines", b"", space=SPACE)
    for _ in range(30):
        store.run(10)
        assert cache.is_cold(SPACE, office.ticket)
    assert b'"agents":1' in office.client.reply_to(number).payload


@pytest.mark.extended
@pytest.mark.parametrize("seed", share(range(first_seed(), first_seed() + 2), 1))
def test_no_query_counts_an_agent_long_after_the_dismissal(seed):
    office, draw, asked = Tickets(seed=seed, **APART), random.Random(seed), {}
    world, client = office.world, office.world.client("n3")
    for size in range(8, 0, -1):
        world.reconnect()
        world.run(draw.choice([5, 2_000]))
        for name in ("n1", "n2") if draw.random() < 0.6 else ():  # both shards keep their quorums, through n3
            world.cut_off(name, "n4", "n5")
        client.result(Kind.SEND, office.org, "employ", {"staff": [f"a{each}@acme" for each in range(size)]}, space=SPACE)
        world.run(GRACE_MS + 1_500)
        asked[client.submit(Kind.QUERY, "", "Lines", b"", space=SPACE)] = size
        world.run(100)

    world.reconnect()
    for number, size in asked.items():
        reply = client.reply_to(number)
        assert reply.failure or msgspec.json.decode(reply.payload)["value"]["agents"] <= size * TICKETS
    world.run(3_000)
    assert office.count() == (TICKETS, True)
