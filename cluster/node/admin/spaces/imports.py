"""Imports documents and their files, one batch or chunk per call. `cluster.tools.transfer` is the client.

The calls are stateless and idempotent, so the client can repeat any of them on any node. Each document has its own plan, so
one that needs consent does not hold up the others.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec

from cluster.documents.handlers.alarms import waits_of
from cluster.documents.runtime import CONSTRUCT_CHANNEL
from cluster.documents.state.values.blob import FILE_BYTES_MAX, UPLOAD_DIGITS
from cluster.errors import (
    ConsentRequired,
    DocumentExists,
    InvalidRequest,
    OutcomeUnknown,
    RejectedError,
    Unavailable,
)
from cluster.foundation.consent import NO_CHANGE, Effect, EffectKind, Plan
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Failure, Kind, Operation, Reply
from cluster.ids import DocumentId, Position, check_key
from cluster.node.admin.context import AdminContext, Row, named_document
from cluster.node.admin.plans import plan_of, plan_row
from cluster.node.admin.spaces.commits import programs_of
from cluster.node.admin.spaces.markers import store_markers
from cluster.node.admin.spaces.removals import (
    creation_effects,
    may_consult,
    origin_effects,
    status_request,
    statuses_in,
    wall_ms,
)
from cluster.node.admin.spaces.transfer import fetch_code_hashes
from cluster.node.system_document import COMMAND_TIMEOUT_MS, send_until_answered
from cluster.shard.apply.drafts import NO_PARAMETERS
from cluster.shard.apply.imports import ImportOrder
from cluster.shard.model.entries import RULES, TOMBSTONES, importer_of
from cluster.shard.model.failed_commands import decode_failures
from cluster.shard.model.usage import ACCOUNTS
from cluster.shard.reads.export_pages import PAGE_STATUSES, KeyStatus, Status, digest_of

DOCUMENTS_MAX: Final = 512
"""The maximum number of documents in one call."""

_LATE: Final = failure_of(Unavailable("the shard's leader did not respond in time"))
_Statuses = dict[str, KeyStatus | Failure]


def _check_importable(space: str) -> None:
    if space == ACCOUNTS:
        raise InvalidRequest("cannot import into the built-in space for accounts")


async def import_documents(context: AdminContext, request: Row, principal: str) -> Row:
    """AdminService.ImportDocuments. It makes one attempt for each document, and leaves retries to the client."""
    space = request["space"]
    is_preview = bool(request.get("previewed"))  # a gateway of release 0.8 omits this field and `erased`
    documents = request["previewed" if is_preview else "documents"]
    if len(documents) > DOCUMENTS_MAX:
        raise InvalidRequest(f"at most {DOCUMENTS_MAX} documents can be imported in one call")
    if not is_preview:
        wanted = {each["code_hash"] for each in documents if each["state"] not in (b"", *TOMBSTONES)}
        if unknown := wanted - await fetch_code_hashes(context, space, wanted):
            raise InvalidRequest(f"the code {min(unknown).hex()[:64]} was never deployed to the space {space}")
    _check_importable(space)
    operations = [_operation(number, space, each, principal) for number, each in enumerate(documents, 1)]
    keys = [each.key for each in operations]
    statuses = await _ask_statuses(context, space, keys, principal)
    origins = statuses
    source_space = request.get("source_space", "")
    if source_space != space and may_consult(context, source_space, principal):
        origins = await _ask_statuses(context, source_space, keys, principal)

    results: dict[int, Row] = {}
    for operation, document in zip(operations, documents, strict=True):
        own = statuses[operation.key]
        origin = origins[operation.key]
        if isinstance(own, Failure):
            results[operation.id] = _failed(own)
        elif isinstance(origin, Failure):
            results[operation.id] = _failed(origin)
        elif result := await _prepare(context, operation, document, own, origin):
            results[operation.id] = result
        elif is_preview and not (operation.dry_run and _knows_dry_runs(context)):
            results[operation.id] = {"existed": bool(operation.dry_run)}

    remaining = [each for each in operations if each.id not in results]
    for operation, reply in zip(remaining, await _ask_all(context, remaining), strict=True):
        results[operation.id] = _result(operation, reply, statuses[operation.key])
    erased = {} if is_preview else request.get("erased", {})
    await store_markers(context, space, erased)
    return {"results": [results[each.id] for each in operations], "principal": principal, "erased_stored": bool(erased)}


def _knows_dry_runs(context: AdminContext) -> bool:
    """Whether every possible leader does. One of release 0.8 would import the document."""
    return RULES[context.core.metadata.log_version].holds_imports


async def _ask_all(context: AdminContext, operations: list[Operation]) -> list[Reply]:
    """Send operations once, and return a reply for each."""
    replies = {each.id: each for each in await context.ask_batch(operations, COMMAND_TIMEOUT_MS)} if operations else {}
    return [replies.get(each.id) or Reply(each.id, failure=_LATE) for each in operations]


async def _ask_statuses(context: AdminContext, space: str, keys: Sequence[str], principal: str) -> _Statuses:
    """Ask for the keys of each shard together, and then separately for those that a leader has omitted."""
    if context.core.metadata.find_space(space) is None:  # the import that is previewed would create it
        return dict.fromkeys(keys, KeyStatus(""))
    by_shard = defaultdict(list)
    shard_of = context.core.routing.shard_of
    for key in keys:
        by_shard[shard_of(space, key)].append(key)
    groups = [each[at : at + PAGE_STATUSES] for each in by_shard.values() for at in range(0, len(each), PAGE_STATUSES)]
    found = await _ask_groups(context, space, groups, principal)
    return found | await _ask_groups(context, space, [[key] for key in keys if key not in found], principal)


async def _ask_groups(context: AdminContext, space: str, groups: list[list[str]], principal: str) -> _Statuses:
    """Send one request for each group of keys. The result has at least the first key of each."""
    requests = [status_request(at, DocumentId(space, key), principal, more) for at, (key, *more) in enumerate(groups, 1)]
    found: _Statuses = {}
    for group, reply in zip(groups, await _ask_all(context, requests), strict=True):
        if reply.failure is _LATE:
            found |= dict.fromkeys(group, _LATE)
        elif reply.failure is not None:
            found[group[0]] = reply.failure
        else:
            first, *others = statuses_in(reply.payload)
            found[group[0]] = first
            found |= {each.key: each for each in others}
    return found


async def _prepare(
    context: AdminContext, operation: Operation, document: Row, status: KeyStatus, origin: KeyStatus
) -> Row | None:
    """Return the result for a document, or None if its operation is to be sent."""
    if status.status is Status.EXISTS:
        if operation.kind == Kind.CREATE:
            return await _compare_arguments(context, operation, status)
        operation.dry_run = 1  # the leader only compares the states, even if the document is erased meanwhile
        return None
    if document["state"] in TOMBSTONES:
        return None

    plan = _plan_import(context, operation, document, status, origin)
    try:
        plan.check(document.get("consent", ""))
    except ConsentRequired as error:
        return {"reason": error.reason, "message": error.message, "plan": plan_row(plan)}
    return None


def _plan_import(context: AdminContext, operation: Operation, document: Row, status: KeyStatus, origin: KeyStatus) -> Plan:
    effects = creation_effects(status)
    if document["index"]:  # only an exported state has been a document before
        taken_at = Position(0, document["index"])
        effects += origin_effects(status, taken_at) + origin_effects(origin, taken_at)
    due_ms = waits_of(document["state"]).due_ms
    if due_ms is not None and due_ms <= wall_ms(context) and not document["frozen"]:
        effects.append(Effect(EffectKind.OVERDUE, "overdue alarms and timeouts fire at once, and may have fired elsewhere"))
    if not effects:
        return NO_CHANGE
    content = digest_of(document["state"] or document["arguments"])
    return plan_of(context, "ImportDocuments", [operation.space, operation.key, content], effects)


async def _compare_arguments(context: AdminContext, operation: Operation, status: KeyStatus) -> Row:
    """Return the result for a row whose document exists. It is present only if the same arguments have created it."""
    arguments = operation.payload or NO_PARAMETERS
    if status.arguments and status.arguments != digest_of(arguments):  # the log has their canonical form
        (program,) = await programs_of(context, context.core.metadata.code_for(operation.space, operation.key))
        with suppress(RejectedError):
            arguments = await context.code.run_long(partial(program.check_sent, CONSTRUCT_CHANNEL, arguments))
    if status.arguments == digest_of(arguments):
        return {"existed": True}
    how = "was created with other arguments" if status.arguments else "its history does not show the constructor's arguments"
    message = f"{operation.space}/{operation.key} already exists, and {how}; it was left unchanged"
    return {"reason": DocumentExists.reason, "message": message}


def _operation(number: int, space: str, document: Row, principal: str) -> Operation:
    check_key(key := document["key"])
    if not document["state"]:
        return Operation(number, Kind.CREATE, space, key, principal, payload=document["arguments"])
    code = document["code_hash"].hex()
    uploads = dict(sorted(document["uploads"].items()))
    for upload in uploads.values():
        _check_upload(upload)
    failed = decode_failures(document.get("failures", b""))  # a gateway of release 0.8 omits the field
    order = ImportOrder(document["index"], code, document["state"], document["frozen"], uploads, failed)
    return Operation(number, Kind.IMPORT, space, key, principal, payload=msgspec.json.encode(order))


def _result(operation: Operation, reply: Reply, status: KeyStatus | Failure) -> Row:
    if (failure := reply.failure) is None:
        return {}
    is_known = isinstance(status, KeyStatus) and status.status is not Status.UNKNOWN
    if failure.reason == DocumentExists.reason and operation.kind == Kind.CREATE and is_known:
        return _failed(failure) | {"retryable": True}  # it was created just now, so the next attempt compares the arguments
    if failure.reason == DocumentExists.reason and (operation.kind == Kind.CREATE or "same" in failure.details):
        return {"existed": True}
    return _failed(failure)


def _failed(failure: Failure) -> Row:
    retryable = failure.retryable or failure.reason == OutcomeUnknown.reason
    logged = f" (error {failure.details['error_id']} in `moot space errors`)" if failure.details.get("error_id") else ""
    return {"reason": failure.reason, "message": failure.message + logged, "retryable": retryable}


def _check_upload(upload: str) -> None:
    if not re.fullmatch(f"[0-9a-f]{{{UPLOAD_DIGITS}}}", upload):
        raise InvalidRequest(f"the upload ID must have {UPLOAD_DIGITS} hexadecimal digits")


async def import_file(context: AdminContext, request: Row) -> Row:
    """AdminService.ImportFile."""
    document = named_document(request)
    size = request["size"]
    offset = request["offset"]
    data = request["data"]
    _check_upload(request["upload"])
    if not data or not offset + len(data) <= size <= FILE_BYTES_MAX:
        raise InvalidRequest(f"the chunk must be part of a file of at most {FILE_BYTES_MAX} bytes")
    await fetch_code_hashes(context, document.space, set())
    _check_importable(document.space)

    async def send(at: int, chunk: bytes) -> None:
        operation = Operation(1, Kind.UPLOAD, *document, importer_of(document.space), request["upload"], chunk)
        operation.size = size
        operation.offset = at
        await send_until_answered(context.ask, operation, keyed=False)

    if offset == 0:
        await send(-1, b"")
    await send(offset, data)
    if offset + len(data) == size:
        await send(size, b"")
    return {}
