"""Tests that a restore neither loses nor duplicates messages between documents, and reports what it omits or cannot verify."""

from __future__ import annotations

import math
import random

import msgspec
import pytest
from msgspec.structs import astuple

from cluster.documents.deploy.bundle import from_source
from cluster.documents.runtime import Settings
from cluster.foundation.session.operations import Kind
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.node.restore.catalog.forks import CLOCK_SKEW_MS
from cluster.shard.model.causes import causes_in
from cluster.shard.model.entries import SPLIT_MARK, CommandKind, decode_entry
from tests.node.core.archiving.store import SMALL, Store
from tests.node.core.clients.purses import BELL, DIARY, FULL, SPACE, Purses
from tests.node.restore.archives import forget_bases
from tests.node.restore.planning.bank import Bank
from tests.seeds import share, tiered


def naive_ends(bank, plan, at_ms):
    """The ends of the plan's shards, found by removing one entry at a time from the archived logs."""
    logs = {shard: bank.store.entries(shard) for shard, _ in plan.catalog.timelines}
    for child, (division,) in plan.catalog.divisions.items():
        logs[child] = {n: entry for n, entry in logs[division.shard].items() if n <= division.at} | logs.get(child, {})
    kept = {each.shard: [payload for _, (_, payload) in sorted(logs[each.shard].items())] for each in plan.others}

    def is_wrong(payload):
        if payload and payload[0] != SPLIT_MARK and decode_entry(payload).now_ms > at_ms:
            return True
        owners = [(cause, each) for cause in causes_in(payload) for each in plan.others if each.start <= cause.start < each.end]
        return any(cause.index > len(kept[each.shard]) for cause, each in owners)

    while wrong := next((log for log in kept.values() if any(map(is_wrong, log))), None):
        wrong.pop()
    return {shard: len(log) for shard, log in kept.items()}


@pytest.mark.extended
@pytest.mark.parametrize("seed", tiered(share((1, 2), 1)))
def test_the_sum_of_all_coins_is_constant_at_every_moment(seed: int) -> None:
    chance, keys = random.Random(seed), list("abcdefgh")
    bank = Bank(every_ms=700, base_commands=25, shards=3, seed=seed).open(*keys)
    world, began_ms = bank.world, bank.world.wall_ms
    for node in world.nodes.values():
        node.clock_ahead_ms = chance.randint(-200, 200)
    shortened = 0
    for step in range(36):
        bank.pay(chance.choice(keys), *chance.sample(keys, 2), coins=chance.choice([10, 10, 7]))
        if step % 7 == 3:
            key = chance.choice(keys)
            leader = bank.leader(key)
            leader.core.replica_set.changes.transfer(bank.shard_of(key), chance.choice(world.others(leader)).name, world.now_ms)
        if step == 15:
            bank.split(chance.choice(keys))
        bank.store.run(chance.randint(10, 200))
        for at_ms in (math.inf, chance.uniform(began_ms + 200, world.wall_ms)):
            plan = bank.plan(at_ms)
            assert plan.unverified == []
            assert {each.shard: plan.sources[each.shard].last for each in plan.others} == naive_ends(bank, plan, at_ms)
            shortened += bool(plan.left_out)
            if plan.left_out and shortened % 3 == 0:
                assert sum(bank.restored(at_ms).coins(*keys)) == len(keys) * FULL
    assert shortened >= 12
    coins = bank.coins(*keys)
    bank.store.run(2_000)
    assert (bank.plan().left_out, bank.restored().coins(*keys)) == ([], coins)


@pytest.mark.slow
@pytest.mark.parametrize(("lagging", "latest"), [("a", 10), ("b", -10)])
def test_a_payment_is_restored_in_both_shards_or_in_neither(lagging: str, latest: int) -> None:
    bank = Bank()
    a, b = bank.a, bank.b
    behind, ahead = (a, b) if lagging == "a" else (b, a)
    last, began_ms = bank.open(a, b).archived(behind), bank.world.wall_ms
    bank.pay(a, b)
    bank.archived(a)
    bank.lose_after(bank.shard_of(behind), last)
    plan = bank.plan()
    assert [row[:3] for row in plan.left_out] == [(bank.shard_of(ahead), 1, 1)]
    assert began_ms <= plan.left_out[0].since_ms >= plan.newest_ms
    assert (bank.restored().coins(a, b), plan.unverified) == ([FULL, FULL], [])
    assert sum(bank.restored(latest=True).coins(a, b)) == 2 * FULL + latest
    assert bank.plan(latest=True).unverified


@pytest.mark.slow
def test_a_lagging_shard_costs_unrelated_shards_nothing() -> None:
    bank = Bank()
    last = bank.open(bank.a, bank.b).archived(bank.a)
    for key in (bank.a, bank.b):
        bank.pay(key, key)
    bank.archived(bank.a)
    bank.lose_after(bank.shard_of(bank.a), last)
    assert (bank.plan().left_out, bank.plan().unverified) == ([], [])


