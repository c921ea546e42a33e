"""A pytest plugin that lets tests share the static analysis of a bundle, which is most of the cost of loading it.

Each load still executes the modules, so tests share no classes. A test that may change the analysis shares nothing.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import lru_cache
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from cluster.documents.deploy.analysis import Analysis

UNSHARED = (
    "tests/chaos/mutants/",
    "tests/chaos/programs/",
    "tests/compatibility/",
    "tests/documents/deploy/",
    "tests/documents/sandbox/",
    "tests/leaks/",
    "tests/upgrade/",
)
"""The folders whose tests examine the analysis, plant bugs in it, or look at what it leaves behind."""
KEPT_MAX = 16
"""The tests of a file run in sequence, and repeat few bundles."""


@lru_cache(KEPT_MAX)
def _kept(data: bytes, origins: tuple[tuple[str, str], ...]) -> Analysis:
    from cluster.documents.deploy.analysis import analyse

    return analyse(data, dict(origins))


def _shared(data: bytes, origins: Mapping[str, str]) -> Analysis:
    analysis = _kept(data, tuple(origins.items()))
    return replace(analysis, findings=list(analysis.findings), zones=analysis.bundle.zones())  # its mutable parts


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Function) -> Iterator[None]:
    from cluster.documents.deploy import loader  # after the collection, which decides the order of imports

    with pytest.MonkeyPatch.context() as patch:
        if "monkeypatch" not in item.fixturenames and not item.nodeid.startswith(UNSHARED):
            patch.setattr(loader, "analyse", _shared)
        return (yield)
