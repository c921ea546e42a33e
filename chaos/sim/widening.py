"""Deploys a wider aggregate to no document, and rolls it back. Then deploys changes that affect no aggregate.

All documents leave the aggregate and return without an entry in their shards' logs. The feed must report both changes. The
later deployments must upgrade no idle document.
"""

from __future__ import annotations

import base64
from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec

from chaos.checkers.aggregates import SPACE
from chaos.checkers.violation import Violation
from chaos.sim.watchers import edited, newer
from cluster.documents.deploy.bundle import code_hash, decode
from cluster.foundation.session.operations import Kind, Reply
from cluster.shard.model.code import deployments as timelines
from cluster.shard.model.code.deployments import Space

if TYPE_CHECKING:
    from chaos.sim.world import World

WAIT_MS = 30_000.0
IDLE_MS = 1_500.0
"""Long enough for leaders to compile a deployment, and to begin upgrading idle documents."""


def wider(bundle: bytes) -> bytes:
    """The same bundle with another export and one more measure, so that the aggregate withholds documents on other code."""
    return edited(bundle, lambda source: source.replace(b"given", b"given_anew") + b'    most = measure.max("number")\n')


def restyled(bundle: bytes) -> bytes:
    """The same bundle with one more static file."""
    before = decode(bundle)
    style = (f"score/static/{len(before.files)}.css", b"body { margin: 0 }")
    return replace(before, files=tuple(sorted([*before.files, style]))).encode()


def commented(bundle: bytes) -> bytes:
    """The same bundle with a comment that moves all lines."""
    return edited(bundle, lambda source: b"# A comment.\n" + source)


def refactored(bundle: bytes) -> bytes:
    """The same bundle with other code in a message handler."""
    return edited(bundle, lambda source: source.replace(b"self.number = max(", b"self.number = max(0, "))


UNRELATED_CHANGES = (restyled, commented, refactored)
UNRELATED_DEPLOYMENTS = 2


def deploy_unrelated_changes(world: World) -> None:
    """Deploy changes that affect no export to a converged cluster whose clients keep querying."""
    source = world.streams.named("unrelated changes")
    space = _latest(world)
    bundle = {code_hash(each): each for each in (world.watchers.bundle, newer(world.watchers.bundle))}[space.code_hash]
    world.aggregates.expect_idle(space.code_hash)

    # Documents are upgraded regardless once the timeline has forgotten their code, and some scenarios shorten it.
    count = min(UNRELATED_DEPLOYMENTS, timelines.DEPLOYMENTS_KEPT_MAX - 1)
    for number, change in enumerate(source.sample(UNRELATED_CHANGES, count)):
        bundle = change(bundle)
        _order(world, "deploy", expected=space.deployments + number, bundle=base64.b64encode(bundle).decode())
    world.run_until(world.now_ms + IDLE_MS)
    world.aggregates.idle.clear()


def _latest(world: World) -> Space:
    spaces = [node.core.metadata.find_space(SPACE) for node in world.running()]
    return max(filter(None, spaces), key=lambda space: space.deployments)


def widen_and_roll_back(world: World) -> None:
    """Run the episode on a converged cluster. The next convergence checks that the documents have returned."""
    world.aggregates.may_omit = True
    deployments = _latest(world).deployments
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
