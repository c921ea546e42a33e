"""Tests for the static analysis of bundles, which executes no code and can therefore run in another thread."""

from __future__ import annotations

import gc
import linecache
import sys
from pathlib import Path

import pytest

import cluster.examples
from cluster.documents.deploy import bundle
from cluster.documents.deploy.analysis import analyse
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import InvalidBundle

EXAMPLES = sorted(Path(cluster.examples.__file__).parent.glob("[a-z]*.py"))


class _Untouchable:
    """The meter of another thread, which is running a handler."""

    def __getattribute__(self, name: str) -> object:
        raise AssertionError(f"the analysis uses {name} of the meter")

    def __setattr__(self, name: str, value: object) -> None:
        raise AssertionError(f"the analysis changes {name} of the meter")


@pytest.mark.slow
def test_an_analysis_shares_no_state_with_running_handlers(monkeypatch: pytest.MonkeyPatch) -> None:
    codes = [bundle.from_path(path).encode() for path in EXAMPLES]
    gc.collect()  # or the modules and documents of earlier tests might go meanwhile
    for name, module in sys.modules.copy().items():
        if name.startswith("cluster.") and "METER" in vars(module):
            monkeypatch.setattr(module, "METER", _Untouchable())
    modules, lines = dict(sys.modules), dict(linecache.cache)
    assert [analyse(code).findings for code in codes] == [[]] * len(codes)
    assert (sys.modules, linecache.cache) == (modules, lines)


def test_an_analysed_bundle_only_has_to_be_executed(monkeypatch: pytest.MonkeyPatch) -> None:
    code = bundle.from_source("from cluster import Document, anyone\n\nclass Note(Document):\n    gate = anyone\n").encode()
    analysis = analyse(code)
    monkeypatch.setattr("cluster.documents.deploy.loader.analyse", None)
    program = BundleLoader().load(analysis)
    assert program.code_hash == bundle.code_hash(code)
    assert BundleLoader().load(code).declaration is program.declaration


def test_source_and_declaration_findings_are_reported_together() -> None:
    analysis = analyse(
        bundle.from_source("import os\nfrom cluster import Document\n\nclass Note(Document):\n    pass\n").encode()
    )
    assert [finding.code for finding in analysis.findings] == ["input-output"]
    with pytest.raises(InvalidBundle, match=r"input-output[^\0]*gate"):
        BundleLoader().load(analysis)


def test_source_that_cannot_be_executed_is_refused_at_once() -> None:
    with pytest.raises(InvalidBundle, match="syntax"):
        analyse(bundle.from_source("class\n").encode())
