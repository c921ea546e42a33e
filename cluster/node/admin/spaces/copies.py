"""Forks and restores documents: the calls that write a whole state, and their plans.

A plan lists the removals that the state would undo: a deletion, an erasure, a principal's loss of access, or the pending work
that would end one. It is computed just before the command. A removal in between is lost like any concurrent write, unless the
request names the position that it expects.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.documents.execution.copied_state import NO_STATE, check_expiries, disarm, work_lacked
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.execution.readmission import STRANGER, Readmissions, as_restored, restricts_access
from cluster.documents.execution.repairs import RepairOrder, WholeState
from cluster.documents.runtime import RESTORE_CHANNEL
from cluster.errors import DocumentFrozen, InvalidName, InvalidRequest
from cluster.foundation.consent import NO_CHANGE, Effect, EffectKind, Plan, effects_of
from cluster.foundation.humanize import counted, some_of
from cluster.foundation.session.identity import IDENTITY_BYTES
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import DocumentId, Position, Principal
from cluster.node.admin.context import AdminContext, Row
from cluster.node.admin.plans import plan_of, plan_row
from cluster.node.admin.spaces.commits import programs_of
from cluster.node.admin.spaces.documents import document_to_change, position_in, send_order
from cluster.node.admin.spaces.removals import creation_effects, fetch_status, may_consult, origin_effects, wall_ms
from cluster.node.admin.spaces.transfer import export_documents
from cluster.node.system_document import send_until_answered
from cluster.shard.apply.forks import ForkOrder, deployed_code
from cluster.shard.model.entries import RULES
from cluster.shard.reads.export_pages import Status

_NO_POSITION: Final = {"epoch": 0, "index": 0}


async def fork_document(context: AdminContext, request: Row, principal: str) -> Row:
    """AdminService.ForkDocument. Raises ClusterError; nothing is changed unless it is OutcomeUnknown."""
    document = document_to_change(request)
    order = await _fork_order(context, document, request)
    plan = await _plan_fork(context, document, request, principal)
    plan.check(request.get("consent", ""))
    return await send_order(context, Kind.FORK, document, principal, order)


async def restore_document(context: AdminContext, request: Row, principal: str) -> Row:
    """AdminService.RestoreDocument. Raises ClusterError; nothing is changed unless it is OutcomeUnknown."""
    document = document_to_change(request)
    dry_run = request["dry_run"]
    key = request["idempotency_key"]
    if len(key) != IDENTITY_BYTES:
        raise InvalidRequest(f"the idempotency key must be {IDENTITY_BYTES} bytes long")
    with_alarms = request["with_alarms"]
    if with_alarms and request["without_alarms"]:
        raise InvalidRequest("`with_alarms` and `without_alarms` are mutually exclusive")

    operation = Operation(1, Kind.FORK, *document, principal)
    operation.dry_run = int(dry_run)
    if request["create"]:
        fork = await _fork_order(context, document, request)
        operation.payload = msgspec.json.encode(replace(fork, alarms=with_alarms))
        plan = await _plan_fork(context, document, request, principal)
    else:
        state = WholeState(request["code_hash"].hex(), _state_of(request), tuple(request["kept_fields"]), alarms=with_alarms)
        if with_alarms and request["source"] == str(document) and RULES[context.core.metadata.log_version].awaits_failures:
            state = replace(state, position=position_in(request["position"]))
        operation.kind = Kind.REPAIR
        operation.channel = RESTORE_CHANNEL
        operation.payload = msgspec.json.encode(
            RepairOrder([], request["reason"], position_in(request["expected"]), request["thaw"], state)
        )
        plan = await _plan_restore(context, document, request, principal)

    if not dry_run:
        plan.check(request.get("consent", ""))
    reply = await send_until_answered(context.ask, operation, keyed=not dry_run, entropy=lambda size: key)
    if dry_run:
        return {"position": None, "with_alarms": with_alarms, "plan": plan_row(plan)}
    return {"position": {"epoch": reply.epoch, "index": reply.index}, "with_alarms": with_alarms}


def _state_of(request: Row) -> bytes:
    """Return the state of a fork or restore, as its shard's leader should see it. Raises InvalidRequest."""
    state: bytes = request["state"]
    if request["without_alarms"]:
        return disarm(state)
    return state


async def _fork_order(context: AdminContext, document: DocumentId, request: Row) -> ForkOrder:
    """Build the payload of a fork. Raises InvalidRequest if its code was never deployed to the document's space."""
    position = request["position"] or _NO_POSITION
    revision = (position["epoch"], position["index"])
    order = ForkOrder(request["source"], revision, request["seen_by"], request["code_hash"].hex(), _state_of(request))
    metadata = context.core.metadata
    if deployed_code(order, document.space, metadata) is None:
        await context.system_document.catch_up()  # the code may have just been deployed through another node
        metadata.space(document.space)
        if deployed_code(order, document.space, metadata) is None:
            raise InvalidRequest(f"the code of {order.source} was never deployed to the space {document.space}")
    return order


# -- plans -----------------------------------------------------------------------------------------------------------------


