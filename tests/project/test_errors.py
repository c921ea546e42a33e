"""Tests for the error hierarchy: each branch keeps its guarantee about state, and docs/errors.md is current."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

from cluster import errors
from cluster.cli import errors_page
from cluster.errors import (
    AnsweredError,
    Applied,
    ClusterError,
    OperatorError,
    OutcomeUnknown,
    RejectedError,
    RetryableError,
    Unavailable,
)

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs" / "errors.md"
SOURCE = ROOT / "cluster"


def descendants(cls: type[ClusterError]) -> list[type[ClusterError]]:
    found: list[type[ClusterError]] = []
    for child in cls.__subclasses__():
        found += [child, *descendants(child)]
    return found


def ours() -> list[type[ClusterError]]:
    """Classes of errors.py. Document code may declare further refusals; those are the author's."""
    return [ClusterError, *(cls for cls in descendants(ClusterError) if cls.__module__ == errors.__name__)]


def attached_details() -> dict[str, set[str]]:
    """Class name -> names of the details that the code gives to errors of that class."""
    found: dict[str, set[str]] = {cls.__name__: set() for cls in ours()}
    for source in (path.read_text() for path in SOURCE.rglob("*.py")):
        if found.keys().isdisjoint(re.findall(r"\b([A-Z]\w+)\(", source)):
            continue  # parsing every file would be slow
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, ast.Call) and node.keywords:
                name = getattr(node.func, "attr", "") or getattr(node.func, "id", "")
                if name in found:
                    found[name] |= {keyword.arg for keyword in node.keywords if keyword.arg}
    return found


def test_the_errors_page_matches_the_code() -> None:
    assert PAGE.read_text() == errors_page.page(), "write it anew: python -m cluster.cli.errors_page > docs/errors.md"


@pytest.mark.slow
def test_every_detail_that_an_error_carries_is_described_in_its_class() -> None:
    attached = attached_details()
    assert attached["SequenceGap"] == {"expected"}
    for cls in ours():
        described = {name for names in errors_page.parse_docstring(cls)[1] for name in names.split(", ")}
        assert attached[cls.__name__] - {"retry_after_ms", "applied"} <= described, cls.__name__


def test_each_detail_has_one_line_of_its_own() -> None:
    """A second one in the line would not be listed, and the rest of a broken line would end up in the error's message."""
    for cls in ours():
        message, details = errors_page.parse_docstring(cls)
        assert not re.search(r"\. [a-z]+ ", message), cls.__name__
        assert not any(re.search(r"\. \w+: ", text) for text in details.values()), cls.__name__


def test_reasons_are_unique_and_in_wire_spelling() -> None:
    reasons = [cls.reason for cls in ours()]
    assert len(set(reasons)) == len(reasons)
    assert all(reason == reason.upper() and reason.replace("_", "").isalpha() for reason in reasons)


@pytest.mark.parametrize("cls", ours())
def test_every_error_has_its_own_sentence(cls: type[ClusterError]) -> None:
    assert cls.__dict__.get("__doc__")
    assert cls.__doc__ is not None
    assert cls().message == cls.__doc__.splitlines()[0]
    assert cls().message.endswith(".")


@pytest.mark.parametrize("cls", ours())
def test_only_the_retry_branch_may_be_retried(cls: type[ClusterError]) -> None:
    assert cls.retryable == issubclass(cls, RetryableError)


@pytest.mark.parametrize("cls", [cls for cls in ours() if issubclass(cls, RejectedError | AnsweredError)])
def test_rejected_and_answered_errors_have_changed_nothing(cls: type[ClusterError]) -> None:
    assert cls().applied is Applied.NO


@pytest.mark.parametrize("cls", ours())
def test_no_error_claims_to_have_been_applied(cls: type[ClusterError]) -> None:
    assert cls().applied is not Applied.YES


def test_unknown_outcome_is_neither_retryable_nor_decided() -> None:
    error = OutcomeUnknown("connection lost")
    assert (error.retryable, error.applied) == (False, Applied.UNKNOWN)


def test_one_unavailable_error_does_not_affect_the_next() -> None:
    assert Unavailable("sent", applied=Applied.UNKNOWN).applied is Applied.UNKNOWN
    assert Unavailable("not sent").applied is Applied.NO


def test_details_and_hint_travel_as_strings() -> None:
    error = errors.SequenceGap("gap", retry_after_ms=5, expected=7)
    assert (error.message, error.retry_after_ms, error.details) == ("gap", 5, {"expected": "7"})


@pytest.mark.parametrize("branch", [RetryableError, RejectedError, AnsweredError, OperatorError])
def test_callers_can_handle_a_whole_branch(branch: type[ClusterError]) -> None:
    for cls in ours():
        if issubclass(cls, branch):
            with pytest.raises(branch):
                raise cls("x")
