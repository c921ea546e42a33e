"""Tests for replica moves and leadership transfers while clients write and leaders are killed.

The tests share one cluster of five nodes with three replicas of each shard. They run in order: each continues with the cluster
as the one before left it. At the end of a test all acknowledged writes are checked.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest

from chaos.live.load import LEDGER, Load
from chaos.live.processes import LiveCluster, NotReached, until
from cluster.errors import ClusterError, NoReplica, RejectedError, RetryableError
from cluster.foundation.command_errors import Exit
from cluster.ids import ShardId
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Family
from cluster.shard.storage.rocks import RocksEngine, RocksSettings
from cluster.tools.local.local_cluster import LocalNode
from cluster.v1 import admin_pb2
from tests.cli.terminal import Finished, called
from tests.end_to_end.clusters import kept_running, run_moot, soon

SHARD = 1


@pytest.fixture(scope="module", name="live")
def five_nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    """Five healthy nodes, two shards, three replicas of each."""
    live = LiveCluster(tmp_path_factory.mktemp("moves") / "cluster", 5, shards=2, settings={"placement": "off"})
    yield from kept_running(live, {"ledger": LEDGER})


class Shard:
    """The members of a shard, as its leader knows them."""

    def __init__(self, live: LiveCluster, configuration: Any) -> None:
        self.configuration = configuration
        members = {member.node_id: member for member in configuration.members}
        self.leader = live.local.find(configuration.leader)
        self.voters = [live.local.find(name) for name, each in members.items() if each.role != admin_pb2.REPLICA_ROLE_LEARNER]
        self.learners = [live.local.find(name) for name, each in members.items() if each.role == admin_pb2.REPLICA_ROLE_LEARNER]
        self.followers = [node for node in self.voters if node is not self.leader]
        self.others = [node for node in live.nodes if node.node_id not in members]


async def shard_of(live: LiveCluster) -> Shard:
    """Wait for a leader of the shard, and return its members."""

    async def probe() -> Shard | None:
        for node in live.running():
            try:
                answer = await live.ask(node, "GetShardConfiguration", shard_id=SHARD)
            except ClusterError:
                continue
            if answer.leader == node.node_id:
                return Shard(live, answer)
        return None

    found = await until(probe, f"a leader of shard {SHARD}")
    assert found is not None
    return found


async def documents(live: LiveCluster, test: str) -> list[str]:
    """Keys of two ledgers in the shard whose replicas move, and of one in another shard."""
    inside: list[str] = []
    outside: list[str] = []
    for number in range(40):
        key = f"{test}-{number}"
        answer = await live.ask(live.running()[0], "Where", document={"space": "ledger", "key": key})
        (inside if answer.shard.shard_id == SHARD else outside).append(key)
    return [*inside[:2], outside[0]]


async def move(live: LiveCluster, leaving: LocalNode, joining: LocalNode, *more: str) -> Finished:
    return await run_moot(live, "shards", "move", str(SHARD), "--from", leaving.node_id, "--to", joining.node_id, *more)


async def move_half_way(live: LiveCluster, leaving: LocalNode, joining: LocalNode) -> Finished:
    """Force a move to a node that does not answer, until the command gives up with that node as a learner."""

    async def check() -> Finished:
        late = await move(live, leaving, joining, "--force", "--timeout", "1")
        assert (late.code, late.json["error"]["reason"]) == (Exit.NO, "NOT_DONE"), late.out
        assert (await shard_of(live)).learners == [joining]
        return late

    return await soon(check)


async def step(live: LiveCluster, leader: LocalNode, leaving: LocalNode, joining: LocalNode) -> Any:
    """Ask the leader for one step of a move. Returns None if it says to try again."""
    names = {"from_node": leaving.node_id, "to_node": joining.node_id}
    try:
        return await live.ask(leader, "MoveReplica", shard_id=SHARD, **names)  # type: ignore[arg-type]
    except RetryableError:
        return None


async def check_moved(live: LiveCluster, load: Load, keys_written: list[str], leaving: LocalNode, joining: LocalNode) -> None:
    """Check the writes, that the members have equal records, that the old node has erased its replica, and the shard map."""
    await load.settle()
    assert await load.verify() > 0
    shard = await shard_of(live)
    assert joining in shard.voters
    assert leaving not in shard.voters
    assert (len(shard.voters), shard.learners) == (3, [])

    async def all_maps_have_it() -> None:
        for node in live.running():
            where = await live.ask(node, "Where", document={"space": "ledger", "key": keys_written[0]})
            assert {replica.node_id for replica in where.shard.replicas} == {voter.node_id for voter in shard.voters}

    await soon(all_maps_have_it)
    for key in keys_written[:2]:
        inspected = await live.converged("ledger", key, 1)
        assert set(inspected) == {voter.node_id for voter in shard.voters}
        assert len({each.record_hash for each in inspected.values()}) == 1
    if leaving in live.running():
        await until(lambda: holds_nothing(live, leaving, keys_written[0]), f"{leaving.node_id} has erased its replica")
    print(f"\n  longest pause of one document's writers: {load.longest_pause_ms:.0f} ms")


async def holds_nothing(live: LiveCluster, node: LocalNode, key: str) -> bool:
    for method, fields in (
        ("GetShardConfiguration", {"shard_id": SHARD}),
        ("InspectDocument", {"document": {"space": "ledger", "key": key}}),
    ):
        try:
            await live.ask(node, method, **fields)
        except NoReplica:
            continue
        return False
    return not (await live.ask(node, "GetStatus")).retired_copies


def stored_of_shard(live: LiveCluster, node: LocalNode) -> list[tuple[Family, bytes]]:
    """The keys of the shard that are still on the disk of a stopped node."""
    shard = keys.history_shard(ShardId(SHARD))
    prefixes = [(Family.LOG, shard), (Family.RECORDS, shard), (Family.HISTORY, shard)]
    prefixes += [(Family.META, tag + shard) for tag in (b"\x01", b"\x02")]
    engine = RocksEngine.open(live.local.data_path(node) / "store", RocksSettings())
    try:
        return [
            (family, key) for family, prefix in prefixes for key, _ in engine.scan(family, prefix, keys.after_prefix(prefix))
        ]
    finally:
        engine.close()


@pytest.mark.extended
async def test_a_voter_is_replaced_under_load_and_its_data_is_erased(live: LiveCluster) -> None:
    written = await documents(live, "replace")
    async with Load(live, written, clients=2) as load:
        shard = await shard_of(live)
        leaving, joining = shard.followers[0], shard.others[0]
        done = await move(live, leaving, joining)
        assert done.code == Exit.DONE, done.out
        assert {"adding", "exchanging", "removing"} <= set(done.json["stages_ms"])
        again = await move(live, leaving, joining)
        assert (again.code, again.json["changed"]) == (Exit.DONE, False)
        await load.flows()
        await check_moved(live, load, written, leaving, joining)
    await live.ask(leaving, "Checkpoint")  # makes the deletion durable
    await live.kill(leaving)
    assert stored_of_shard(live, leaving) == []
    live.local.start(leaving)
    await live.healthy()
    assert await holds_nothing(live, leaving, written[0])
    async with live.client(leaving) as client:
        entries = (await client.read("ledger", written[0])).value["entries"]
    assert len(entries) > 1, "a node without a replica forwards reads"
    log = ("doc", "log", f"ledger/{written[0]}", "--limit", "2", "--json", "--address", leaving.address)
    shown = await asyncio.to_thread(called, *log, cwd=live.local.folder)
    assert [command["kind"] for command in shown.json["commands"]][:1] == ["create"], shown.out


@pytest.mark.extended
async def test_the_leaders_replica_moves_and_leadership_is_transferred_under_load(live: LiveCluster) -> None:
    written = await documents(live, "leader")
    async with Load(live, written, clients=2) as load:
        shard = await shard_of(live)
        leaving, joining = shard.leader, shard.others[0]
        done = await move(live, leaving, joining)
        assert done.code == Exit.DONE, done.out
        await load.flows()
        successor = (await shard_of(live)).followers[0]
        handed = await run_moot(live, "shards", "transfer", str(SHARD), "--to", successor.node_id, at=leaving)
        assert (handed.code, handed.json["leader"]) == (Exit.DONE, successor.node_id), handed.out
        best = await run_moot(live, "shards", "transfer", str(SHARD))
        assert best.json["done"], best.out
        assert best.json["leader"] != successor.node_id
        await load.flows()
        await check_moved(live, load, written, leaving, joining)


@pytest.mark.extended
async def test_a_move_continues_when_the_leader_dies_before_the_learner_has_a_vote(live: LiveCluster) -> None:
    written = await documents(live, "learner")
    async with Load(live, written, clients=2) as load:
        shard = await shard_of(live)
        leaving, (joining, other) = shard.followers[0], shard.others
        live.local.pause(joining)
        await move_half_way(live, leaving, joining)

        async def leader_that_tells_it() -> LocalNode:
            leader = (await shard_of(live)).leader
            assert list((await live.ask(leader, "GetStatus")).shards_changing) == [SHARD]
            return leader

        leader = await soon(leader_that_tells_it)
        refused = await move(live, shard.leader, other)
        assert (refused.code, refused.json["error"]["reason"]) == (Exit.REFUSED, "INVALID_MOVE"), refused.out

        await live.kill(leader)
        live.local.resume(joining)
        done = await move(live, leaving, joining)
        assert done.code == Exit.DONE, done.out
        await load.flows()
        live.start_all()
        await live.healthy()
        await check_moved(live, load, written, leaving, joining)


@pytest.mark.extended
async def test_a_move_continues_when_the_leader_dies_inside_the_joint_configuration(live: LiveCluster) -> None:
    """Only the new voter gets the joint configuration. The old followers are paused, so it is not committed before the
    leader dies.
    """
    written = await documents(live, "joint")
    async with Load(live, written, clients=2) as load:
        shard = await shard_of(live)
        leader, leaving, joining = shard.leader, shard.followers[0], shard.others[0]
        joint = await until(lambda: _exchanges_alone(live, shard, leaving, joining), "the leader exchanges the voters alone")
        assert joint.stage == admin_pb2.MOVE_STAGE_EXCHANGING
        await live.kill(leader)
        for node in shard.followers:
            live.local.resume(node)
        done = await move(live, leaving, joining)
        assert done.code == Exit.DONE, done.out
        await load.flows()
        live.start_all()
        await live.healthy()
        await check_moved(live, load, written, leaving, joining)


async def _exchanges_alone(live: LiveCluster, shard: Shard, leaving: LocalNode, joining: LocalNode) -> Any:
    """Pause the followers, and let the leader exchange the voters before it notices that it has no quorum. On a busy machine it
    may notice that first: then it leads again, and None is returned.
    """
    await until(lambda: _learns(live, shard.leader, leaving, joining), "the learner has caught up")
    for node in shard.followers:
        live.local.pause(node)
    try:
        return await until(lambda: step(live, shard.leader, leaving, joining), "the leader exchanges the voters", 5)
    except NotReached:
        for node in shard.followers:
            live.local.resume(node)
        await until(lambda: _leads(live, shard.leader), "it leads again")
        return None


async def _leads(live: LiveCluster, node: LocalNode) -> bool:
    """Hand the shard to a node, if it does not lead it. Returns whether it does."""
    return (await run_moot(live, "shards", "transfer", str(SHARD), "--to", node.node_id)).code == Exit.DONE


async def _learns(live: LiveCluster, leader: LocalNode, leaving: LocalNode, joining: LocalNode) -> bool:
    """Begin the move if necessary. Returns whether the learner has caught up, so that the next step would exchange the
    voters.
    """
    answer = await live.ask(leader, "GetShardConfiguration", shard_id=SHARD)
    if answer.leader != leader.node_id:
        await _leads(live, leader)
        return False
    learner = next((member for member in answer.members if member.node_id == joining.node_id), None)
    if learner is None:
        await step(live, leader, leaving, joining)
        return False
    return bool(answer.committed and learner.match_index > 0 and learner.lag_entries < 100)


@pytest.mark.extended
async def test_the_replica_of_a_dead_leader_moves_and_is_erased_after_a_restart(live: LiveCluster) -> None:
    written = await documents(live, "dead")
    async with Load(live, written, clients=2) as load:
        shard = await shard_of(live)
        leaving, joining = shard.leader, shard.others[0]
        await live.kill(leaving)
        done = await move(live, leaving, joining)
        assert done.code == Exit.DONE, done.out
        await load.flows()
        live.start_all()
        await live.healthy()
        await check_moved(live, load, written, leaving, joining)


@pytest.mark.extended
async def test_invalid_moves_are_refused_with_a_reason(live: LiveCluster) -> None:
    shard = await shard_of(live)
    holder, stranger = shard.followers[0].node_id, shard.others[0].node_id

    async def refusal(method: str, **fields: Any) -> str:
        async def probe() -> str:
            try:
                await live.ask(shard.others[0], method, **fields)  # a node without a replica, which forwards the call
            except RejectedError as error:
                return error.reason
            return "accepted"

        return await until(probe, f"a leader judges {method}")

    for number, leaving, joining, reason in [
        (99, holder, stranger, "UNKNOWN_SHARD"),
        (SHARD, holder, "nobody", "UNKNOWN_NODE"),
        (SHARD, stranger, shard.others[1].node_id, "INVALID_MOVE"),
        (SHARD, holder, shard.leader.node_id, "INVALID_MOVE"),
        (SHARD, holder, holder, "INVALID_MOVE"),
    ]:
        assert await refusal("MoveReplica", shard_id=number, from_node=leaving, to_node=joining) == reason
    assert await refusal("TransferLeader", shard_id=SHARD, to_node=stranger) == "INVALID_MOVE"
    assert await refusal("TransferLeader", shard_id=99) == "UNKNOWN_SHARD"
    assert await refusal("GetShardConfiguration", shard_id=99) == "UNKNOWN_SHARD"
    system = await run_moot(live, "shards", "move", "0", "--from", holder, "--to", stranger)
    assert (system.code, system.json["error"]["reason"]) == (Exit.REFUSED, "INVALID_MOVE")


@pytest.mark.extended
async def test_a_dead_node_gets_a_replica_only_with_force_and_the_move_can_be_reverted(live: LiveCluster) -> None:
    shard = await shard_of(live)
    leaving, joining = shard.followers[0], shard.others[0]
    await live.kill(joining)
    await until(lambda: _looks_dead(live, joining.node_id), f"{joining.node_id} looks dead to all")
    refused = await move(live, leaving, joining)
    assert (refused.code, refused.json["error"]["reason"]) == (Exit.REFUSED, "NODE_DOWN")
    assert (await shard_of(live)).learners == []

    async def begun() -> None:
        assert "is dead" in (await move_half_way(live, leaving, joining)).json["error"]["message"]

    await soon(begun)
    taken_back = await move(live, joining, leaving)
    assert taken_back.code == Exit.DONE, taken_back.out
    assert (await shard_of(live)).learners == []
    live.start_all()
    await live.healthy()


async def _looks_dead(live: LiveCluster, name: str) -> bool:
    for node in live.running():
        listed = await live.ask(node, "ListNodes")
        if any(each.node_id == name and each.state != admin_pb2.NODE_STATE_DEAD for each in listed.nodes):
            return False
    return True
