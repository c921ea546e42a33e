"""Tests that a view cannot be deployed if its caller chooses an argument that looks like the viewer."""

import pytest

from cluster.errors import InvalidBundle
from tests.documents.conftest import deployed, loaded

HEAD = "from cluster import Document, Principal, anyone, read\n\n\nclass Cards(Document):\n    gate = anyone\n\n"


def cards(signature, decorator="@read.view"):
    return f"{HEAD}    {decorator}\n    def hand({signature}) -> int:\n        return 1\n"


@pytest.mark.parametrize(
    ("signature", "name"),
    [
        ("self, me: Principal", "me"),
        ("self, me: Principal | None = None", "me"),
        ("self, page: int, who: Principal", "who"),
        ("self, page: int, who: str", "who"),
    ],
)
def test_a_parameter_that_looks_like_the_viewer_is_rejected_only_in_new_code(signature, name):
    with pytest.raises(InvalidBundle, match=rf"document.py:8: viewer: .* can choose `{name}`.*`\*, {name}`"):
        deployed(cards(signature))
    assert loaded(cards(signature), format=8).declaration.views


@pytest.mark.parametrize(
    "signature",
    [
        "self, who: Principal",
        "self, who: Principal, other: Principal",  # its author knows who looks
        "self, *, author: Principal",
        "self, page: int",
    ],
)
def test_correct_or_intentional_parameters_are_accepted(signature):
    assert deployed(cards(signature)).declaration.views


@pytest.mark.parametrize("path", ["/hand", "/hand/{me}"])
def test_a_request_cannot_supply_a_principal(path):
    with pytest.raises(InvalidBundle, match="me is neither"):
        deployed(cards("self, me: Principal", f"@read.http({path!r})"))
    (route,) = deployed(cards("self, me: Principal | None = None", "@read.http('/hand')")).declaration.routes.all
    assert not route.query
