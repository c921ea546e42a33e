"""Code that the timeline of its space has forgotten, for the story in which all machines are replaced.

Four versions are deployed, and a timeline keeps two. One document is never used after the first, so its record names that. The
other one gets each version, so only its history names the second.
"""

from __future__ import annotations

import asyncio
import base64
from dataclasses import replace
from functools import cache
from typing import TYPE_CHECKING

import msgspec

from chaos.sim.bounds import Bound
from chaos.sim.clients import UnaryCall
from chaos.sim.late_deployment import BUNDLE
from chaos.sim.older_code import as_of_0_2
from cluster.documents.deploy.bundle import decode
from cluster.ids import Principal
from cluster.session.operations import Kind, Operation, Reply
from cluster.shardmap.map import SYSTEM_SPACE

if TYPE_CHECKING:
    from chaos.sim.world import World

SPACE = "relic"
VERSIONS = 4
SHORT_TIMELINES = Bound("shard.model.deployments", "DEPLOYMENTS_KEPT_MAX", 2)
LOOK_S = 0.02
_WHO = str(Principal("operator", "moot"))


@cache
def _version(number: int) -> str:
    """The same class with another comment. Its format is one that every cluster of the simulator has."""
    bundle = decode(as_of_0_2(BUNDLE))
    files = tuple((path, b"%b# %d\n" % (content, number)) for path, content in bundle.files)
    return base64.b64encode(replace(bundle, files=files).encode()).decode()


async def outdate_code(world: World) -> None:
    """Deploy all versions, and use the documents in between."""
    for number in range(VERSIONS):
        deployment = msgspec.json.encode({"space": SPACE, "bundle": _version(number)})
        await _send(world, Kind.SEND, SYSTEM_SPACE, "cluster", "deploy", deployment)
        if number:
            await _send(world, Kind.SEND, SPACE, "used", "raise_it")
        else:
            await _send(world, Kind.CREATE, SPACE, "used")
            await _send(world, Kind.CREATE, SPACE, "unused")


async def _send(world: World, kind: Kind, space: str, key: str, channel: str = "", payload: bytes = b"{}") -> None:
    """Wait for the answer to an operation. A leader that is cut off may refuse it: then less code is outdated."""
    source = world.streams.named("old code")
    replies: list[Reply] = []
    UnaryCall(
        world, source, Operation(0, kind, space, key, _WHO, channel, payload, source.randbytes(16)), replies.append
    ).start()
    while not replies:  # noqa: ASYNC110 - there is no event to wait for
        await asyncio.sleep(LOOK_S)
