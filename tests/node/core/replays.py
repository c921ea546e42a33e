"""A helper that replays a document's history as `moot doc replay` does."""

from __future__ import annotations

from typing import Any

from cluster.ids import Position
from cluster.replay.file import exported, stored_rows
from cluster.replay.verify import Verdict, replay
from cluster.shard.model.entries import decode_row
from tests.node.core.world import World


def replayed(world: World, space: str, key: str) -> tuple[list[str], Verdict]:
    """How each command ended, and the verdict."""
    history = history_of(world, space, key)
    return [row["code"] for row in history["commands"]], replay(history)


def history_of(world: World, space: str, key: str) -> dict[str, Any]:
    """The exported history of a document that has never been deleted."""
    shard = next(iter(world.nodes.values())).core.routing.shard_of(space, key)
    core = world.leader_of(shard).core
    live = core.replicas[shard].cache.get(space, key)
    found = core.replicas[shard].stored.history.read(live.id, live.epoch, 1, live.index)
    rows = [row for first, _, body in found for row in stored_rows(live.epoch, first, decode_row(body))]
    bundles = {code: core.code.bundles.get(bytes.fromhex(code)) for code in {row["code_hash"] for row in rows} if code}
    position = Position(live.epoch, live.index)
    return exported(live.id, position, live.chain, rows, bundles, whole=True)
