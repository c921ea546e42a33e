"""Tests that every lint rule has an explanation whose broken example is rejected and whose fixed example is accepted."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

import pytest

import cluster.documents
from cluster import Document
from cluster.documents.deploy.checks import lint_rules
from cluster.documents.deploy.lint_explanations import EXPLANATIONS, Explanation, page, whole
from cluster.documents.deploy.version_check import audiences_grown
from cluster.errors import InvalidBundle
from tests.documents.conftest import deployed, loaded

SOURCES = Path(cluster.documents.__file__).parent
PAGE = Path(__file__).parents[3] / "docs" / "authoring" / "refusals.md"
BEFORE_ONLY = {"starred-target", "with", "nonlocal"}
"""Codes of what is refused in code of format 1 alone."""
WITHOUT_EXAMPLE = {"pin", "access", "manifest", "module", "broken-link", "grpc-name", "grpc-stubs"}
"""Codes that test_old_pins.py, test_wider_access.py, test_consent.py and tests/documents/wasm cover."""
FIRST = [each for each in EXPLANATIONS.values() if each.broken and not each.deployed]
LATER = [each for each in EXPLANATIONS.values() if each.deployed and not each.needs_consent]
CONSENTED = [each for each in EXPLANATIONS.values() if each.needs_consent]


@pytest.mark.parametrize("each", FIRST, ids=lambda each: each.code)
def test_breaking_the_rule_is_refused_with_a_place_a_reason_and_a_replacement(each: Explanation) -> None:
    module = whole(each.broken)
    with pytest.raises(InvalidBundle) as refused:
        deployed(module, each.entry)
    for line in str(refused.value).splitlines():
        found = re.fullmatch(r"document(?:\.py)?(?::\w+)?:(\d+): ([a-z-]+): (.+); (.+)", line)
        assert found is not None, line
        assert found[2] == each.code
        assert 1 <= int(found[1]) <= 1 + module.count("\n")


@pytest.mark.parametrize("each", FIRST, ids=lambda each: each.code)
def test_the_repaired_code_is_accepted(each: Explanation) -> None:
    program = deployed(whole(each.repaired), each.entry)
    assert program.declaration.gate is not None


@pytest.mark.parametrize("each", LATER, ids=lambda each: each.code)
def test_only_the_repaired_code_can_follow_what_is_deployed(
    each: Explanation, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.syspath_prepend(tmp_path)

    def note(name: str, source: str) -> type[Document]:
        module = f"{name}_for_{each.code}"
        (tmp_path / f"{module}.py").write_text(whole(source))
        cls: type[Document] = import_module(module).Note
        return cls

    simulation = note("deployed", each.deployed).simulate()
    with pytest.raises(InvalidBundle) as refused:
        simulation.deploy(note("broken", each.broken))
    assert refused.value.details["first"] == each.code
    simulation.deploy(note("repaired", each.repaired))


@pytest.mark.parametrize("each", CONSENTED, ids=lambda each: each.code)
def test_only_the_broken_code_needs_consent(each: Explanation) -> None:
    before = loaded(whole(each.deployed))
    (effect,) = audiences_grown(before, loaded(whole(each.broken)))
    assert f": {each.code}: " in effect
    assert audiences_grown(before, loaded(whole(each.repaired))) == []


def test_the_page_is_generated_from_the_table() -> None:
    assert PAGE.read_text() == page(), (
        "write it anew: python -m cluster.documents.deploy.lint_explanations > docs/authoring/refusals.md"
    )


def codes_in(source: Path) -> Iterator[str]:
    """Codes of the findings that a module makes. Of the arguments of a finding, the code is the first that is one word."""
    for node in ast.walk(ast.parse(source.read_text())):
        called = getattr(node, "func", None)
        if getattr(called, "attr", getattr(called, "id", "")) in ("refuse", "_refuse", "Finding", "Change", "Mistake"):
            texts = [each.value for each in node.args if isinstance(each, ast.Constant) and isinstance(each.value, str)]
            yield from [text for text in texts if re.fullmatch(r"[a-z]+(-[a-z]+)*", text)][:1]


@pytest.mark.slow
def test_every_code_that_a_finding_can_have_is_explained() -> None:
    used = {code for source in SOURCES.rglob("*.py") for code in codes_in(source)}
    tables = (lint_rules.MODULES, lint_rules.BUILTINS, lint_rules.ATTRIBUTES, lint_rules.DATE_METHODS, lint_rules.STATEMENTS)
    used |= {code for rules in tables for code, _, _ in rules.values()}
    used |= {"access", "grpc-name", "grpc-stubs", "manifest", "pin", "version"}
    assert used - BEFORE_ONLY == EXPLANATIONS.keys()
    assert {each.code for each in EXPLANATIONS.values() if not each.broken} == WITHOUT_EXAMPLE
