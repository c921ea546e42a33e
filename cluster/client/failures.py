"""Converts protocol errors to the exception classes of cluster.errors.

A refusal that a document declares is raised as Refusal, or as the author's own class if that was passed to `connect`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, ClassVar, Final

import msgspec
from google.protobuf.message import DecodeError
from google.rpc import error_details_pb2, status_pb2  # type: ignore[import-untyped]

from cluster.client.conversion import convert_json
from cluster.documents.refusal import Refusal, refusal_of
from cluster.errors import (
    Applied,
    ClusterError,
    HandlerRefused,
    OutcomeUnknown,
    RejectedError,
    Unauthenticated,
    Unavailable,
)
from cluster.foundation.http2.status import RpcError, StatusCode
from cluster.foundation.session.failures import error_of as session_error_of
from cluster.foundation.session.operations import Failure

NO_REFUSALS: Final[Mapping[str, type[Exception]]] = {}
_DETAILS_METADATA: Final = "grpc-status-details-bin"
_UNKNOWN_METHOD: Final = "unknown gRPC method"
"""How a node rejects an unknown method, for which it sends no ErrorInfo."""


class TypedRefusal(Exception):
    """The base class of the refusal exceptions in generated clients. Its message is the one that the document supplied.

    argument_types: the types of the constructor's arguments, in order.
    """

    argument_types: ClassVar[tuple[Any, ...]] = ()

    def __str__(self) -> str:
        return self.__cause__.message if isinstance(self.__cause__, Refusal) else super().__str__()


def error_of(failure: Failure, refusals: Mapping[str, type[Exception]] = NO_REFUSALS) -> Exception:
    """Return the exception for a failed operation or watch.

    refusals: the document's refusal classes, by name. A refusal with one of these names becomes an instance of that class.
    """
    if failure.reason != HandlerRefused.reason:
        return session_error_of(failure)

    refusal = refusal_of(failure.message, failure.retry_after_ms, failure.details)
    author = refusals.get(refusal.name)
    if author is None or "arguments" not in refusal.details:  # a gRPC status omits arguments that are too long
        return refusal

    arguments = refusal.arguments
    if issubclass(author, TypedRefusal):
        try:
            typed = [convert_json(*each) for each in zip(arguments, author.argument_types, strict=False)]
        except msgspec.ValidationError:
            return refusal  # a later version of the document changed the arguments
        arguments[: len(typed)] = typed

    error = author(*arguments)
    BaseException.__setattr__(error, "__cause__", refusal)  # it may be a frozen dataclass
    return error


def error_of_rpc(error: RpcError) -> ClusterError:
    """Return the exception for a failed RPC.

    Only a node knows that a call had no effect. A proxy can make up any status, even after it has forwarded the call.
    """
    failure = _failure_in(error)
    if failure is not None and failure.reason == HandlerRefused.reason:
        return refusal_of(failure.message, failure.retry_after_ms, failure.details)
    if failure is not None:
        return session_error_of(failure)
    code = error.code
    text = error.details or error.code.name
    if code is StatusCode.UNIMPLEMENTED and text == _UNKNOWN_METHOD:
        return RejectedError(f"the server does not implement this call: {text}", requires="upgrade")
    if code is StatusCode.DEADLINE_EXCEEDED:
        return OutcomeUnknown("the deadline expired before a response arrived")
    unknown = Unauthenticated(text) if code is StatusCode.UNAUTHENTICATED else Unavailable(text)
    unknown.applied = Applied.UNKNOWN
    return unknown


def is_inconclusive(error: ClusterError) -> bool:
    """Whether an idempotent call should be retried: the error is transient, or it is not a node's verdict."""
    if isinstance(error, Unauthenticated):
        return error.applied is Applied.UNKNOWN
    return error.retryable or isinstance(error, OutcomeUnknown)


def is_from_node(error: RpcError) -> bool:
    """Whether a status carries a node's error, as opposed to one from a proxy or the transport."""
    return _failure_in(error) is not None


def _failure_in(error: RpcError) -> Failure | None:
    for name, value in error.trailers:
        if name != _DETAILS_METADATA or not isinstance(value, bytes):
            continue
        status = status_pb2.Status()
        try:
            status.ParseFromString(value)
        except DecodeError:
            return None
        for detail in status.details:
            info = error_details_pb2.ErrorInfo()
            if detail.Is(info.DESCRIPTOR) and detail.Unpack(info) and info.domain == "moot":
                details = dict(info.metadata)
                retryable = details.pop("retryable", "") == "true"
                applied = details.pop("applied", "unknown")
                retry_after = details.pop("retry_after_ms", "0")
                retry_after_ms = int(retry_after) if retry_after.isdecimal() else 0
                return Failure(info.reason, status.message, retryable, applied, retry_after_ms, details)
    return None
