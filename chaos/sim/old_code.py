"""Creates code that is still in use but no longer in its space's deployment timeline, for the scenario that replaces all nodes.

Four versions are deployed, and a timeline keeps two. One document is idle after the first version, so its checkpoint references
that one. The other document gets every version, so only its history references the second.
"""

from __future__ import annotations

import asyncio
import base64
from dataclasses import replace
from functools import cache
from typing import TYPE_CHECKING

import msgspec

from chaos.plans.operations import OLD_CODE_SPACE
from chaos.sim.bounds import Bound
from chaos.sim.clients import UnaryCall
from chaos.sim.late_deployment import BUNDLE
from cluster.documents.deploy.bundle import decode
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.ids import SYSTEM_SPACE, Principal

if TYPE_CHECKING:
    from chaos.sim.world import World

VERSIONS = 4
SHORT_TIMELINES = Bound("shard.model.code.deployments", "DEPLOYMENTS_KEPT_MAX", 2)
LOOK_S = 0.02
_WHO = str(Principal("operator", "moot"))


@cache
def _version(number: int) -> str:
    """The same class with a different comment."""
    bundle = decode(BUNDLE)
    files = tuple((path, b"%b# %d\n" % (content, number)) for path, content in bundle.files)
    return base64.b64encode(replace(bundle, files=files).encode()).decode()


async def outdate_code(world: World) -> None:
    """Deploy all versions, and use the documents in between."""
    for number in range(VERSIONS):
        deployment = msgspec.json.encode({"space": OLD_CODE_SPACE, "bundle": _version(number)})
        await _send(world, Kind.SEND, SYSTEM_SPACE, "cluster", "deploy", deployment)
        if number:
            await _send(world, Kind.SEND, OLD_CODE_SPACE, "used", "raise_it")
        else:
            await _send(world, Kind.CREATE, OLD_CODE_SPACE, "used")
            await _send(world, Kind.CREATE, OLD_CODE_SPACE, "unused")


async def _send(world: World, kind: Kind, space: str, key: str, channel: str = "", payload: bytes = b"{}") -> None:
    """Send an operation and wait for its response. A partitioned leader may reject it, which only leaves less outdated code."""
    source = world.streams.named("old code")
    replies: list[Reply] = []
    UnaryCall(
        world, source, Operation(0, kind, space, key, _WHO, channel, payload, source.randbytes(16)), replies.append
    ).start()
    while not replies:  # noqa: ASYNC110 - there is no event to wait for
        await asyncio.sleep(LOOK_S)
