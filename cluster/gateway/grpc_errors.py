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
from typing import Final
from urllib.parse import quote, unquote

from google.protobuf.message import Message
from google.rpc import error_details_pb2, status_pb2  # type: ignore[import-untyped]

from cluster import errors
from cluster.errors import ClusterError
from cluster.http2.messages import MESSAGE_SAFE, CallFailed, Outcome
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

CODES: Final[dict[type[ClusterError], StatusCode]] = {
    errors.ClusterError: StatusCode.INTERNAL,
    errors.RetryableError: StatusCode.UNAVAILABLE,
    errors.NotLeader: StatusCode.UNAVAILABLE,
    errors.StaleRoute: StatusCode.UNAVAILABLE,
    errors.Unavailable: StatusCode.UNAVAILABLE,
    errors.LeaderOutOfReach: StatusCode.UNAVAILABLE,
    errors.Overloaded: StatusCode.RESOURCE_EXHAUSTED,
    errors.StorageFull: StatusCode.RESOURCE_EXHAUSTED,
    errors.Transferring: StatusCode.UNAVAILABLE,
    errors.ChangePending: StatusCode.UNAVAILABLE,
    errors.LearnerBehind: StatusCode.UNAVAILABLE,
    errors.StaleConfiguration: StatusCode.ABORTED,
    errors.StaleRegistry: StatusCode.ABORTED,
    errors.SequenceGap: StatusCode.ABORTED,
    errors.TokenExpired: StatusCode.UNAUTHENTICATED,
    errors.CodeMissing: StatusCode.UNAVAILABLE,
    errors.RejectedError: StatusCode.INVALID_ARGUMENT,
    errors.InvalidName: StatusCode.INVALID_ARGUMENT,
    errors.InvalidRequest: StatusCode.INVALID_ARGUMENT,
    errors.InvalidPayload: StatusCode.INVALID_ARGUMENT,
    errors.InvalidArguments: StatusCode.INVALID_ARGUMENT,
    errors.InvalidPatch: StatusCode.INVALID_ARGUMENT,
    errors.TooLarge: StatusCode.INVALID_ARGUMENT,
    errors.UnknownSpace: StatusCode.NOT_FOUND,
    errors.UnknownChannel: StatusCode.NOT_FOUND,
    errors.UnknownRoute: StatusCode.NOT_FOUND,
    errors.UnknownShard: StatusCode.NOT_FOUND,
    errors.UnknownNode: StatusCode.NOT_FOUND,
    errors.UnknownDocument: StatusCode.NOT_FOUND,
    errors.UnknownBlob: StatusCode.NOT_FOUND,
    errors.UploadLost: StatusCode.ABORTED,
    errors.FileGone: StatusCode.NOT_FOUND,
    errors.DocumentDeleted: StatusCode.NOT_FOUND,
    errors.DocumentExists: StatusCode.ALREADY_EXISTS,
    errors.DocumentFrozen: StatusCode.FAILED_PRECONDITION,
    errors.BalanceExhausted: StatusCode.FAILED_PRECONDITION,
    errors.AskClosed: StatusCode.FAILED_PRECONDITION,
    errors.NotArmed: StatusCode.FAILED_PRECONDITION,
    errors.ConnectionUnchanged: StatusCode.FAILED_PRECONDITION,
    errors.PermissionDenied: StatusCode.PERMISSION_DENIED,
    errors.Unauthenticated: StatusCode.UNAUTHENTICATED,
    errors.KeyReused: StatusCode.FAILED_PRECONDITION,
    errors.PositionRewound: StatusCode.FAILED_PRECONDITION,
    errors.PositionMoved: StatusCode.ABORTED,
    errors.HistoryTrimmed: StatusCode.OUT_OF_RANGE,
    errors.NoReplica: StatusCode.FAILED_PRECONDITION,
    errors.InvalidMove: StatusCode.FAILED_PRECONDITION,
    errors.InvalidSplit: StatusCode.FAILED_PRECONDITION,
    errors.NodeDown: StatusCode.FAILED_PRECONDITION,
    errors.NodeAlive: StatusCode.FAILED_PRECONDITION,
    errors.NotHalted: StatusCode.FAILED_PRECONDITION,
    errors.CommandApplied: StatusCode.FAILED_PRECONDITION,
    errors.IsolationUnsafe: StatusCode.FAILED_PRECONDITION,
    errors.QuorumStands: StatusCode.FAILED_PRECONDITION,
    errors.LossIncomplete: StatusCode.FAILED_PRECONDITION,
    errors.NothingSurvives: StatusCode.FAILED_PRECONDITION,
    errors.ForeignArchive: StatusCode.FAILED_PRECONDITION,
    errors.NodeHolds: StatusCode.FAILED_PRECONDITION,
    errors.UnderMaintenance: StatusCode.FAILED_PRECONDITION,
    errors.InvalidBundle: StatusCode.INVALID_ARGUMENT,
    errors.InvalidSetting: StatusCode.INVALID_ARGUMENT,
    errors.AnsweredError: StatusCode.FAILED_PRECONDITION,
    errors.HandlerRefused: StatusCode.FAILED_PRECONDITION,
    errors.HandlerFailed: StatusCode.INTERNAL,
    errors.BudgetExceeded: StatusCode.FAILED_PRECONDITION,
    errors.Poisoned: StatusCode.FAILED_PRECONDITION,
    errors.OutcomeUnknown: StatusCode.UNKNOWN,
    errors.OperatorError: StatusCode.INTERNAL,
    errors.StorageError: StatusCode.INTERNAL,
    errors.StorageDamaged: StatusCode.DATA_LOSS,
    errors.FormatTooNew: StatusCode.FAILED_PRECONDITION,
    errors.DirectoryInUse: StatusCode.FAILED_PRECONDITION,
    errors.SyncFailed: StatusCode.INTERNAL,
    errors.LogLost: StatusCode.DATA_LOSS,
    errors.IdentityFenced: StatusCode.FAILED_PRECONDITION,
    errors.NodeRemoved: StatusCode.FAILED_PRECONDITION,
    errors.InvitationInvalid: StatusCode.FAILED_PRECONDITION,
    errors.ClockSkewed: StatusCode.FAILED_PRECONDITION,
    errors.ReleaseMismatch: StatusCode.FAILED_PRECONDITION,
    errors.ApplyHalted: StatusCode.INTERNAL,
    errors.ArchiveDamaged: StatusCode.DATA_LOSS,
    errors.WrongCluster: StatusCode.FAILED_PRECONDITION,
    errors.ConfigurationInvalid: StatusCode.INVALID_ARGUMENT,
    errors.UnsupportedPython: StatusCode.FAILED_PRECONDITION,
}

