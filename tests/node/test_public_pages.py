"""Tests that unauthenticated requests never reach a leader of a space whose code has no public page."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from cluster.node.public_pages import PublicPages
from cluster.shard.model.code.deployments import Deployment, Plan, Space, space_of

OPEN = b"class Kanban(\n    Document,\n    version=2,\n    page = 'static/index.html',\n):\n    pass\n"
MANIFEST = b'{"document": "Kanban", "page": "static/index.html", "gate": "anyone"}'
CLOSED = b"page = 1\nclass Kanban(Document):\n    page: str = ''\n"
ONE = Deployment(b"closed", 1, "ann@staff", 0)


def may_have(*deployments: Deployment) -> bool:
    space = space_of("kanban", deployments[0])
    for each in deployments[1:]:
        space = space.with_deployment(each)
    spaces: dict[str, Space] = {"kanban": space}
    metadata: Any = SimpleNamespace(find_space=spaces.get)
    pages = PublicPages(metadata, {b"open": OPEN, b"manifest": MANIFEST, b"closed": CLOSED}.get)
    assert not pages.may_have("other")
    return pages.may_have("kanban")


@pytest.mark.parametrize(
    ("newer", "found"),
    [
        ((), False),
        ((Deployment(b"open", 2, "", 0),), True),
        ((Deployment(b"manifest", 2, "", 0),), True),
        ((Deployment(b"open", 2, "", 0, Plan(percent=5)),), True),
        ((Deployment(b"open", 2, "", 0, withdrawn=True),), False),
        ((Deployment(b"open", 2, "", 0), Deployment(b"closed", 3, "", 0)), False),
        ((Deployment(b"unknown", 2, "", 0),), False),
        ((Deployment(b"open", 2, "", 0), Deployment(b"unknown", 3, "", 0)), True),
    ],
)
def test_only_code_that_documents_can_run_counts(newer: tuple[Deployment, ...], found: bool) -> None:
    assert may_have(ONE, *newer) is found
