"""Tests for the status, advice and headers with which a failure is reported over HTTP."""

from __future__ import annotations

import json

import pytest

from cluster.errors import HandlerFailed, LeaderOutOfReach, Unauthenticated
from cluster.foundation.session.operations import Failure
from cluster.router.grpc_errors import internal_failure
from cluster.router.http.responses import errors

ADVICE = [
    ("UNAUTHENTICATED", {}, "no", 401, errors.NEXT[Unauthenticated]),
    ("UNAUTHENTICATED", {"cause": "x"}, "no", 401, errors.TOKEN_NEXT),
    ("UNAUTHENTICATED", {"webhook": "x"}, "no", 401, errors.WEBHOOK_NEXT),
    ("PERMISSION_DENIED", {"names": "x"}, "no", 403, errors.NAMES_NEXT),
    ("PERMISSION_DENIED", {"spaces": "x"}, "no", 403, errors.SPACES_NEXT),
    ("PERMISSION_DENIED", {"error_id": "x"}, "no", 403, errors.NEXT[HandlerFailed]),
    ("PERMISSION_DENIED", {"by": "x"}, "no", 403, "the document allows"),
    ("PERMISSION_DENIED", {}, "no", 403, "localhost"),
    ("OUTCOME_UNKNOWN", {"key": "x"}, "unknown", 409, errors.FORGOTTEN_NEXT),
    ("OUTCOME_UNKNOWN", {}, "unknown", 504, errors.MAYBE_APPLIED_NEXT),
    ("LEADER_OUT_OF_REACH", {}, "unknown", 500, errors.NEXT[LeaderOutOfReach]),
]


@pytest.mark.parametrize(("reason", "details", "applied", "status", "advice"), ADVICE)
def test_the_status_and_the_advice_follow_from_the_cause(reason, details, applied, status, advice):
    found, _, body = errors.error_answer(Failure(reason, "", False, applied, 0, details))

    assert found == status
    assert advice in json.loads(body)["error"]["next"]


def test_the_details_of_other_reasons_change_nothing():
    details = dict.fromkeys(("cause", "webhook", "names", "spaces", "error_id", "by", "key", "allow"), "x")
    details |= {"name": "BadRequest", "header": "content-encoding", "limit": "request_path_bytes_max"}
    status, _, body = errors.error_answer(Failure("FILE_GONE", "", False, "no", 0, details))

    assert (status, json.loads(body)["error"].get("next")) == (410, None)


def test_an_internal_error_invites_no_retry_and_is_logged_with_its_trace(caplog):
    failure = internal_failure(ValueError(), "a test", [("traceparent", f"00-{'1' * 32}-{'2' * 16}-01")])

    assert (failure.retryable, failure.applied, failure.retry_after_ms) == (False, "unknown", 0)
    assert "1" * 32 in caplog.text
