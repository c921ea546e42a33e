"""Passes the commands and reads that were set aside to the leader's tasks that remove their obstacles."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.errors.obstacles import Obstacle
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.proposals.cold_storage import await_reloads
from cluster.shard.proposals.link_guard import await_links
from cluster.shard.proposals.remote_policies.task import await_verdicts
from cluster.shard.proposals.renewal_waits import await_renewals
from cluster.shard.waiting.set_aside import SetAside
from cluster.shard.waiting.watches import Waiting

if TYPE_CHECKING:
    from cluster.shard.replica import ShardReplica

RECEIVERS: Final[dict[Obstacle, Callable[[ShardReplica, list[Waiting], ReadyBuilder], None]]] = {
    Obstacle.COLD: await_reloads,
    Obstacle.LINKS: await_links,
    Obstacle.VERDICTS: await_verdicts,
    Obstacle.RENEWAL: await_renewals,
}


def hand_to_tasks(replica: ShardReplica, set_aside: SetAside, turn: ReadyBuilder) -> None:
    """Queue each operation whose obstacle a task removes, or reject it if that task cannot take it."""
    for obstacle, receive in RECEIVERS.items():
        if obstacle in set_aside:
            receive(replica, set_aside[obstacle], turn)
