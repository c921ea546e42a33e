"""Restamps spaces: deploys the files that an earlier release stored in the current bundle format."""

from __future__ import annotations

from typing import NamedTuple

from cluster.documents.deploy.bundle import FORMAT
from cluster.documents.deploy.restamping import find_obstacle, restamped
from cluster.errors import InvalidRequest
from cluster.foundation.suggestions import moot
from cluster.node.admin.context import AdminContext
from cluster.node.admin.spaces.commits import commit_deployment, fetch_bundle, programs_of, wait_until_known
from cluster.shard.model.code.deployments import Space


class Obstacle(NamedTuple):
    """Why a space cannot be restamped, and what its owner can do."""

    space: str
    reason: str
    remedy: str

    def __str__(self) -> str:
        return f"space {self.space}: {self.reason}\n  {self.remedy}"


async def is_outdated(context: AdminContext, space: Space) -> bool:
    """Return whether some keys of a space get code in an earlier format."""
    served = await programs_of(context, *space.served_codes)
    return any(program.semantics < FORMAT for program in served)


async def check_space(context: AdminContext, space: Space) -> Obstacle | None:
    """Return what prevents restamping an outdated space, if anything."""
    name = space.name
    if len(space.served_codes) > 1:
        remedy = f"deploy the new code to all documents: {moot('space deploy', name, 'FILE')}"
        if await _may_roll_back(context, space):
            remedy += f"; or run: {moot('space rollback', name)}"
        return Obstacle(name, "a gradual rollout is unfinished", remedy)
    if space.predecessors(b"") != [space.code_hash]:
        reason = "documents may still have rolled-back code, which they cannot leave without an upgrade hook"
        return Obstacle(name, reason, f"deploy code with a version above {space.version_max} and such a hook")

    stored = await fetch_bundle(context, space.code_hash)
    reason = await context.code.run_long(lambda: find_obstacle(stored, context.code.loader.load))
    if not reason:
        return None

    version = f" as version {space.version_max + 1}, because of a rollback" if _is_behind(space) else ""
    deploy = moot("space deploy", name, "FILE")
    return Obstacle(name, reason, f"test its source with this release, and deploy it{version}: {deploy}")


async def _may_roll_back(context: AdminContext, space: Space) -> bool:
    target = space.behind()
    if target is None:
        return False
    (program,) = await programs_of(context, target.code_hash)
    return not context.core.metadata.suspends(program)


def _is_behind(space: Space) -> bool:
    """Return whether a rollback has left a space below its highest version."""
    return space.all_deployments[-1].version < space.version_max


async def restamp(context: AdminContext, space: Space) -> None:
    """Restamp an outdated space. Raises InvalidRequest if there is an obstacle, or if the space has changed meanwhile."""
    if obstacle := await check_space(context, space):
        raise InvalidRequest(str(obstacle))

    bundle = restamped(await fetch_bundle(context, space.code_hash))
    program = await context.code.run_long(lambda: context.code.loader.load(bundle))
    answer = await commit_deployment(context, {"space": space.name, "expected": space.deployments}, bundle)
    await wait_until_known(context, answer["version"], program.code_hash)
