"""Tests that a node reads each bundle once, and notes the bundles that it lacks."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.documents.deploy.bundle import Bundle
from cluster.errors import ApplyHalted, CodeMissing
from cluster.shard.model.code import program_cache
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.code.routes import Route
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


def test_a_bundle_is_read_once_and_its_schema_then_needs_no_bundle() -> None:
    bundles = {CODE: BUNDLE}
    programs = ProgramCache(bundles, TallyLoader(), {})
    programs.get(CODE)
    assert (programs.schema(CODE), programs.read_bytes) == ({"version": 1}, len(BUNDLE))


def test_the_schema_of_python_code_needs_its_bundle_and_a_compilation() -> None:
    bundles = {}
    programs = ProgramCache(bundles, SimpleNamespace(load=lambda _: TallyLoader().load(BUNDLE)), {})
    with pytest.raises(CodeMissing):
        programs.schema(CODE)
    bundles[CODE] = Bundle("app", (("app/__init__.py", b""),)).encode()
    assert programs.schema(CODE) == {"version": 1}


def test_the_renames_of_a_route_outlive_its_programs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(program_cache, "PROGRAMS_MAX", 1)
    bundles = {b"a": BUNDLE, b"b": BUNDLE}
    programs = ProgramCache(bundles, TallyLoader(), {})
    for _ in range(2):
        assert programs.renames(Route((b"b", b"a"), (b"a",))) == {}
        programs.drop_unused()
        bundles.clear()