def first_left_out(bank, key, last):
    """The kinds of the commands with which the cut begins in the other shard, if the shard of `key` ends with `last`."""
    bank.store.run(500)
    bank.lose_after(bank.shard_of(key), last)
    plan = bank.plan()
    (row,) = plan.left_out
    _, payload = bank.store.entries(row.shard)[plan.sources[row.shard].last + 1]
    return {command.kind for command in decode_entry(payload).commands}


@pytest.mark.slow
def test_a_creation_by_a_message_follows_the_send() -> None:
    bank = Bank()
    last = bank.open(bank.a).archived(bank.a)
    bank.pay(bank.a, bank.b, creates=True)
    assert first_left_out(bank, bank.a, last) == {CommandKind.CREATE}


def test_a_creation_on_first_use_follows_the_send() -> None:
    bank = Bank(bundle=from_source(DIARY.replace('who.authority != "moot"', "True")).encode())
    last = bank.open(bank.a).archived(bank.a)
    bank.ask(Kind.SEND, bank.a, "tell", other=bank.b)
    assert first_left_out(bank, bank.a, last) == {CommandKind.CREATE}


@pytest.mark.slow
def test_a_link_update_follows_the_change_of_its_source() -> None:
    bank = Bank(bundle=from_source(BELL.replace("ctx.send(Bell.ring, self.near)", "None")).encode())
    bank.open(bank.a, bank.b).ask(Kind.SEND, bank.a, "hang", near=bank.b, asks=False)
    last = bank.archived(bank.b)
    bank.ask(Kind.SEND, bank.b, "ring")
    assert first_left_out(bank, bank.b, last) == {CommandKind.LINK}


@pytest.mark.slow
def test_forgetting_a_sender_follows_its_conclusion() -> None:
    """Otherwise the restored sender would be refunded for an item that its target ran and no longer remembers."""
    bank = Bank(settings=Settings(senders_max=1))
    last = bank.open(bank.a, bank.b).archived(bank.a)
    bank.pay(bank.a, bank.b)
    bank.store.run(2_000)
    assert first_left_out(bank, bank.a, last + 1) == {CommandKind.FORGET}


@pytest.mark.slow
@pytest.mark.parametrize("logged", [True, False])
def test_a_base_with_entries_beyond_the_cut_or_the_log_is_not_used(*, logged: bool) -> None:
    bank = Bank(base_commands=2)
    a, b = bank.a, bank.b
    ends = [bank.open(a, b).archived(a), bank.archived(b)]
    for _ in range(4):
        bank.pay(a, b)
        bank.store.run(300)
    assert bank.store.bases(bank.shard_of(b))[-1][0].point > ends[1]
    bank.lose_after(bank.shard_of(a), ends[0])
    if not logged:
        bank.keep_entries(bank.shard_of(b), 1, ends[1])
    plan = bank.plan()
    assert ([(row.shard, row.commands) for row in plan.left_out], plan.unverified) == ([(bank.shard_of(b), 4 * logged)], [])
    assert bank.restored().coins(a, b) == [FULL, FULL]


@pytest.mark.slow
def test_a_base_that_was_read_while_commands_ran_needs_their_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.node.core.archiving.bases.READ_BYTES", 1)
    slow = CoreConfig(archive=ArchiveConfig(every_ms=3_600_000, base_bytes_per_second=400))
    bank, keys = Bank.__new__(Bank), list("abcdefgh")
    Purses.__init__(bank, core=slow, shards=1, compaction=SMALL)
    for key in keys:
        bank.ask(Kind.CREATE, key)
    store = bank.store = Store(bank.world)
    while not (store.bases(1) and store.bases(0)):
        bank.pay("a", "h", coins=1)
        store.run(100)
    base, end, _ = store.bases(1)[0]
    assert base.point < end.through <= max(store.entries(1))
    assert bank.plan().unverified == []
    bank.keep_entries(1, base.point + 1, end.through - 1)
    for latest in (False, True):
        assert "was taken while commands ran" in bank.plan(latest=latest).unverified[0]


@pytest.mark.extended
@pytest.mark.parametrize("missing", ["a cause of the parent", "the split"])
def test_a_split_after_the_cut_is_undone(missing: str) -> None:
    bank = Bank()
    a, b = bank.a, bank.b
    ends = [bank.open(a, b).archived(a), bank.archived(b)]
    bank.pay(a, b)
    bank.archived(a)
    parent, child = bank.split(b)
    bank.pay(b, b)
    bank.store.run(1_000)
    assert bank.store.bases(child)
    bank.lose_after(*((parent, ends[1]) if missing == "the split" else (bank.shard_of(a), ends[0])))
    plan = bank.plan()
    assert (len(plan.others), plan.unverified) == (2, [])
    assert child in [row.shard for row in plan.left_out]
    assert bank.restored().coins(a, b) == [FULL, FULL]


