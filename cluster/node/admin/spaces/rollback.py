"""Rolls a space back to its previous code."""

from __future__ import annotations

from cluster.errors import InvalidRequest
from cluster.foundation.consent import Effect, EffectKind, effects_of
from cluster.node.admin.context import AdminContext, Row
from cluster.node.admin.plans import Prepared, plan_of
from cluster.node.admin.spaces.commits import programs_of, wait_until_known
from cluster.node.admin.spaces.deployments import check_language, space_row
from cluster.shard.model.code.rollbacks import RollbackEffects, predict_rollback, rollback_target


async def prepare_rollback(context: AdminContext, request: Row) -> Prepared:
    """AdminService.RollbackSpace. Raises InvalidRequest if there is no earlier deployment that can serve."""
    await context.system_document.catch_up()
    metadata = context.core.metadata
    space = metadata.space(request["space"])
    before = rollback_target(space)
    (target,) = await programs_of(context, before.code_hash)
    check_language(context, space.name, python=not target.engine)
    if metadata.suspends(target) and not request.get("as_stored"):
        raise InvalidRequest(
            f"the previous deployment of {space.name} has the rules of an earlier release, and would be suspended; to return "
            f"to earlier code, deploy its source with version {space.version_max + 1}"
        )

    programs = context.core.programs
    found = await context.code.run_long(lambda: predict_rollback(space, programs.get))

    async def execute() -> Row:
        message = {"space": space.name, "returns": found.returns, "expected": space.deployments}
        answer = await context.system_document.decide("rollback", message)
        await wait_until_known(context, answer["version"], before.code_hash)
        return {
            "space": space_row(context.core, metadata.space(space.name)),
            "returns": found.returns,
            "fields_dropped": list(found.fields_dropped),
            "fields_reset": list(found.fields_reset),
            "warnings": list(found.warnings),
        }

    return Prepared(plan_of(context, "RollbackSpace", [space.name, space.deployments], _effects(space.name, found)), execute)


def _effects(space: str, found: RollbackEffects) -> list[Effect]:
    losses = []
    if found.fields_dropped:
        losses.append(f"documents of {space} lose {', '.join(found.fields_dropped)}")
    if found.fields_reset:
        losses.append(f"documents of {space} do not get back the values of {', '.join(found.fields_reset)}")
    return [*effects_of(EffectKind.ACCESS, found.warnings), *effects_of(EffectKind.FIELDS, losses)]
