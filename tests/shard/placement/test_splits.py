"""Tests for split planning: which shards are split, when, and where the halves are placed."""

from __future__ import annotations

import random
from dataclasses import replace

import msgspec
import pytest

from cluster.ids import ShardId
from cluster.shard.map.map import Shard
from cluster.shard.messages.placement import Weight
from cluster.shard.placement.controller import Controller
from cluster.shard.placement.plan import State
from cluster.shard.placement.view import Liveness
from tests.seeds import share, tiered
from tests.shard.placement.executor import RULES, Executor, made, nodes

END = 1 << 32
HALF = END // 2
FULL = Weight(END, documents=10, bytes=RULES.split_bytes + 1, at=HALF)
HOT = Weight(END, load_permille=600, load_at=HALF, hottest="chat/lobby")


MEASURED_MS = 4_000.0
"""What takes minutes takes seconds where a controller decides by `soon`."""


def soon(cluster: Executor) -> Executor:
    """The cluster with a controller that takes load for measured after a short time."""
    cluster.controller = Controller(replace(RULES, split_load_after_ms=MEASURED_MS))
    return cluster


def three(**weights: Weight) -> Executor:
    """Three shards on three nodes, each with what `s1`, `s2`, `s3` say."""
    cluster = Executor(nodes("abc"), {1: list("abc"), 2: list("bca"), 3: list("cab")})
    for name, weight in weights.items():
        cluster.shards[ShardId(int(name[1:]))].weight = weight
    return cluster


def test_an_oversized_shard_is_split_at_the_point_its_leader_reports() -> None:
    cluster = three(s2=FULL)
    cluster.step()
    (split,) = cluster.splits
    assert (split.shard, split.at, split.child) == (2, HALF, 4)
    assert cluster.why(2) == "dividing: it holds more than 512 MiB"
    cluster.step()
    assert cluster.why(2) == "dividing: shard 4 takes over the hashes from 80000000 onward"
    assert not cluster.plan.settled
    assert cluster.moves["splits"] == 1


def test_document_count_and_load_also_trigger_splits() -> None:
    for weight, why in (
        (Weight(END, documents=RULES.split_documents + 1, at=HALF), "it holds more than 1,000,000 documents"),
        (HOT, "its commands use 60 % of a core"),
    ):
        cluster = soon(three(s1=weight))
        cluster.run(2 if weight is HOT else 1)
        assert cluster.why(1) == f"dividing: {why}"


def test_a_shard_within_the_limits_is_not_split() -> None:
    least = Weight(END, RULES.split_documents, RULES.split_bytes, HALF, round(1000 * RULES.split_load) - 1, HALF)
    cluster = three(s1=least)
    cluster.settle()
    assert cluster.plan.settled
    assert not cluster.moves


def test_one_shard_is_split_at_a_time_the_fullest_first() -> None:
    cluster = three(s1=FULL, s2=FULL, s3=msgspec.structs.replace(FULL, bytes=5 * FULL.bytes))
    cluster.run(3)
    assert [split.shard for split in cluster.splits] == [3]
    assert cluster.why(1) == "waiting: it holds more than 512 MiB; waiting for another split to finish"
    cluster.divide()
    cluster.shards[ShardId(3)].weight = None
    cluster.step()
    assert [split.shard for split in cluster.splits] == [1]


def test_a_split_of_a_leaderless_shard_does_not_block_others() -> None:
    cluster = three(s1=FULL)
    cluster.step()
    cluster.silent = {ShardId(1)}
    cluster.shards[ShardId(2)].weight = FULL
    cluster.step()
    assert [split.shard for split in cluster.splits] == [1, 2]


