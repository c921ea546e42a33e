"""Tests for the warning about views whose caller chooses a principal argument, and for how authors suppress it."""

from __future__ import annotations

import pytest

from cluster.documents.deploy.checks.viewer_check import SpoofableViewer, chosen_viewers
from tests.documents.conftest import loaded

HEAD = "from cluster import Document, Principal, anyone, read\n\n\nclass Cards(Document):\n    gate = anyone\n\n"


def found(signature: str) -> list[SpoofableViewer]:
    view = f"    @read.view\n    def hand({signature}) -> int:\n        return 1\n"
    return chosen_viewers(loaded(HEAD + view, name="cards"))


@pytest.mark.parametrize(
    "signature", ["self, me: Principal", "self, me: Principal | None = None", "self, page: int, me: Principal"]
)
def test_a_parameter_that_looks_like_the_viewer_is_reported_with_its_location(signature: str) -> None:
    (one,) = found(signature)
    assert (one.file, one.line, one.view, one.parameter) == ("cards.py", 8, "hand", "me")
    assert "`who: Principal`" in str(one)


@pytest.mark.parametrize(
    "signature",
    [
        "self",
        "self, who: Principal",
        "self, who: Principal, other: Principal",  # its author knows who looks
        "self, *, author: Principal",
        "self, page: int",
    ],
)
def test_correct_or_intentional_parameters_are_not_reported(signature: str) -> None:
    assert found(signature) == []
