"""Tests that the leader logs no command that a stub would reject, because a restored cluster would run it."""

from __future__ import annotations

import base64
import textwrap
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from cluster.cli.backup.plan import cut_fields
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_KEY, SYSTEM_SPACE
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.restore.catalog.catalog import Archive
from cluster.node.restore.restore import plan_restore
from cluster.shard import apply_loop
from cluster.shard.archive.names import PACKS
from cluster.shard.archive.objects import Download
from cluster.shard.proposals.links import Links
from cluster.shard.replica import ShardReplica
from tests.node.core.alarm_cluster import AnyLoader, authored
from tests.node.core.archiving.archived_cluster import is_cold
from tests.node.core.archiving.store import Store, ask, started
from tests.node.core.world import OPERATOR, SimulatedNode
from tests.node.restore.restored import record, restored

pytestmark = pytest.mark.slow

SPACE = "shop"
COLD = ArchiveConfig(every_ms=100, base_every_ms=4_000, cold_after_ms=1_000, cold_bytes_min=0)
SOURCE = textwrap.dedent(
    '''
    from cluster import Command, Document, Refused, anyone, field, link, on, read

    class Closed(Refused):
        """The shop is closed."""

    class Shop(Document):
        gate = anyone
        open: bool = field.public(True)
        shop: str = field.public("")
        orders: list[str] = field.public()

        @read.export
        def is_open(self) -> bool:
            return self.open

        state = link(is_open, key=lambda self: self.shop or None)

        @on.message
        def enter(self, ctx: Command, shop: str) -> None:
            self.shop = shop

        @on.message
        def close(self, ctx: Command) -> None:
            self.open = False

        @on.message
        def order(self, ctx: Command, item: str) -> None:
            if self.state.value is False:
                raise Closed()
            self.orders.append(item)
    '''
)


class SlowPacks(Store):
    """A store that answers reads of packs only after `release`, while `held` is a list."""

    held: list[tuple[SimulatedNode, Download]] | None = None

    def answer(self, node: SimulatedNode, *downloads: Download) -> None:
        for each in downloads:
            if self.held is not None and each.name.startswith(PACKS):
                self.held.append((node, each))
            else:
                super().answer(node, each)

    def release(self, to: SimulatedNode) -> None:
        held, self.held = self.held or [], None
        self.answer(to, *[each for node, each in held if node is to])

    def run_until(self, holds: Callable[[], object], step_ms: float) -> None:
        for _ in range(2_000):
            if holds():
                return
            self.run(step_ms)
        raise AssertionError("it never happened")


