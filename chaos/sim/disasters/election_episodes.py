"""Episodes in which a shard seems to have lost its quorum, but its voters can still elect. `episodes.py` registers them."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from typing import TYPE_CHECKING
from unittest.mock import patch

from chaos.checkers.violation import Violation
from chaos.sim.disasters.injector import until
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.shard.map.hashing import HASH_SPACE
from cluster.tools.admin.recovery import Recovery

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext

N1, N2, N3, N4, N5, N6, N7 = (NodeId(f"n{number}") for number in range(1, 8))
FIRST, SECOND = ShardId(1), ShardId(2)
ELECTION_S = 3.0


async def majority_behind_split(stage: EpisodeContext) -> None:
    """Only the leader has applied a split when another node is declared lost. The followers apply it behind a partition."""
    followers = [stage.world.nodes[name].core for name in (N2, N3)]
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N1)
    await stage.write()
    with _splits_stalled(stage, N2, N3):
        await stage.begin_split(FIRST, HASH_SPACE // 2)
        stage.destroy(N4)
        await stage.try_recovery(N4)
        stage.partition(N1)
    await until(lambda: all(SECOND in core.replicas for core in followers))
    await stage.write()
    stage.expect_no_loss()
    stage.end_partitions()
    await stage.housekeep()


async def empty_voter_elects(stage: EpisodeContext) -> None:
    """A child is recovered from a lost log. Behind a partition, its intact voter then invites one that never had a replica."""
    await _recover_beside_absent_voter(stage, uninvited=[N2])
    await _restart_and_write_without(stage, N1)


async def empty_voter_interrupted(stage: EpisodeContext) -> None:
    """Like `empty_voter_elects`, but the recovery is interrupted as soon as all nodes have accepted its plan."""
    await _lose_log_beside_absent_voter(stage)
    await _accept_plan(stage, only=[SECOND])
    stage.restart(N2, N3)
    await stage.housekeep()


async def empty_voter_after_fence(stage: EpisodeContext) -> None:
    """Like `empty_voter_elects`, but a recovery of the parent fences another node before the partition."""
    await _recover_beside_absent_voter(stage, uninvited=[N2, N4])
    stage.destroy(N4)
    stage.lose_log(FIRST, N2)
    await stage.try_recovery(N4)
    await _restart_and_write_without(stage, N1)


async def leader_of_empty_voters(stage: EpisodeContext) -> None:
    """A child is recovered from a follower. Behind a partition, its leader then fills two voters that never had a replica."""
    await stage.elect(FIRST, N1)
    await _split_without(stage, {N2: N6, N3: N7})
    stage.destroy(N5)
    stage.ignore_removals(N1)
    stage.ignore_invitations(N1, SECOND)
    await stage.try_recovery(N5)
    await _restart_and_write_without(stage, N4)


async def majority_behind_moved_parent(stage: EpisodeContext) -> None:
    """A parent has lost a new voter. After the recovery, two of its former voters apply a split behind a partition."""
    with _splits_stalled(stage, N2, N3):
        await _lose_moved_parent(stage)
        await stage.try_recovery(N4)
        stage.partition(N1)
    await _write_behind_partition(stage)


async def moved_parent_interrupted(stage: EpisodeContext) -> None:
    """Like `majority_behind_moved_parent`, but the recovery is interrupted as soon as all nodes have accepted its plan."""
    with _splits_stalled(stage, N2, N3):
        await _lose_moved_parent(stage)
        await _accept_plan(stage, N4)
    await stage.housekeep()
    stage.restart(N2, N3)


async def system_halted_with_quorum(stage: EpisodeContext) -> None:
    """A data shard loses its quorum while all replicas of shard 0 are halted, so that no recovery can be recorded."""
    await stage.move(FIRST, N3, N4)
    await stage.write()
    for name in (N1, N2, N3):
        stage.break_code(SYSTEM_SHARD, name)
    stage.destroy(N4)
    stage.lose_log(FIRST, N2)
    core = stage.world.nodes[N1].core
    command = stage.world.loop.begin(stage.try_recovery(N4))
    await until(lambda: command.done() or bool(core.context.barred))
    if core.context.barred:
        raise Violation("losses", "a recovery that shard 0 cannot record has fenced the lost nodes")
    stage.restart(N1, N2, N3)


@contextmanager
def _splits_stalled(stage: EpisodeContext, *names: NodeId) -> Iterator[None]:
    with ExitStack() as stalled:
        for name in names:
            stalled.enter_context(patch.object(stage.world.nodes[name].core.replica_set.splits, "_copy"))
        yield


async def _split_without(stage: EpisodeContext, moves: Mapping[NodeId, NodeId]) -> None:
    """Split the parent, and move it off these nodes before they apply the split. They join the child only after a restart."""
    await stage.write()
    for name in moves:
        stage.ignore_invitations(name, SECOND)
    with _splits_stalled(stage, *moves):
        await stage.split(FIRST, HASH_SPACE // 2)
        for leaving, joining in moves.items():
            await stage.move(FIRST, leaving, joining)
        await until(lambda: all(FIRST not in stage.world.nodes[name].core.replicas for name in moves))
    await stage.elect(SECOND, N1)
    await stage.write()


async def _lose_log_beside_absent_voter(stage: EpisodeContext) -> None:
    """Leave the child with a lost log on N1, a shorter log on N2, and no replica on N3, which has left the parent."""
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N1)
    await _split_without(stage, {N3: N4})
    raft = stage.world.nodes[N1].core.replicas[SECOND].raft
    shared = raft.last_index
    stage.ignore_entries(N2, SECOND, after=shared)
    stage.world.loop.begin(stage.traffic.send(stage.key_in(SECOND), "note", stage.traffic.next_number()))
    await until(lambda: raft.last_index > shared)
    stage.lose_log(SECOND, N1)
    await stage.housekeep()


async def _recover_beside_absent_voter(stage: EpisodeContext, *, uninvited: Iterable[NodeId]) -> None:
    """Recover the child from its lost log on N1, while N2 keeps running its old replica."""
    await _lose_log_beside_absent_voter(stage)
    stage.ignore_removals(N2)
    for name in uninvited:
        stage.ignore_invitations(name, SECOND)
    await stage.try_recovery(only=[SECOND])


async def _lose_moved_parent(stage: EpisodeContext) -> None:
    """Split the parent on N1, replace its voters on N2 and N3 with one on N4, and destroy N4."""
    await stage.elect(SYSTEM_SHARD, N2)
    await stage.elect(FIRST, N1)
    await stage.write()
    await stage.begin_split(FIRST, HASH_SPACE // 2)
    await stage.add_voter(FIRST, N4)
    await stage.demote_followers(FIRST, spared=N4)  # a move would wait for the split
    for name in (N2, N3):
        stage.ignore_removals(name)
        stage.ignore_invitations(name, FIRST)
    stage.destroy(N4)


async def _accept_plan(stage: EpisodeContext, *lost: NodeId, only: Iterable[ShardId] = ()) -> None:
    with patch.object(Recovery, "_run_round", side_effect=asyncio.CancelledError):
        await until(stage.world.loop.begin(stage.try_recovery(*lost, only=only)).done)


async def _restart_and_write_without(stage: EpisodeContext, source: NodeId) -> None:
    """Partition the recovery's source, restart N2 and N3 so that they accept invitations again, and write to the child."""
    stage.partition(source)
    stage.restart(N2, N3)
    await _write_behind_partition(stage)


async def _write_behind_partition(stage: EpisodeContext) -> None:
    """Give the child's replicas on N2 and N3 time to form a quorum and to acknowledge commands, and then heal the partition."""
    nodes = [stage.world.nodes[name] for name in (N2, N3)]
    await until(lambda: all(node.up and SECOND in node.core.replicas for node in nodes))
    with suppress(TimeoutError):
        await asyncio.wait_for(stage.write(stage.keys_in(SECOND)), ELECTION_S)
    stage.expect_no_loss()
    stage.end_partitions()
    stage.restart(N1, N2, N3)
    await stage.housekeep()
