"""Tests for the mapping of errors to the public protocol: one complete table, with both representations in agreement."""

from __future__ import annotations

import json
from types import SimpleNamespace
from typing import Any
from urllib.parse import quote

import grpc
import pytest
from google.protobuf.wrappers_pb2 import BytesValue
from google.rpc import error_details_pb2, status_pb2  # type: ignore[import-untyped]
from grpc_status import rpc_status

from cluster import errors
from cluster.errors import Applied, ClusterError, Unavailable
from cluster.foundation.http2.messages import CallFailed
from cluster.foundation.http2.status import StatusCode
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Failure
from cluster.router.grpc_errors import CODES, DETAIL_BYTES_MAX, code_of, explain_failure, fill_error, status_of
from cluster.v1 import documents_pb2 as wire
from tests.router.echo_backend import EchoBackend
from tests.router.serving import ADMIN, info_of, serving


def tree() -> list[type[ClusterError]]:
    found: list[type[ClusterError]] = [ClusterError]
    for cls in found:
        found += [child for child in cls.__subclasses__() if child.__module__ == errors.__name__]
    return found


def test_every_error_of_the_tree_has_a_status() -> None:
    assert set(CODES) == set(tree())


@pytest.mark.parametrize("cls", tree())
def test_an_error_is_the_same_in_a_reply_as_in_its_failure(cls: type[ClusterError]) -> None:
    failure = failure_of(cls("what happened", retry_after_ms=7, shard="3"))
    message = wire.Error()
    fill_error(message, failure)
    assert message.code == CODES[cls]
    assert (message.reason, message.message, message.retryable) == (cls.reason, "what happened", cls.retryable)
    assert message.retry_after_ms == 7
    assert dict(message.details) == {"shard": "3"}
    assert wire.Applied.Name(message.applied) == f"APPLIED_{cls.applied.value.upper()}"


@pytest.mark.parametrize("cls", [cls for cls in tree() if issubclass(cls, errors.RejectedError)])
def test_a_rejected_request_is_never_reported_as_a_fault_of_the_server(cls: type[ClusterError]) -> None:
    assert CODES[cls] not in (StatusCode.INTERNAL, StatusCode.UNKNOWN, StatusCode.UNAVAILABLE)


def test_only_errors_that_promise_it_are_unavailable() -> None:
    """Generic clients retry UNAVAILABLE without asking; such an error must allow it."""
    assert all(cls.retryable for cls, code in CODES.items() if code is StatusCode.UNAVAILABLE)


@pytest.mark.parametrize(
    ("retryable", "applied", "code"),
    [
        (True, "no", StatusCode.UNAVAILABLE),
        (False, "no", StatusCode.INTERNAL),
        (False, "unknown", StatusCode.UNKNOWN),
    ],
)
def test_an_unknown_reason_from_a_newer_release_falls_back_to_its_error_category(
    retryable: bool, applied: str, code: StatusCode
) -> None:
    assert code_of(Failure("FROM_THE_FUTURE", "", retryable, applied)) is code


@pytest.mark.parametrize("applied", list(Applied))
async def test_a_failed_call_carries_error_info_with_all_that_the_failure_says(applied: Applied) -> None:
    backend = EchoBackend()
    backend.admin_answers["GetStatus"] = Unavailable("gone", applied=applied, retry_after_ms=250, leader="n2")
    async with serving(backend) as caller:
        error = await caller.refusal("GetStatus", b"", service=ADMIN)
    assert error.code() is grpc.StatusCode.UNAVAILABLE
    assert error.details() == "gone"
    info = info_of(error)
    assert info.reason == "UNAVAILABLE"
    assert dict(info.metadata) == {
        "retryable": "true",
        "applied": applied.value,
        "retry_after_ms": "250",
        "leader": "n2",
    }


async def test_the_text_of_an_unexpected_exception_stays_in_the_log(caplog: pytest.LogCaptureFixture) -> None:
    backend = EchoBackend()
    backend.admin_answers["GetStatus"] = ZeroDivisionError("the secret of /etc/passwd")
    async with serving(backend) as caller:
        error = await caller.refusal("GetStatus", b"", service=ADMIN)
    assert error.code() is grpc.StatusCode.INTERNAL
    assert "secret" not in str(error)
    info = info_of(error)
    assert info.metadata["applied"] == "unknown"
    assert info.metadata["error_id"] in caplog.text
    assert "the secret" in caplog.text


async def test_details_that_exceed_the_trailers_are_truncated() -> None:
    backend = EchoBackend()
    backend.admin_answers["GetStatus"] = errors.InvalidBundle("x" * 50_000, found="y" * 50_000)
    async with serving(backend) as caller:
        error = await caller.refusal("GetStatus", b"", service=ADMIN)
    assert error.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert len(info_of(error).metadata["found"]) == 1024


