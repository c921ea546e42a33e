"""Errors over gRPC: the status code of each class of `cluster.errors`, and the two forms in which clients get an error.

A unary call or a watch ends with a gRPC status. Its details hold a google.rpc.ErrorInfo, then a RetryInfo if the same request
may be sent again, and a BadRequest if one field is wrong. An operation of a session gets an Error message. Both forms have
reason, retryable, applied, retry_after_ms and the error's own details.

Invariant: the text of an unexpected exception never reaches a client. The client gets an error id, and the log has the text.
"""

from __future__ import annotations

import logging
import re
import secrets
from collections.abc import Mapping
from typing import Any, Final, NoReturn
from urllib.parse import quote, unquote

import grpc
from google.protobuf.message import Message
from google.rpc import error_details_pb2, status_pb2  # type: ignore[import-untyped]
from grpc_status import rpc_status

from cluster import errors
from cluster.errors import ClusterError
from cluster.http2.call import Call
from cluster.http2.messages import MESSAGE_SAFE, CallFailed
from cluster.http2.status import Metadata, StatusCode
from cluster.logs import log_event, named
from cluster.session.failures import failure_of
from cluster.session.operations import Failure
from cluster.session.trace_context import Fields, parent_of, trace_id, traceparent_in
from cluster.v1 import documents_pb2 as wire

logger = logging.getLogger(__name__)

DOMAIN: Final = "moot"
MESSAGE_BYTES_MAX: Final = 2304
"""Of the text of a status as it travels: percent-encoded beyond ASCII. The details have a copy."""
DETAIL_BYTES_MAX: Final = 1024
DETAILS_BYTES_MAX: Final = 1400
"""Of one detail, and of all. With the text they stay below the 8 KiB of headers that clients commonly accept. A client that
gets more reports RESOURCE_EXHAUSTED in place of the error.
"""
JSON_DETAILS: Final = ("arguments", "names")
"""Of a refusal. Half of their JSON would be of no use."""
FIELD_BYTES_MAX: Final = 200
"""Of what a BadRequest says of its field."""
CALLS_RETRY_MS: Final = 100
DEADLINE: Final = "deadline"
"""The detail of an error that came because the caller's time was up."""
QUOTAS: Final = frozenset(("frame_bytes_max", "watches_max", "watches_per_stream_max"))
"""Limits of a connection, not of a field of the request."""

