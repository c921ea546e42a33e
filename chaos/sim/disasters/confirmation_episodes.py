"""Episodes in which an operator erases a history while uploads hang, and relies on the confirmation.

`episodes.py` registers them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.checkers.violation import Violation
from chaos.plans.journal import SPACE
from chaos.sim.disasters.archive_episodes import FIRST, KEY, N1, N2, N3
from chaos.sim.disasters.split_episodes import elect_and_archive
from cluster.errors import OutcomeUnknown, Unavailable
from cluster.ids import DocumentId
from cluster.node.restore.restore import plan_restore
from cluster.shard.archive.names import ERASED, LOGS
from cluster.tools.rpc.calls import NodeRoute, ask_one

if TYPE_CHECKING:
    from chaos.sim.disasters.episode_context import EpisodeContext

CALL_TIMEOUT_S: Final = 10.0
ATTEMPTS: Final = 3


async def lost_after_confirmed_erasure(stage: EpisodeContext) -> None:
    """Random uploads hang, and leadership may move. The cluster is lost as soon as the erasure is confirmed."""
    world = stage.world
    source = world.streams.named("confirmations")
    await elect_and_archive(stage, system=N3)
    before_ms = world.true_wall_ms
    await stage.housekeep()

    stage.stall_uploads(N1, N2, N3, prefix=source.choice((LOGS, ERASED)))
    await _erase(stage, source.choice(world.machines.routes))
    await stage.elect(FIRST, source.choice((N1, N2, N3)))
    stage.resume_uploads(N1, N2, N3)
    await _insist(stage, source.choice(world.machines.routes))
    stage.destroy_all()
    if not plan_restore(world.stores.archive_of(world.machines.cluster), before_ms).omits(DocumentId(SPACE, KEY)):
        raise Violation("losses", f"a restore brings back the history of {KEY}, whose erasure was confirmed")


async def unconfirmed_erasure_in_gap(stage: EpisodeContext) -> None:
    """An erasure falls into a gap while the operator waits. A base closes the gap before the operator repeats the command."""
    route = stage.world.machines.routes[0]
    await elect_and_archive(stage, system=N3)
    stage.stall_uploads(N2)
    await stage.write([KEY])
    await stage.ship()  # so that the stalled upload does not contain the erasure
    await _erase(stage, route)
    await stage.cut_log(FIRST)
    stage.resume_uploads(N2)
    await stage.complete_archive()
    await _insist(stage, route)


async def _insist(stage: EpisodeContext, route: NodeRoute) -> None:
    for _ in range(ATTEMPTS):
        if await _erase(stage, route):
            return
    raise Violation("archives", "an erasure is not confirmed although the store works")


async def _erase(stage: EpisodeContext, route: NodeRoute) -> bool:
    """Run `moot doc erase --history`, and return whether it succeeds. Raises Violation if it does so too early."""
    document = {"space": SPACE, "key": KEY}
    try:
        await ask_one(route, "EraseDocument", timeout_s=CALL_TIMEOUT_S, document=document, reason="a request", history=True)
    except Unavailable:
        return False
    except OutcomeUnknown as error:
        raise Violation("archives", f"an erasure does not say in time whether it is archived: {error.message}") from None
    if not any(f"/{ERASED}" in path for path in stage.world.stores.bucket.objects):
        raise Violation("archives", f"the erasure of {KEY} is confirmed, but the archive has no marker for it")
    return True