@pytest.mark.slow
def test_an_unannounced_shard_of_which_only_a_base_arrived_is_reported() -> None:
    bank = Bank()
    last = bank.open(bank.a, bank.b).archived(bank.b)
    decided = max(bank.store.entries(0))
    parent, child = bank.split(bank.b)
    bank.pay(bank.b, bank.b)
    bank.store.run(1_000)
    bank.lose_after(parent, last)
    bank.lose_after(0, decided)
    bank.keep_entries(child, 1, 0)
    assert [(row.shard, row.in_latest, row.more_in_base) for row in bank.plan().left_out] == [(child, True, True)]


@pytest.mark.slow
@pytest.mark.parametrize("erased", ["target", "sender"])
def test_messages_conclude_when_a_document_is_left_out_as_erased(erased: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    bank = Bank()
    a, b = bank.a, bank.b
    last = bank.open(a, b).archived(a)
    bank.pay(a, b, b, creates=True)
    bank.archived(a)
    gone, stays = (b, a) if erased == "target" else (a, b)
    bank.ask(Kind.ERASE, gone, reason="asked for")
    bank.archived(a)
    bank.lose_after(bank.shard_of(a), last + 1)  # the first item has run, and neither is concluded
    after = bank.restored()
    assert (len(bank.plan().erased), after.coins(stays)) == (1, [FULL if erased == "target" else FULL + 10])
    assert after.client.insist(Kind.READ, gone, space=SPACE).failure.reason == "UNKNOWN_DOCUMENT"
    reported = [each for each in after.world.nodes["n1"].failures if "NotDelivered" in each.traceback]
    assert len(reported) == (2 if erased == "target" else 0)


@pytest.mark.slow
@pytest.mark.parametrize("split", [False, True])
def test_the_cut_does_not_cost_a_document_whose_history_was_erased(monkeypatch: pytest.MonkeyPatch, *, split: bool) -> None:
    monkeypatch.setattr("cluster.shard.model.cluster_metadata.ClusterMetadata.upgraded", True)
    bank = Bank()
    a, b = bank.a, bank.b
    last = bank.open(a, b).archived(a)
    bank.pay(a, b)
    bank.archived(a)
    if split:
        bank.split(b)
    bank.ask(Kind.ERASE, b, reason="asked for", history=True)
    bank.archived(a)
    bank.lose_after(bank.shard_of(a), last)
    assert bank.restored().coins(b) == [FULL + 10]
    assert "erasure requires it" in bank.plan().unverified[0]


@pytest.mark.slow
def test_a_base_right_after_a_gap_is_restored_with_a_warning() -> None:
    bank = Bank(base_commands=2)
    a, b, store = bank.a, bank.b, bank.store
    shard = bank.open(a, b).shard_of(b)
    for _ in range(4):
        bank.pay(a, b)
        store.run(300)
    bank.keep_entries(shard, store.bases(shard)[-1][0].point + 1)
    forget_bases(store, bank.shard_of(a), store.bases(bank.shard_of(a))[0][1].through)  # a later one would vouch for the cut
    assert bank.plan().unverified == [
        f"the base of shard {shard} contains recent entries that are missing from the archived log"
    ]
    assert bank.restored().coins(a, b) == [FULL - 40, FULL + 40]
    bank.world.set_clocks(2 * CLOCK_SKEW_MS)
    bank.pay(a, a)
    store.run(500)
    assert bank.plan().unverified == []


@pytest.mark.slow
@pytest.mark.parametrize("old", ["leaders", "peers"])
def test_messages_that_an_older_release_handled_are_restored_with_a_warning(old: str, monkeypatch: pytest.MonkeyPatch) -> None:
    bank = Bank()
    bank.open(bank.a, bank.b)
    if old == "leaders":
        encode = msgspec.msgpack.encode
        monkeypatch.setattr("cluster.shard.proposals.batcher.encode_entry", lambda e: encode(astuple(e)[:6]))
    else:
        monkeypatch.setattr("cluster.shard.proposals.outbox_relay.cause_of", lambda cache, live: None)
    bank.ask(Kind.SEND, bank.a, "change_mind")
    bank.archived(bank.a)
    assert bank.plan().unverified == []
    bank.pay(bank.a, bank.b)
    bank.archived(bank.a)
    assert f"shard {bank.shard_of(bank.b)} has recent messages" in " ".join(bank.plan().unverified)
    assert bank.restored().coins(bank.a, bank.b) == [FULL - 10, FULL + 10]