_CODE_BY_REASON: Final = {error.reason: code for error, code in CODES.items()}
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


def code_of(failure: Failure) -> StatusCode:
    """The gRPC status code. For an unknown reason, of a newer release, it follows from `retryable` and `applied`."""
    if DEADLINE in failure.details:
        return StatusCode.DEADLINE_EXCEEDED
    if failure.reason == errors.TooLarge.reason and failure.details.get("limit") in QUOTAS:
        return StatusCode.RESOURCE_EXHAUSTED
    code = _CODE_BY_REASON.get(failure.reason)
    if code is not None:
        return code
    if failure.retryable:
        return StatusCode.UNAVAILABLE
    return StatusCode.INTERNAL if failure.applied == "no" else StatusCode.UNKNOWN


def fill_error(error: wire.Error, failure: Failure) -> None:
    """Fill the Error message of a reply or delta."""
    error.code = code_of(failure)
    error.reason = failure.reason
    error.message = failure.message
    error.retryable = failure.retryable
    error.applied = _APPLIED.get(failure.applied, wire.APPLIED_UNKNOWN)
    error.retry_after_ms = failure.retry_after_ms
    if failure.details:
        error.details.update(failure.details)


def status_of(failure: Failure) -> Outcome:
    """How a failed call ends."""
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
    if field and code is StatusCode.INVALID_ARGUMENT:
        wrong = error_details_pb2.BadRequest()
        wrong.field_violations.add(field=_cut(field, FIELD_BYTES_MAX), description=_cut(message, FIELD_BYTES_MAX))
        details.append(wrong)
    status = status_pb2.Status(code=code, message=message)
    for detail in details:
        status.details.add().Pack(detail)
    return Outcome(code, message, (("grpc-status-details-bin", status.SerializeToString()),))


class UnauthenticatedCallFailed(CallFailed):
    """A call whose caller has not proven to have an account. error: what it is told."""

    def __init__(self, error: ClusterError) -> None:
        super().__init__(code_of(failure_of(error)), error.message)
        self.error = error


def explained(failed: CallFailed) -> Metadata:
    """The trailers of a call that the server ended itself. None for one that breaks the rules of gRPC."""
    error: ClusterError
    if isinstance(failed, UnauthenticatedCallFailed):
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
    return status_of(failure_of(error)).trailers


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