def test_frozen_held_or_degraded_shards_are_not_split() -> None:
    cluster = three(s1=FULL)
    cluster.settings = msgspec.structs.replace(cluster.settings, frozen_shards=(ShardId(1),))
    cluster.run(3)
    cluster.settings = msgspec.structs.replace(cluster.settings, frozen_shards=(), frozen=True)
    cluster.run(3)
    cluster.settings = msgspec.structs.replace(cluster.settings, frozen=False)
    cluster.shards[ShardId(1)].held = "somebody changes it by hand"
    cluster.run(3)
    cluster.shards[ShardId(1)].held = ""
    cluster.kill("c")
    cluster.run(3)
    assert not cluster.splits
    cluster.change("c", liveness=Liveness.ALIVE)
    cluster.step()
    assert cluster.splits


def test_a_single_hot_document_cannot_be_split_and_is_reported() -> None:
    """It is nothing that the cluster waits for: a load that stays would keep it from ever being settled."""
    cluster = three(s1=msgspec.structs.replace(HOT, load_at=0))
    cluster.settle()
    assert not cluster.splits
    assert cluster.plan.shards[ShardId(1)].state is State.BUSY
    assert "most of them are for chat/lobby, and a single document cannot be split" in cluster.why(1)
    assert cluster.plan.settled


def test_load_triggers_no_split_if_no_node_could_take_half_of_it() -> None:
    cluster = Executor(nodes("a"), {1: ["a"]}, replication_factor=1)
    cluster.shards[ShardId(1)].weight = HOT
    cluster.settle()
    assert not cluster.splits
    assert "no other node" in cluster.why(1)


def test_equally_busy_nodes_keep_one_shard_each_although_one_reports_first() -> None:
    cluster = three(s1=HOT)
    cluster.run(10)
    assert "to be measured" in cluster.why(1)
    cluster.shards[ShardId(2)].weight = cluster.shards[ShardId(3)].weight = HOT
    cluster.settle()
    assert not cluster.moves
    assert "no other node" in cluster.why(1)
    cluster.shards[ShardId(2)].weight = msgspec.structs.replace(HOT, bytes=FULL.bytes, at=HALF)
    cluster.step()
    assert [split.shard for split in cluster.splits] == [2], "size is still a reason"


def test_an_idle_node_that_must_not_lead_is_no_reason_to_split() -> None:
    cluster = soon(three(s1=HOT, s2=HOT))
    cluster.change("c", liveness=Liveness.SUSPECT)
    cluster.run(20)
    assert "no other node" in cluster.why(1)


def test_halves_that_are_not_measured_yet_do_not_count_as_idle() -> None:
    cluster = soon(three(s1=HOT, s2=HOT))
    cluster.settle()
    cluster.divide()
    cluster.shards[ShardId(1)].weight = cluster.shards[ShardId(4)].weight = None
    cluster.run(int(2 * MEASURED_MS / 1000))
    assert cluster.moves["splits"] == 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", tiered(share(range(6), 2)))
def test_a_shard_that_grows_becomes_many_and_they_are_spread(seed: int) -> None:
    """From one shard on three of six nodes, whoever decides meanwhile."""
    source = random.Random(seed)
    cluster = Executor(nodes("abcdef"), {1: list("abc")})
    held = {ShardId(1): source.randrange(8, 24) * RULES.split_bytes}
    total = sum(held.values())
    for _ in range(60):
        for shard, size in held.items():
            cluster.shards[shard].weight = Weight(END, bytes=size, at=HALF)
        for _ in range(source.randrange(1, 6)):
            cluster.step()
        if source.random() < 0.1:
            cluster.elect_controller()
        for split in cluster.splits:
            held[split.child] = int(held[split.shard] * source.uniform(0.45, 0.55))
            held[split.shard] -= held[split.child]
        cluster.divide()
    cluster.settle()
    assert sum(held.values()) == total
    assert max(held.values()) <= RULES.split_bytes
    assert len(held) <= 3 * total / RULES.split_bytes, "nothing is divided without need"
    counts, leads = cluster.counts().values(), cluster.leads().values()
    assert max(counts) - min(counts) <= 1
    assert max(leads) - min(leads) <= 1


def test_a_new_controller_continues_planned_splits() -> None:
    cluster = three(s1=FULL)
    cluster.step()
    cluster.controller = Controller(replace(RULES, warm_up_ms=0.0))
    cluster.run(3)
    assert cluster.moves["splits"] == 1