@pytest.mark.parametrize("apply_lags", [False, True])
def test_a_link_update_during_an_offload_survives_a_restore(apply_lags: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """The update is ready in the same batch as the offload, or while the offload is committed but not applied."""
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    world, client = authored(SPACE, SOURCE, core=CoreConfig(archive=COLD), cluster_id=b"lost")
    store = SlowPacks(world)
    cart, shop, busy = [key for key in "abcdefghijkl" if world.shard_of(key, SPACE) == world.shard_of("a", SPACE)][:3]

    def call(kind: Kind, key: str, channel: str = "", **parameters: object) -> Any:
        reply = ask(store, client, kind, key, channel, parameters, space=SPACE)
        assert reply.failure is None, reply.failure
        return msgspec.json.decode(reply.payload or b"null")

    for key in (cart, shop, busy):
        call(Kind.CREATE, key)
    call(Kind.SEND, cart, "enter", shop=shop)
    leader = world.leader(cart, SPACE)
    replica = leader.core.replicas[world.shard_of(cart, SPACE)]
    store.held = []
    store.run_until(lambda: store.held, 10)

    links = replica.leader_tasks.find(Links)
    assert links is not None

    with monkeypatch.context() as patch:
        # Keep the update queued until the offload has reached the intended stage.
        take, waits = Links.take, vars(ShardReplica)["apply_waits"].fget
        patch.setattr(Links, "take", lambda *_: [])
        patch.setattr(Links, "urgent", False)
        call(Kind.SEND, shop, "close")
        store.run_until(lambda: links._ready, 1)
        if apply_lags:
            patch.setattr(ShardReplica, "apply_waits", property(lambda each: each is not replica and waits(each)))
            store.release(leader)
            store.run_until(lambda: replica.raft.commit_index > replica.applied, 1)
            patch.setattr(Links, "take", take)
            client.submit(Kind.SEND, busy, "order", {"item": "x"}, space=SPACE)
        else:
            patch.setattr(Links, "take", take)
            store.release(leader)
        store.run(20)
    store.run(100)

    ask(store, client, Kind.SEND, cart, "order", {"item": "piano"}, space=SPACE)
    store.run(500)
    before = call(Kind.READ, cart)["orders"]
    store.run(300)

    assert not any(cut_fields(plan_restore(Archive(store, world.cluster_id.hex()))).values()), "the plan reports no loss"
    after = restored(store, cluster_id=b"another", loader=lambda node: AnyLoader())
    assert after.client().result(Kind.READ, cart, space=SPACE)["orders"] == before


def test_a_leader_that_has_replayed_its_log_still_waits_for_an_unapplied_offload(monkeypatch: pytest.MonkeyPatch) -> None:
    """The replay ends just before the offload, and the replica leads again in the same term."""
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    world, client = authored(SPACE, SOURCE, core=CoreConfig(archive=COLD))
    store = SlowPacks(world)
    cold, other = [key for key in "abcdefghijkl" if world.shard_of(key, SPACE) == world.shard_of("a", SPACE)][:2]
    assert ask(store, client, Kind.CREATE, cold, space=SPACE).failure is None
    leader = world.leader(cold, SPACE)
    replica = leader.core.replicas[world.shard_of(cold, SPACE)]
    store.held = []
    store.run_until(lambda: store.held, 10)
    term, offload, alarms = replica.raft.term, replica.raft.last_index + 1, replica.leader_tasks.alarms
    apply_entry, waits = apply_loop._apply_entry, vars(ShardReplica)["apply_waits"].fget
    rewound = False

    def apply_until_offload(each: ShardReplica, index: Any, entry_term: Any, payload: bytes, now_ms: float, turn: Any) -> bool:
        nonlocal rewound
        if each is not replica or index < offload:
            return apply_entry(each, index, entry_term, payload, now_ms, turn)
        if not rewound:
            rewound = True
            replica.cache.discard()
            replica.rewind(now_ms, turn)
        return False

    def apply_waits(each: ShardReplica) -> bool:
        return waits(each) and not (each is replica and rewound and replica.applied == offload - 1)

    with monkeypatch.context() as patch:
        patch.setattr(apply_loop, "_apply_entry", apply_until_offload)
        patch.setattr(ShardReplica, "apply_waits", property(apply_waits))
        store.release(leader)
        store.run_until(lambda: replica.leader_tasks.alarms not in (None, alarms), 1)
        assert (replica.request_tracker.led_term, replica.applied, replica.raft.commit_index) == (term, offload - 1, offload)
        sender = world.client(leader.name)
        number = sender.submit(Kind.CREATE, other, space=SPACE)
        store.run(20)
        assert replica.raft.last_index == offload, "nothing is logged behind the offload"
    store.run_until(lambda: sender.replies.get(number), 10)
    assert sender.replies[number][0].failure is None


def test_an_upgrade_that_a_rejected_message_queued_does_not_run_only_in_a_restore(monkeypatch: pytest.MonkeyPatch) -> None:
    """A deployment arrives while a rejection is confirmed. The upgrade stays queued until the next SHELVE is proposed."""
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    world, store, client = started(COLD)
    assert ask(store, client, Kind.SEND, "a", "add", {"amount": 1}).failure is None
    store.run(3_000)
    assert is_cold(world, "a")
    world.delay_ms = lambda *_: 5.0
    deployment = {"space": "tally", "bundle": base64.b64encode(b"tally 2").decode()}
    client.submit(Kind.SEND, SYSTEM_KEY, "deploy", deployment, space=SYSTEM_SPACE, principal=str(OPERATOR))
    world.client(world.leader("a").name).submit(Kind.SEND, "a", "unknown")
    store.run(3_300)
    after, before = record(restored(store, cluster_id=b"another"), "a"), record(world, "a")
    assert (after.index, after.code_hash) == (before.index, before.code_hash)