def test_the_arguments_of_a_refusal_are_whole_or_left_out() -> None:
    """Clients cannot parse truncated JSON."""
    refused = {"name": "Full", "names": '["text"]'}
    for length, kept in ((500, True), (2000, False)):
        arguments = json.dumps(["x" * length])
        status = status_of(failure_of(errors.HandlerRefused("full", **refused, arguments=arguments)))
        ((_, value),) = status.trailers
        info = error_details_pb2.ErrorInfo()
        assert status_pb2.Status.FromString(value).details[0].Unpack(info)
        sent = {name: text for name, text in info.metadata.items() if name in ("name", "names", "arguments")}
        assert sent == (refused | {"arguments": arguments} if kept else refused)


CHINESE = "这条消息被拒绝了因为它太长" * 200


@pytest.mark.parametrize("text", [CHINESE, "x" * 50_000, "%" * 5000, "é\n" * 4000])
async def test_a_long_refusal_in_any_language_reaches_the_caller_as_a_refusal(text: str) -> None:
    backend = EchoBackend()
    backend.admin_answers["GetStatus"] = errors.HandlerRefused(text, name=text, arguments=text, more=text)
    async with serving(backend) as caller:
        error = await caller.refusal("GetStatus", b"", service=ADMIN)
    assert error.code() is grpc.StatusCode.FAILED_PRECONDITION
    assert info_of(error).reason == "HANDLER_REFUSED"
    assert text.startswith(error.details() or "nothing")
    spent = sum(len(quote(part)) for part in (error.details() or "",))
    spent += sum(len(value) * 4 // 3 for _, value in error.trailing_metadata())  # type: ignore[misc]
    assert spent < 3900, "nginx buffers 4 KiB of headers"


def details_of(failure: Failure) -> list[str]:
    status = status_of(failure)
    call: Any = SimpleNamespace(
        trailing_metadata=lambda: status.trailers,
        code=lambda: grpc.StatusCode[status.code.name],
        details=lambda: status.details,
    )
    return [detail.TypeName().rpartition(".")[2] for detail in rpc_status.from_call(call).details]


def test_generic_clients_find_googles_details() -> None:
    """`from_call` also checks that the status and its details say the same."""
    assert details_of(failure_of(errors.Overloaded("full", retry_after_ms=50))) == ["ErrorInfo", "RetryInfo"]
    assert details_of(failure_of(errors.InvalidPayload("put.x: expected int", field="x"))) == ["ErrorInfo", "BadRequest"]
    assert details_of(failure_of(errors.UnknownDocument(CHINESE))) == ["ErrorInfo"]


@pytest.mark.parametrize(
    ("failed", "reason", "retryable"),
    [
        (CallFailed(StatusCode.RESOURCE_EXHAUSTED, "too many", "calls_max"), "OVERLOADED", "true"),
        (CallFailed(StatusCode.RESOURCE_EXHAUSTED, "too large", "message_bytes_max"), "TOO_LARGE", "false"),
        (CallFailed(StatusCode.DEADLINE_EXCEEDED, "over"), "OUTCOME_UNKNOWN", "false"),
    ],
)
def test_calls_ended_by_the_server_carry_a_reason(failed: CallFailed, reason: str, retryable: str) -> None:
    ((name, value),) = explain_failure(failed)
    assert name == "grpc-status-details-bin"
    status = status_pb2.Status.FromString(value)
    info = error_details_pb2.ErrorInfo()
    assert status.details[0].Unpack(info)
    assert (status.code, status.message) == (failed.code, failed.details)
    assert (info.reason, info.metadata["retryable"]) == (reason, retryable)


def status_in(trailers):
    return status_pb2.Status.FromString(dict(trailers)["grpc-status-details-bin"])


@pytest.mark.parametrize(("excess", "details"), [(0, 2), (1, 1)])
def test_a_further_detail_is_sent_only_if_it_is_small(excess, details):
    size = DETAIL_BYTES_MAX + excess - len(BytesValue.DESCRIPTOR.full_name)
    detail = BytesValue(value=bytes(size - 3))
    assert detail.ByteSize() == size
    assert len(status_in(status_of(Failure("HANDLER_REFUSED", "", False, "no"), [detail]).trailers).details) == details


@pytest.mark.parametrize(("attempts", "applied"), [(None, "no"), (b"0", "no"), (b"1", "unknown")])
def test_a_retry_that_the_transport_rejects_may_have_run_before(attempts, applied):
    headers = [(b"grpc-previous-rpc-attempts", attempts)] if attempts else []
    trailers = explain_failure(CallFailed(StatusCode.RESOURCE_EXHAUSTED, "too many calls", bound="calls_max"), headers)
    assert error_details_pb2.ErrorInfo.FromString(status_in(trailers).details[0].value).metadata["applied"] == applied
