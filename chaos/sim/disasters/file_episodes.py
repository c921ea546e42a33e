"""Episodes in which a survivor has the last copy of a large file that no running replica references.

`episodes.py` registers them.
"""

from __future__ import annotations

import asyncio
import hashlib
from typing import TYPE_CHECKING

from chaos.checkers.violation import Violation
from chaos.sim import uploading
from chaos.sim.disasters.archive_episodes import PICTURE, hang_picture
from chaos.sim.disasters.strikes import LOOK_S, until
from chaos.sim.world import SPACES
from cluster.ids import NodeId, ShardId
from cluster.shard.health import HealthEvent

if TYPE_CHECKING:
    from chaos.sim.disasters.stage import Stage
    from cluster.core.node_core import NodeCore

N1, N2, N3 = (NodeId(f"n{number}") for number in range(1, 4))
FIRST = ShardId(1)
HASH = hashlib.sha256(PICTURE).hexdigest()


async def file_of_lost_log(stage: Stage) -> None:
    """The survivor loses its log, so its replica is stopped. The recovery runs more than an hour later."""
    await _name_file(stage)
    stage.destroy(N2, N3)

    def lose_log(core: NodeCore, now_ms: float) -> None:
        replica = core.replicas[FIRST]
        replica.health = replica.health.after(HealthEvent.LOG_LOST, "asked for by the simulation")
        core.replica_changed(replica, now_ms)

    node = stage.world.nodes[N1]
    node.ask(lose_log)
    await until(lambda: FIRST not in node.core.replicas)
    await _wait_an_hour(stage)


async def file_after_loaded_base(stage: Stage) -> None:
    """A base that predates the file replaces the survivor. The recovery is interrupted, and resumed more than an hour later."""
    node = stage.world.nodes[N1]
    await stage.complete_archive()
    await _name_file(stage)
    await stage.ship()
    stage.destroy(N2, N3)
    stage.break_code(FIRST, N1)
    command = stage.world.loop.begin(stage.try_recovery(N2, N3))

    def is_loaded() -> bool:
        return FIRST in node.core.replicas and node.core.replicas[FIRST].raft.configuration.loaded

    await until(lambda: command.done() or is_loaded(), every_s=0.001)
    command.cancel()
    await _wait_an_hour(stage)
    await stage.try_recovery(N2, N3)


async def _name_file(stage: Stage) -> None:
    """Upload a file, and wait until a checkpoint on N1 references it."""
    await stage.elect(FIRST, N1)
    await stage.traffic.deploy_space(uploading.SPACE, SPACES[uploading.SPACE])
    await hang_picture(stage)
    node = stage.world.nodes[N1]
    await until(lambda: node.core.files.has(HASH) and node.core.replicas[FIRST].stored.names_file(HASH))
    await stage.housekeep()


async def _wait_an_hour(stage: Stage) -> None:
    """Make N1 garbage-collect its files, as it does an hour after a replica stops, and check that the file survives.

    The hold that protects a new upload would have expired by then, so all holds are released first.
    """

    def look(core: NodeCore, now_ms: float) -> None:
        files = core.files
        for hold in list(files.holds.values()):
            files.release(hold, core._turn.batch, doubted=False)
        files.replica_left, files.has_news = False, True
        core._files.reconciler._all_ms = core._files.reconciler._spared_ms = now_ms

    node = stage.world.nodes[N1]
    node.ask(look)
    await asyncio.sleep(LOOK_S)
    if not node.core.files.has(HASH):
        raise Violation("losses", "a survivor has erased a large file that its documents need after the recovery")
