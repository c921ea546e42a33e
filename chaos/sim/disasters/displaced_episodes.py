"""Episodes in which a node replaces a usable reserve with a worse copy. `episodes.py` registers them."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from chaos.checkers.violation import Violation
from chaos.sim.disasters.strikes import until
from cluster.errors import ClusterError
from cluster.ids import NodeId, ShardId
from cluster.storage import keys
from cluster.storage.engine import Family

if TYPE_CHECKING:
    from chaos.sim.disasters.stage import Stage
    from cluster.core.node_core import NodeCore

N1, N2, N3, N4 = (NodeId(f"n{number}") for number in range(1, 5))
FIRST = ShardId(1)
ROUNDS = 4
"""Enough housekeeping rounds for a leader to replace a lost replica."""


async def lost_log_displaces_history(stage: Stage) -> None:
    """A reserve's successor loses its log before it has the command history. Then the recovery's source is destroyed."""
    replicas = stage.world.nodes[N1].core.replicas
    await _recover_without_history(stage, N1, N4)
    for name in (N1, N4):
        await stage.add_voter(FIRST, name)
    await stage.elect(FIRST, N2)
    await stage.housekeep()
    rows, lost = _history_rows(stage, N1), replicas[FIRST].replica
    stage.lose_log(FIRST, N1)
    for _ in range(ROUNDS):  # the invitation may rightly wait until N4 has the history
        if FIRST not in replicas or replicas[FIRST].replica == lost:
            await stage.housekeep()
    stage.destroy(N2)
    _check_history(stage, rows)
    stage.restart(N1, N4)


async def removed_learner_displaces_history(stage: Stage) -> None:
    """Like `lost_log_displaces_history`, but the successor is a learner that is removed during a partition, and added again."""
    source, replicas = stage.world.nodes[N2], stage.world.nodes[N1].core.replicas
    source.core.changes.has_files = lambda *_: False  # keeps N1 a learner
    await _recover_without_history(stage, N1)
    adding = stage.world.loop.begin(stage.add_voter(FIRST, N1))
    await until(lambda: FIRST in replicas and replicas[FIRST].stored.expects_history and replicas[FIRST].applied > 0)
    adding.cancel()
    await stage.housekeep()
    rows, removed = _history_rows(stage, N1), replicas[FIRST].replica
    stage.partition(N1)

    def shrink(core: NodeCore, now_ms: float) -> None:
        replica = core.replicas[FIRST]
        with suppress(ClusterError):
            core.changes.change(FIRST, replica.raft.configured_index, (replica.replica,), (), (), now_ms)

    while removed in source.core.replicas[FIRST].raft.committed_configuration.learners:
        source.ask(shrink)
        await stage.housekeep()
    stage.end_partitions()
    adding = stage.world.loop.begin(stage.add_voter(FIRST, N1))
    await until(lambda: FIRST in replicas and replicas[FIRST].replica != removed)
    adding.cancel()
    stage.destroy(N2)
    _check_history(stage, rows)
    stage.restart(N1)


async def _recover_without_history(stage: Stage, *slow: NodeId) -> None:
    """Recover the first shard on N2, and leave a reserve on N1. The `slow` nodes receive no history until they restart."""
    await stage.elect(FIRST, N3)
    await stage.demote_followers(FIRST)
    await stage.write(times=30)
    await stage.housekeep()
    await stage.housekeep()  # the log is truncated, so a new replica needs a snapshot
    stage.destroy(N3)
    for name in slow:
        stage.ignore_history(name)
    await stage.try_recovery(N3)


def _history_rows(stage: Stage, name: NodeId) -> int:
    """Return how many history rows the most complete copy of the first shard on a node has."""
    stored = list(stage.world.nodes[name].disk.keys(Family.HISTORY))
    return max(sum(key.startswith(keys.history_shard(each)) for key in stored) for each in (FIRST, keys.aside(FIRST)))


def _check_history(stage: Stage, rows: int) -> None:
    left = max(_history_rows(stage, node.name) for node in stage.world.machines.existing)
    if left < rows:
        raise Violation("losses", f"{N1} has overwritten its reserve: {left} of {rows} history rows of shard {FIRST} remain")
