"""Deploys a wider aggregate to no document, and rolls it back.

All documents leave the aggregate and return without an entry in their shards' logs. The feed must report both changes.
"""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.aggregates import SPACE
from chaos.checkers.violation import Violation
from chaos.sim.watchers import edited
from cluster.foundation.session.operations import Kind, Reply

if TYPE_CHECKING:
    from chaos.sim.world import World

WAIT_MS = 30_000.0


def wider(bundle: bytes) -> bytes:
    """The same bundle with one more measure, so that the aggregate withholds documents that run other code."""
    return edited(bundle, lambda source: source + b'    most = measure.max("number")\n')


def widen_and_roll_back(world: World) -> None:
    """Run the episode on a converged cluster. The next convergence checks that the documents have returned."""
    world.aggregates.may_omit = True
    spaces = [node.core.metadata.find_space(SPACE) for node in world.running()]
    deployments = max(space.deployments for space in spaces if space is not None)
    bundle = base64.b64encode(wider(world.watchers.bundle)).decode()
    _order(world, "deploy", expected=deployments, bundle=bundle, plan={"keys": ["nobody"]})
    if not world.run_until(world.now_ms + WAIT_MS, lambda: not world.following.holds()):
        raise Violation("feeds", f"a feed consumer still has {world.following.holds()}, which the aggregate withholds")
    _order(world, "rollback", expected=deployments + 1, returns=True)


def _order(world: World, channel: str, **request: object) -> None:
    replies: list[Reply] = []
    world.operate(channel, Kind.SEND, msgspec.json.encode({"space": SPACE, **request}), replies.append)
    if not world.run_until(world.now_ms + WAIT_MS, lambda: bool(replies)):
        raise Violation("liveness", f"the {channel} of {SPACE} gets no response")
    # A retry is rejected if an earlier attempt succeeded but its response was lost.
    if (failure := replies[0].failure) is not None and "deployed to this space meanwhile" not in failure.message:
        raise Violation("rollouts", f"{channel} of {SPACE}: {failure.message}")
