"""Episodes in which a node could install a base without all of its checkpoints. `episodes.py` registers them."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from cluster.errors import StaleConfiguration
from cluster.ids import NodeId, ShardId
from cluster.tools.admin import recovery
from cluster.tools.rpc.calls import NodeRoute, ask_one

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext

N1, N2, N3 = (NodeId(f"n{number}") for number in range(1, 4))
FIRST = ShardId(1)


async def base_over_failed_replica(stage: EpisodeContext) -> None:
    """An exception in Moot has stopped the only survivor, so the plan replaces it with a base."""
    await stage.elect(FIRST, N3)
    await _archive_base(stage)
    await stage.raise_within_entry(FIRST, N1)
    await stage.write()
    await _lose_majority(stage)
    await stage.try_recovery(N2, N3)


async def base_from_two_commands(stage: EpisodeContext) -> None:
    """A second command starts to load a shard after the first one has sent checkpoints."""
    await _begin_again(stage, later_timelines=1)


async def base_from_equal_commands(stage: EpisodeContext) -> None:
    """Like `base_from_two_commands`, but both have made their plans in the same second, so their requests are equal."""
    await _begin_again(stage, later_timelines=0)


async def _begin_again(stage: EpisodeContext, *, later_timelines: int) -> None:
    """Recover a corrupt survivor from a base, and send the first request of another load after its first checkpoints."""
    has_interfered = False

    async def ask(place: NodeRoute, method: str, **fields: Any) -> Any:
        nonlocal has_interfered
        response = await ask_one(place, method, **fields)
        if "records" in fields and fields["recovery"]["shard_id"] == FIRST and not has_interfered:
            has_interfered = True
            other = {name: value for name, value in fields.items() if name != "records"}
            other["recovery"] = {**fields["recovery"], "line": fields["recovery"]["line"] + later_timelines}
            with suppress(StaleConfiguration):
                await ask_one(place, method, first=True, **other)
        return response

    await _archive_base(stage)
    await _lose_majority(stage)
    stage.world.nodes[N1].ask(lambda core, _: core.replicas[FIRST].found_unreadable("asked for by the simulation", core._turn))
    with patch.object(recovery, "ask_one", ask):
        await stage.try_recovery(N2, N3)


async def _archive_base(stage: EpisodeContext) -> None:
    """Write to all documents, and wait until a base has their checkpoints."""
    await stage.write(times=4)
    await stage.housekeep()  # the leader starts a base
    await stage.complete_archive()


async def _lose_majority(stage: EpisodeContext) -> None:
    """Archive all commands, and destroy N2 and N3."""
    stage.expect_no_loss()
    await stage.ship()
    stage.destroy(N2, N3)