async def _plan_fork(context: AdminContext, document: DocumentId, request: Row, principal: str) -> Plan:
    """Return the plan of creating a document from a state, which is compared with the current state of its source."""
    status = await fetch_status(context, document, principal)
    if status.status is Status.EXISTS:
        return NO_CHANGE  # the leader rejects the request, or recognizes a retry

    effects = creation_effects(status) + _pending_work_effects(context, request, NO_STATE)
    source = _source_of(context, request, principal)
    if source is not None:
        effects += origin_effects(await fetch_status(context, source, principal), _taken_at(request))
    if source != document and request["source"].partition("/")[2] == document.key:
        effects += origin_effects(status, Position(0, _taken_at(request).index))  # an earlier copy may have been erased

    if source is None or (current := await _current_of(context, source, principal)) is None:
        return _plan(context, document, request, effects)
    if "problem" in current:
        effects.append(Effect(EffectKind.ACCESS, "users may regain access, because the source has no state to compare with"))
        return _plan(context, document, request, effects)
    current["state"] = disarm(current["state"])  # a fork has no links, so the source is judged without its own
    found = await _readmissions(context, document, request["code_hash"], disarm(request["state"]), current)
    return _plan(context, document, request, effects, found)


async def _plan_restore(context: AdminContext, document: DocumentId, request: Row, principal: str) -> Plan:
    """Return the plan of replacing the fields of a document."""
    current = await _current_of(context, document, principal)
    if current is None:
        return NO_CHANGE  # the leader rejects the request, or recognizes a retry
    if "problem" in current:
        raise DocumentFrozen(f"cannot read {document}: {current['problem']}")

    effects = _pending_work_effects(context, request, current["state"])
    if (source := _source_of(context, request, principal)) is not None:
        effects += origin_effects(await fetch_status(context, source, principal), _taken_at(request))

    state = disarm(request["state"])
    if current["code_hash"] == request["code_hash"]:
        state = as_restored(state, current["state"], request["kept_fields"])
    found = await _readmissions(context, document, request["code_hash"], state, current)
    return _plan(context, document, request, effects, found)


def _plan(
    context: AdminContext, document: DocumentId, request: Row, effects: list[Effect], found: Readmissions | None = None
) -> Plan:
    """Build a plan. Its digest omits the state, which differs between attempts if overdue alarms have run on it."""
    regaining: list[Principal] = []
    if found is not None:
        effects = effects + effects_of(EffectKind.ACCESS, _describe(found))
        regaining = found.admitted + found.promoted
    if not effects:
        return NO_CHANGE
    subject = [document, request["source"], _taken_at(request), list(map(str, regaining))]
    return plan_of(context, "RestoreDocument", subject, effects)


def _pending_work_effects(context: AdminContext, request: Row, current: bytes) -> list[Effect]:
    """Return the effect of omitting a state's asks, flows and messages. Raises InvalidRequest if its alarms need a choice."""
    if request["without_alarms"]:
        return []
    check_expiries(request["state"], current, wall_ms(context), with_alarms=request.get("with_alarms", False))
    omitted = sorted({*work_lacked(request["state"], current), *request.get("omitted_work", ())})
    if not omitted:
        return []
    return [Effect(EffectKind.ACCESS, f"pending work is omitted, which may end someone's access: {some_of(omitted)}")]


def _source_of(context: AdminContext, request: Row, principal: str) -> DocumentId | None:
    """Return the document from which a state was taken, if its space is here and the caller owns it."""
    with suppress(InvalidName):
        source = DocumentId.parse(request["source"])
        if may_consult(context, source.space, principal):
            return source
    return None


def _taken_at(request: Row) -> Position:
    return Position(**(request.get("taken_at") or request["position"] or _NO_POSITION))


async def _current_of(context: AdminContext, document: DocumentId, principal: str) -> Row | None:
    """Return a document as an export has it, or None if it does not exist."""
    page = await export_documents(context, document._asdict() | {"page_token": "", "limit": 0}, principal)
    return next(iter(page["documents"]), None)


async def _readmissions(
    context: AdminContext, document: DocumentId, code_hash: bytes, state: bytes, current: Row
) -> Readmissions | None:
    """Compare a state with an exported document in slices, between which the node serves its clients.

    Returns None if their code admits everyone to everything, or if the leader will reject the state's code.
    """
    if all(each.code_hash != code_hash for each in context.core.metadata.space(document.space).all_deployments):
        return None
    program, current_program = await programs_of(context, code_hash, current["code_hash"])
    assert isinstance(program, DocumentProgram), "the system document is never copied"
    assert isinstance(current_program, DocumentProgram), "nor is it exported"
    if not (restricts_access(program) or restricts_access(current_program)):
        return None

    found = await context.code.run_long(lambda: Readmissions(document, (program, state), (current_program, current["state"])))
    while not found.has_ended:
        await context.code.run_long(found.advance)
        await asyncio.sleep(0)
    return found


def _describe(found: Readmissions) -> list[str]:
    lines = []
    if found.admitted:
        lines.append(f"the gate admits again: {_names(found.admitted)}")
    if found.promoted:
        lines.append(f"a policy admits again: {_names(found.promoted)}")
    if found.deciders:
        lines.append(f"access follows other documents again: {some_of(found.deciders)}")
    if found.unchecked:
        lines.append(f"the policies are too slow to check whether {counted(len(found.unchecked), 'principal')} regain access")
    return lines


def _names(principals: Sequence[Principal]) -> str:
    return some_of(["anyone" if each is STRANGER else str(each) for each in principals])
