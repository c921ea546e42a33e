"""Tests that a restored cluster admits users only once its overdue alarms have run."""

import random

import pytest

from cluster.cli.selection import selecting, with_selection
from cluster.cli.target_options import Target
from cluster.documents.deploy import bundle
from cluster.foundation.access import Access, Grant, NodeAccess, Role
from cluster.foundation.session.operations import Kind, Operation
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.core.reopening import admits, closed_error
from cluster.shard.map.hashing import EVERYTHING, key_hash
from cluster.shard.model.cluster_metadata import EVERYTHING_HELD, ClusterMetadata, HeldAlarms
from cluster.shard.system.held_alarms import Reopen, reopen
from tests.node.core.alarm_cluster import SOURCE, AnyLoader, Worker, answer, clocks, make, send, view
from tests.node.core.archiving.store import Store
from tests.node.restore.restored import NODE, restored
from tests.seeds import seeds

GRANTS = [("olga@staff", Role.OPERATOR), ("owen@staff", Role.OWNER, "club"), ("otto@staff", Role.OWNER, "shop")]
GRANTS += [("obi@staff", Role.OBSERVER), ("shop@acme", Role.DELEGATE, "acme")]
SECURE = Access((NodeAccess("n1", b"key"),), grants=tuple(Grant(*each) for each in GRANTS))
EVERYONE = {"n1@node", "eve@acme", "nobody@moot", *(each[0] for each in GRANTS)}
STAFF = {"n1@node", "olga@staff", "owen@staff"}
RELEASED = HeldAlarms(5, 100)


@pytest.mark.parametrize(
    ("access", "held", "kinds", "admitted"),
    [
        (SECURE, EVERYTHING_HELD, set(Kind) - {Kind.UNWATCH, Kind.ARGUMENTS, Kind.PRESENT}, STAFF),
        (SECURE, RELEASED, {Kind.READ, Kind.SEND, Kind.WATCH, Kind.QUERY, Kind.LIST}, STAFF),
        (SECURE, RELEASED, {Kind.WORK, Kind.ANSWER}, EVERYONE),
        (Access(), EVERYTHING_HELD, {Kind.READ, Kind.SEND, Kind.WATCH, Kind.LIST, Kind.ANSWER}, {"n1@node"}),
    ],
)
def test_a_closed_cluster_serves_only_operators_and_owners(access, held, kinds, admitted):
    for closed, expected in [((EVERYTHING,), admitted), (((7, 8),), admitted), ((), EVERYONE)]:
        metadata = ClusterMetadata(access=access, held_alarms=held, closed=closed)
        for kind in kinds:
            assert {who for who in EVERYONE if admits(metadata, Operation(1, kind, "club", "a", who))} == expected


@pytest.mark.parametrize("seed", seeds(range(1)))
def test_a_hash_is_closed_until_a_report_covers_it(seed):
    source = random.Random(seed)
    for _ in range(50):
        closed, expected = ((0, 20),), set(range(20))
        for _ in range(4):
            ranges = [tuple(sorted(source.sample(range(21), 2))) for _ in range(source.randint(1, 2))]
            closed = reopen(Reopen(tuple(ranges)), closed)
            expected -= {at for each in ranges for at in range(*each)}
            assert {at for at in range(20) if ClusterMetadata(closed=closed).is_closed((at, at + 1))} == expected
            assert bool(closed) == bool(expected)


def is_open(world):
    return not world.nodes[NODE].core.metadata.current.closed


def archived(source=SOURCE):
    world, client = clocks(source, core=CoreConfig(archive=ArchiveConfig(every_ms=100)), nodes=1, shards=2)
    return Store(world), client


@pytest.mark.slow
@pytest.mark.parametrize("fault", [None, "restart", "split", "deployment"])
def test_users_return_only_after_every_overdue_alarm(fault):
    store, client = archived()
    keys = "abcdefgh"
    for key in keys:
        make(client, key)
        send(client, key, "arm", name="missed", after_ms=2_000)
        send(client, key, "arm", name="queued", after_ms=5_000)
    store.run(500)
    after = restored(store, loader=lambda node: AnyLoader())
    after.run(3_000)
    assert not is_open(after)

    if fault == "deployment":
        after.client().deploy("clock", bundle.from_source(SOURCE + "\n# again\n").encode())
    after.tell_system("release", {"per_second": 2})
    after.run(1_200)
    if fault == "restart":
        after.restart_all()
    elif fault == "split":
        after.tell_system("split", {"shard": after.shard_of("a", "clock"), "at": key_hash("clock", "a")})
    after.run_until(lambda: is_open(after))
    client = after.client()
    assert [view(client, key)["rung"] for key in keys] == [["missed", "queued"]] * len(keys)


@pytest.mark.slow
def test_an_ask_that_depends_on_a_gate_waits_for_the_overdue_alarms():
    gate = 'def enter(self, who: Principal) -> bool:\n        return who.agent != "carl" and len(self.rung) < 99'
    source = SOURCE.replace("gate = anyone", f"@read.gate\n    {gate}").replace("field, on", "field, on, read")
    store, client = archived(source)
    make(client, "a")
    asks = {who: send(client, "a", "ask", who=who, question="?", within_ms=100_000) for who in ("bob", "carl")}
    for name in "xyz":
        send(client, "a", "arm", name=name, after_ms=1_000)
    store.run(500)
    after = restored(store, loader=lambda node: AnyLoader())
    client = after.client()
    after.run(1_000)

    after.tell_system("release", {"per_second": 1})
    assert Worker(after, client, "bob").take(1) == []
    assert Worker(after, client, "carl").take(1) == [("a", "?", 1)], "the gate never admitted this worker"
    early = client.call(Kind.ANSWER, "a", "", {"ask": asks["bob"], "value": "7"}, space="clock", principal="bob@acme")
    assert (early.failure.reason, is_open(after)) == ("UNAVAILABLE", False)
    assert answer(client, "a", asks["carl"], "8", "carl").failure is None

    after.run_until(lambda: is_open(after))
    assert Worker(after, client, "bob").take(1) == [("a", "?", 1)]
    assert answer(client, "a", asks["bob"], "7", "bob").failure is None


def test_a_rejected_user_is_not_told_to_release_the_cluster_with_their_own_context():
    message = closed_error(ClusterMetadata(held_alarms=EVERYTHING_HELD)).message
    with selecting(Target(context="device.toml")):
        assert with_selection(message).endswith("an operator has run `backup release`")
