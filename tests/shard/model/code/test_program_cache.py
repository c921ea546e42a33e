"""Tests that a node reads each bundle once, and notes the bundles that it lacks."""

from __future__ import annotations

import pytest

from cluster.documents.deploy.bundle import Bundle
from cluster.errors import ApplyHalted, CodeMissing
from cluster.shard.model.code.program_cache import ProgramCache
from tests.node.core.tally import BUNDLE, TallyLoader

CODE = bytes(range(32))


def test_code_is_missing_until_a_usable_bundle_arrives() -> None:
    bundles = {}
    programs = ProgramCache(bundles, TallyLoader(), {})
    for error, arrives in [(CodeMissing, b"unsupported"), (ApplyHalted, BUNDLE)]:
        with pytest.raises(error, match=r"bundle 000102030405\b"):
            programs.get(CODE)
        assert programs.missing == {CODE}
        bundles[CODE] = arrives
    assert programs.get(CODE) is programs.get(CODE)
    assert (programs.missing, programs.seeks_code) == (set(), False)


def test_static_files_are_listed_without_compiling() -> None:
    bundles = {}
    programs = ProgramCache(bundles, TallyLoader(), {})
    assert programs.static_paths(CODE) == set()
    bundles[CODE] = Bundle("app", (("app/__init__.py", b""), ("app/static/index.html", b""))).encode()
    for _ in range(2):
        assert programs.static_paths(CODE) == {"/static/index.html"}
        bundles.clear()