CODES: Final[dict[type[ClusterError], grpc.StatusCode]] = {
    errors.ClusterError: grpc.StatusCode.INTERNAL,
    errors.RetryableError: grpc.StatusCode.UNAVAILABLE,
    errors.NotLeader: grpc.StatusCode.UNAVAILABLE,
    errors.StaleRoute: grpc.StatusCode.UNAVAILABLE,
    errors.Unavailable: grpc.StatusCode.UNAVAILABLE,
    errors.LeaderOutOfReach: grpc.StatusCode.UNAVAILABLE,
    errors.Overloaded: grpc.StatusCode.RESOURCE_EXHAUSTED,
    errors.StorageFull: grpc.StatusCode.RESOURCE_EXHAUSTED,
    errors.Transferring: grpc.StatusCode.UNAVAILABLE,
    errors.ChangePending: grpc.StatusCode.UNAVAILABLE,
    errors.LearnerBehind: grpc.StatusCode.UNAVAILABLE,
    errors.StaleConfiguration: grpc.StatusCode.ABORTED,
    errors.StaleRegistry: grpc.StatusCode.ABORTED,
    errors.SequenceGap: grpc.StatusCode.ABORTED,
    errors.TokenExpired: grpc.StatusCode.UNAUTHENTICATED,
    errors.CodeMissing: grpc.StatusCode.UNAVAILABLE,
    errors.RejectedError: grpc.StatusCode.INVALID_ARGUMENT,
    errors.InvalidName: grpc.StatusCode.INVALID_ARGUMENT,
    errors.InvalidRequest: grpc.StatusCode.INVALID_ARGUMENT,
    errors.InvalidPayload: grpc.StatusCode.INVALID_ARGUMENT,
    errors.InvalidArguments: grpc.StatusCode.INVALID_ARGUMENT,
    errors.InvalidPatch: grpc.StatusCode.INVALID_ARGUMENT,
    errors.TooLarge: grpc.StatusCode.INVALID_ARGUMENT,
    errors.UnknownSpace: grpc.StatusCode.NOT_FOUND,
    errors.UnknownChannel: grpc.StatusCode.NOT_FOUND,
    errors.UnknownRoute: grpc.StatusCode.NOT_FOUND,
    errors.UnknownShard: grpc.StatusCode.NOT_FOUND,
    errors.UnknownNode: grpc.StatusCode.NOT_FOUND,
    errors.UnknownDocument: grpc.StatusCode.NOT_FOUND,
    errors.UnknownBlob: grpc.StatusCode.NOT_FOUND,
    errors.UploadLost: grpc.StatusCode.ABORTED,
    errors.FileGone: grpc.StatusCode.NOT_FOUND,
    errors.DocumentDeleted: grpc.StatusCode.NOT_FOUND,
    errors.DocumentExists: grpc.StatusCode.ALREADY_EXISTS,
    errors.DocumentFrozen: grpc.StatusCode.FAILED_PRECONDITION,
    errors.BalanceExhausted: grpc.StatusCode.FAILED_PRECONDITION,
    errors.AskClosed: grpc.StatusCode.FAILED_PRECONDITION,
    errors.NotArmed: grpc.StatusCode.FAILED_PRECONDITION,
    errors.ConnectionUnchanged: grpc.StatusCode.FAILED_PRECONDITION,
    errors.PermissionDenied: grpc.StatusCode.PERMISSION_DENIED,
    errors.Unauthenticated: grpc.StatusCode.UNAUTHENTICATED,
    errors.KeyReused: grpc.StatusCode.FAILED_PRECONDITION,
    errors.PositionRewound: grpc.StatusCode.FAILED_PRECONDITION,
    errors.PositionMoved: grpc.StatusCode.ABORTED,
    errors.HistoryTrimmed: grpc.StatusCode.OUT_OF_RANGE,
    errors.NoReplica: grpc.StatusCode.FAILED_PRECONDITION,
    errors.InvalidMove: grpc.StatusCode.FAILED_PRECONDITION,
    errors.InvalidSplit: grpc.StatusCode.FAILED_PRECONDITION,
    errors.NodeDown: grpc.StatusCode.FAILED_PRECONDITION,
    errors.NodeAlive: grpc.StatusCode.FAILED_PRECONDITION,
    errors.QuorumStands: grpc.StatusCode.FAILED_PRECONDITION,
    errors.LossIncomplete: grpc.StatusCode.FAILED_PRECONDITION,
    errors.NothingSurvives: grpc.StatusCode.FAILED_PRECONDITION,
    errors.NodeHolds: grpc.StatusCode.FAILED_PRECONDITION,
    errors.UnderMaintenance: grpc.StatusCode.FAILED_PRECONDITION,
    errors.InvalidBundle: grpc.StatusCode.INVALID_ARGUMENT,
    errors.InvalidSetting: grpc.StatusCode.INVALID_ARGUMENT,
    errors.AnsweredError: grpc.StatusCode.FAILED_PRECONDITION,
    errors.HandlerRefused: grpc.StatusCode.FAILED_PRECONDITION,
    errors.HandlerFailed: grpc.StatusCode.INTERNAL,
    errors.BudgetExceeded: grpc.StatusCode.FAILED_PRECONDITION,
    errors.Poisoned: grpc.StatusCode.FAILED_PRECONDITION,
    errors.OutcomeUnknown: grpc.StatusCode.UNKNOWN,
    errors.OperatorError: grpc.StatusCode.INTERNAL,
    errors.StorageError: grpc.StatusCode.INTERNAL,
    errors.StorageDamaged: grpc.StatusCode.DATA_LOSS,
    errors.FormatTooNew: grpc.StatusCode.FAILED_PRECONDITION,
    errors.DirectoryInUse: grpc.StatusCode.FAILED_PRECONDITION,
    errors.SyncFailed: grpc.StatusCode.INTERNAL,
    errors.LogLost: grpc.StatusCode.DATA_LOSS,
    errors.IdentityFenced: grpc.StatusCode.FAILED_PRECONDITION,
    errors.NodeRemoved: grpc.StatusCode.FAILED_PRECONDITION,
    errors.InvitationInvalid: grpc.StatusCode.FAILED_PRECONDITION,
    errors.ClockSkewed: grpc.StatusCode.FAILED_PRECONDITION,
    errors.ReleaseMismatch: grpc.StatusCode.FAILED_PRECONDITION,
    errors.ApplyHalted: grpc.StatusCode.INTERNAL,
    errors.ArchiveDamaged: grpc.StatusCode.DATA_LOSS,
    errors.WrongCluster: grpc.StatusCode.FAILED_PRECONDITION,
    errors.ConfigurationInvalid: grpc.StatusCode.INVALID_ARGUMENT,
}

_CODE_BY_REASON: Final = {error.reason: code for error, code in CODES.items()}
_NUMBERS: Final[dict[grpc.StatusCode, int]] = {status: status.value[0] for status in grpc.StatusCode}
_APPLIED: Final[dict[str, wire.Applied.ValueType]] = {
    "no": wire.APPLIED_NO,
    "yes": wire.APPLIED_YES,
    "unknown": wire.APPLIED_UNKNOWN,
}


class FailedCall(Exception):
    """Raised to carry a failure of the backend, unchanged, to `calls.end`."""

    def __init__(self, failure: Failure) -> None:
        super().__init__(failure.message)
        self.failure = failure


def internal_failure(error: BaseException, what: str, metadata: Fields = ()) -> Failure:
    """The failure for an unexpected exception: the log gets all of it, the client only an id. metadata: of the call."""
    error_id = secrets.token_hex(8)
    parent = parent_of(traceparent_in(metadata))
    trace = "" if parent is None else trace_id(parent.context)
    logger.error(
        f"internal {named(trace)} in %(method)s",
        log_event("internal_error", request=error_id, trace=trace, method=what),
        exc_info=error,
    )
    return Failure("INTERNAL", f"internal error {error_id}", False, "unknown", 0, {"error_id": error_id})