def test_both_halves_of_a_busy_shard_do_not_stay_with_one_leader() -> None:
    """Three nodes lead one shard each; the halves of the busy one are two, which is even enough where only numbers count."""
    cluster = soon(three(s1=HOT))
    cluster.settle()
    cluster.divide()
    half = Weight(HALF, load_permille=300, hottest="chat/lobby")
    cluster.shards[ShardId(1)].weight = cluster.shards[ShardId(4)].weight = half
    cluster.run(int(3 * MEASURED_MS / 1000))
    assert cluster.shards[ShardId(1)].leader != cluster.shards[ShardId(4)].leader
    moved = cluster.moves["transfers"]
    cluster.run(int(9 * MEASURED_MS / 1000))
    assert cluster.moves["transfers"] == moved, "and there it ends"


def test_a_busy_shard_that_cannot_be_relieved_is_not_moved() -> None:
    cluster = soon(three(s1=msgspec.structs.replace(HOT, load_at=0), s2=msgspec.structs.replace(HOT, load_at=0)))
    cluster.run(int(9 * MEASURED_MS / 1000))
    assert not cluster.moves


@pytest.mark.slow
@pytest.mark.parametrize("seed", tiered(share(range(6), 1)))
def test_load_is_spread_over_leaders_and_converges(seed: int) -> None:
    source = random.Random(seed)
    places = {number: source.sample("abcde", 3) for number in range(1, 13)}
    cluster = soon(Executor(nodes("abcde"), places))
    for shard in cluster.shards.values():
        shard.weight = Weight(END, load_permille=source.choice((0, 0, 70, 150, 240)))

    def busiest() -> int:
        loads = dict.fromkeys(cluster.nodes, 0)
        for shard in cluster.shards.values():
            assert shard.leader is not None
            assert shard.weight is not None
            loads[shard.leader] += shard.weight.load_permille
        return max(loads.values())

    cluster.run(60)
    before = busiest()
    cluster.run(int(100 * MEASURED_MS / 1000))
    assert busiest() <= before
    transfers = cluster.moves["transfers"]
    cluster.run(int(20 * MEASURED_MS / 1000))
    assert cluster.moves["transfers"] == transfers
    leads = cluster.leads().values()
    assert max(leads) - min(leads) <= 1


def test_a_deferred_load_transfer_happens_without_further_reports() -> None:
    """Reports trigger plans, but a steady load is reported only once."""
    half = Weight(HALF, load_permille=200)
    cluster = soon(Executor(nodes("abc"), {1: list("abc"), 2: list("bca"), 3: list("cab"), 4: list("abc")}))
    cluster.shards[ShardId(1)].weight = cluster.shards[ShardId(4)].weight = half
    cluster.settle()
    assert cluster.shards[ShardId(1)].leader != cluster.shards[ShardId(4)].leader


@pytest.mark.parametrize(
    ("names", "enabled", "held", "expected"),
    [("abcd", True, "", [(3, 3 * END // 4)]), ("abc", True, "", []), ("abcd", False, "", []), ("abcd", True, "moving", [])],
)
def test_the_widest_shard_is_halved_while_nodes_outnumber_shards(
    names: str, enabled: bool, held: str, expected: list[tuple[int, int]]
) -> None:
    cluster = Executor(nodes(names), {1: list("abc"), 2: list("bca"), 3: list("cab")})
    cluster.shards[ShardId(3)].held = held
    edges = (0, HALF // 2, HALF, END)
    view = replace(
        cluster.view(), ranges=tuple(Shard(shard, edges[shard - 1], edges[shard], 1, ()) for shard in cluster.shards)
    )
    controller = Controller(replace(RULES, shard_per_node=enabled))
    assert not made(controller.plan(view, 0)).splits, "a split cannot be undone, so the nodes must be stable first"
    assert [(each.shard, each.at) for each in made(controller.plan(view, RULES.balance_after_ms)).splits] == expected
