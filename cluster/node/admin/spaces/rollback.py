"""Rolls a space back to its previous code, after checking that like a deployment."""

from __future__ import annotations

from contextlib import suppress

from cluster.documents.deploy.version_check import expiry_shortened
from cluster.documents.deploy.warnings.notices import texts_of
from cluster.documents.runtime import Program
from cluster.errors import ClusterError, InvalidRequest
from cluster.foundation.consent import Effect, EffectKind, effects_of
from cluster.node.admin.context import AdminContext, Row
from cluster.node.admin.plans import Prepared, plan_of
from cluster.node.admin.spaces import links, searches
from cluster.node.admin.spaces.commits import programs_of, wait_until_known
from cluster.node.admin.spaces.deployments import check_language, space_row
from cluster.router.grpc.typed.changes import changes_in_space
from cluster.shard.model.code.deployments import Space
from cluster.shard.model.code.rollbacks import Rollback, RollbackEffects, rollback_target
from cluster.shard.model.entries import RULES


async def prepare_rollback(context: AdminContext, request: Row) -> Prepared:
    """AdminService.RollbackSpace. Raises InvalidRequest if there is no earlier deployment that can serve."""
    await context.system_document.catch_up()
    metadata = context.core.metadata
    space = metadata.space(request["space"])
    newest, target = await programs_of(context, space.code_hash, rollback_target(space).code_hash)
    check_language(context, space.name, python=not target.engine)
    if metadata.suspends(target) and not request.get("as_stored"):
        raise InvalidRequest(
            f"the previous deployment of {space.name} has the rules of an earlier release, and would be suspended; to return "
            f"to earlier code, deploy its source with version {space.version_max + 1}"
        )

    found = await _predict(context, space, request)
    broken = await _broken_links(context, newest, target, request)
    typed = await context.code.run_long(lambda: changes_in_space(space, target, context.core.programs.get))
    effects = _effects(space.name, found, broken)
    effects += effects_of(EffectKind.BREAKAGE, typed.effects)
    effects += effects_of(EffectKind.EXPIRY, expiry_shortened(space.name, newest, target))
    message = found.command(space)

    async def execute() -> Row:
        answer = await context.system_document.decide("rollback", message)
        await wait_until_known(context, answer["version"], target.code_hash)
        return {
            "space": space_row(context.core, metadata.space(space.name)),
            "returns": found.returns,
            "fields_dropped": list(found.fields_dropped),
            "fields_reset": list(found.fields_reset),
            "work_cancelled": list(found.work_cancelled),
            "warnings": [*found.warnings, *broken, *typed.effects, *texts_of(typed.warnings)],
        }

    return Prepared(plan_of(context, "RollbackSpace", message, effects), execute)


async def _predict(context: AdminContext, space: Space, request: Row) -> RollbackEffects:
    """Return the effects on the space's documents. An unavailable shard counts as having all kinds of pending work."""
    is_eased = RULES[context.core.metadata.log_version].eases_rollbacks
    rollback = await context.code.run_long(lambda: Rollback(space, context.core.programs.get, is_eased=is_eased))
    pending = rollback.handlers_at_risk
    if not request.get("as_stored"):  # the documents of an import arrive afterward
        with suppress(ClusterError):
            pending = await searches.find_pending(context, space.name, pending)
    keeps_pending = bool(request.get("keep_pending"))
    return await context.code.run_long(lambda: rollback.effects(pending, keeps_pending=keeps_pending))


async def _broken_links(context: AdminContext, newest: Program, target: Program, request: Row) -> list[str]:
    """Describe the links that would get no value."""
    try:
        return await links.find_broken(context, request["space"], newest, target, request.get("deployed_with", ()))
    except ClusterError:  # the code of another space must not prevent a rollback
        return ["links from and to other spaces could not be checked, because their code is unavailable"]


def _effects(space: str, found: RollbackEffects, broken: list[str]) -> list[Effect]:
    effects = effects_of(EffectKind.ACCESS, [f"{space}: {text}" for text in found.wider_access])
    effects += effects_of(EffectKind.BREAKAGE, [f"{space}: {text}" for text in (*found.breakages, *broken)])
    if found.fields_dropped:
        effects.append(Effect(EffectKind.FIELDS, f"documents of {space} lose {', '.join(found.fields_dropped)}"))
    if found.fields_reset:
        text = f"documents of {space} do not get back the values of {', '.join(found.fields_reset)}"
        effects.append(Effect(EffectKind.FIELDS, text))
    if found.work_cancelled:
        needed = ", ".join(found.work_cancelled)
        text = f"documents of {space} lose the pending alarms, asks and flows that the earlier code lacks: {needed}"
        effects.append(Effect(EffectKind.PENDING, text))
    return effects