def code_of(failure: Failure) -> grpc.StatusCode:
    """The gRPC status code. For an unknown reason, of a newer release, it follows from `retryable` and `applied`."""
    if DEADLINE in failure.details:
        return grpc.StatusCode.DEADLINE_EXCEEDED
    if failure.reason == errors.TooLarge.reason and failure.details.get("limit") in QUOTAS:
        return grpc.StatusCode.RESOURCE_EXHAUSTED
    code = _CODE_BY_REASON.get(failure.reason)
    if code is not None:
        return code
    if failure.retryable:
        return grpc.StatusCode.UNAVAILABLE
    return grpc.StatusCode.INTERNAL if failure.applied == "no" else grpc.StatusCode.UNKNOWN


def fill_error(error: wire.Error, failure: Failure) -> None:
    """Fill the Error message of a reply or delta."""
    error.code = _NUMBERS[code_of(failure)]
    error.reason = failure.reason
    error.message = failure.message
    error.retryable = failure.retryable
    error.applied = _APPLIED.get(failure.applied, wire.APPLIED_UNKNOWN)
    error.retry_after_ms = failure.retry_after_ms
    if failure.details:
        error.details.update(failure.details)


async def abort(context: Call, failure: Failure) -> NoReturn:
    """End the RPC with the failure's status. Raises grpc's abort exception, as its abort does."""
    status = status_of(failure)
    await context.abort(status.code, status.details, status.trailing_metadata)


def status_of(failure: Failure) -> Any:
    """The `grpc.Status` of a failed call."""
    metadata = _fitting(failure.details)
    metadata["retryable"] = "true" if failure.retryable else "false"
    metadata["applied"] = failure.applied
    metadata["retry_after_ms"] = str(failure.retry_after_ms)
    details: list[Message] = [error_details_pb2.ErrorInfo(reason=failure.reason, domain=DOMAIN, metadata=metadata)]
    message = _sendable(failure.message)
    if failure.retryable:
        retry = error_details_pb2.RetryInfo()
        retry.retry_delay.FromMilliseconds(failure.retry_after_ms)
        details.append(retry)
    code = code_of(failure)
    field = failure.details.get("field") or failure.details.get("argument")
    if field and code is grpc.StatusCode.INVALID_ARGUMENT:
        wrong = error_details_pb2.BadRequest()
        wrong.field_violations.add(field=_cut(field, FIELD_BYTES_MAX), description=_cut(message, FIELD_BYTES_MAX))
        details.append(wrong)
    status = status_pb2.Status(code=_NUMBERS[code], message=message)
    for detail in details:
        status.details.add().Pack(detail)
    return rpc_status.to_status(status)


class Doubted(CallFailed):
    """A call whose caller has not proven to have an account. error: what it is told."""

    def __init__(self, error: ClusterError) -> None:
        super().__init__(StatusCode(code_of(failure_of(error)).value[0]), error.message)
        self.error = error


def explained(failed: CallFailed) -> Metadata:
    """The trailers of a call that the server ended itself. None for one that breaks the rules of gRPC."""
    error: ClusterError
    if isinstance(failed, Doubted):
        error = failed.error
    elif failed.bound == "message_time":
        error = errors.InvalidRequest(failed.details)
    elif failed.code is StatusCode.DEADLINE_EXCEEDED:
        error = errors.OutcomeUnknown(failed.details, deadline="exceeded")
    elif failed.bound in ("calls_max", "unfinished_bytes"):
        error = errors.Overloaded(failed.details, retry_after_ms=CALLS_RETRY_MS, limit=failed.bound)
    elif failed.bound:
        error = errors.TooLarge(failed.details, limit="frame_bytes_max")
    else:
        return ()
    metadata: Metadata = status_of(failure_of(error)).trailing_metadata
    return metadata


def _sendable(text: str) -> str:
    """As much of a text as may travel as the message of a status."""
    spelt = quote(text[:MESSAGE_BYTES_MAX], safe=MESSAGE_SAFE, errors="replace")[:MESSAGE_BYTES_MAX]
    return unquote(re.sub("%.?$", "", spelt), errors="ignore")


def _cut(text: str, bytes_max: int) -> str:
    return text.encode(errors="replace")[:bytes_max].decode(errors="ignore")


def _fitting(details: Mapping[str, str]) -> dict[str, str]:
    """Details that fit into trailers together. The longest are cut, or left out if they are JSON."""
    fitting: dict[str, str] = {}
    room, left = DETAILS_BYTES_MAX, len(details)
    for name, value in sorted(details.items(), key=lambda detail: len(detail[1])):
        text = _cut(value, min(DETAIL_BYTES_MAX, room // left))
        left -= 1
        if text == value or name not in JSON_DETAILS:
            fitting[name] = text
            room -= len(text.encode())
    return fitting
