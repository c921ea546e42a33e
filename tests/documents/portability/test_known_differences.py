"""Tests that new code has a single outcome where Python versions are known to differ. They need no second interpreter."""

import ast
import sys

import pytest

from cluster.documents.deploy.allowed_modules import NAMES
from cluster.documents.deploy.bundle import FORMAT
from cluster.documents.sandbox.author_types import EXPRESSION_TYPES
from cluster.documents.sandbox.rewrite.type_operations import reaches_generic_forms
from cluster.documents.stored_formats.rules import PORTABLE_TYPES
from tests.documents.portability.known_differences import NEWEST_PROGRAMS, PARTIAL, PROGRAMS, outcome


@pytest.mark.parametrize("name", PROGRAMS | NEWEST_PROGRAMS, ids=ascii)
def test_a_program_has_a_single_outcome(name):
    declarations, body, expected = (PROGRAMS | NEWEST_PROGRAMS)[name]
    assert outcome(declarations, body, FORMAT)[0] == expected


@pytest.mark.parametrize(
    ("expression", "since", "before", "after"),
    [
        (f"len(enum.Enum('Step', {PARTIAL}))", (3, 13), "1", "0"),
        ("any([NotImplemented])", (3, 14), "True", "raises TypeError"),
        ("int | None | 2", (3, 14), "raises TypeError", "<UnionType>"),
        ("typing.TypeVar(1)", (3, 12), "<TypeVar>", "raises TypeError"),
    ],
)
@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::FutureWarning")
def test_earlier_formats_replay_with_the_outcome_of_their_python(expression, since, before, after):
    expected = after if sys.version_info >= since else before
    assert outcome("", f"return {expression}", PORTABLE_TYPES - 1)[0] == expected


def test_only_code_that_names_a_generic_form_outside_annotations_has_its_subscripts_checked():
    take_no_types = {"Literal", "Never", "NoReturn", "Self", "TypeAlias"}
    for name in {name for name, value in NAMES["typing"].items() if type(value) in EXPRESSION_TYPES} - take_no_types:
        for source in (f"form = typing.{name}", f"from typing import {name} as Form"):
            assert reaches_generic_forms([ast.parse(source)]), source
        assert not reaches_generic_forms([ast.parse(f"from typing import {name}\nvalue: {name}[int]")])
