"""Tests that ordinary Python has the same values, exceptions and output in a document as in CPython.

If a function differs, either the sandbox must support it or deployment must reject it.
"""

from __future__ import annotations

import csv
import json
import re
from functools import cache, partial
from pathlib import Path

import pytest

from tests.documents.corpus.running import REFERENCE, Outcome, files, functions, in_a_document, in_cpython
from tests.documents.sandbox.interpreters import outcomes, worded_alike
from tests.pythons import OTHERS, interpreter
from tests.seeds import share

CSV_FIELD_SIZE_DEFAULT = 131_072

pytestmark = pytest.mark.slow

SCRIPT = "../corpus/outcomes.py"


@cache
def in_documents(folder: str) -> dict[Path, dict[str, Outcome]]:
    """What all files of a folder come to in documents of this process."""
    return {file: in_a_document(file) for file in files(folder)}


@pytest.mark.parametrize("folder", ["idioms", "programs"])
def test_handlers_do_what_cpython_does(folder: str, request: pytest.FixtureRequest) -> None:
    # CPython's limit is global, and a test of `moot space import` may have raised it.
    request.addfinalizer(partial(csv.field_size_limit, csv.field_size_limit(CSV_FIELD_SIZE_DEFAULT)))
    different = []
    for file, found in in_documents(folder).items():
        expected = in_cpython(file)
        different += [
            (f"{file.stem}.{name}", found[name], expected[name]) for name in expected if found[name] != expected[name]
        ]
    assert different == []


@pytest.fixture
def here() -> list[str]:
    """The lines that outcomes.py would print in this process."""
    lines = [
        json.dumps([file.stem, name, *outcome])
        for folder in ("idioms", "programs")
        for file, found in in_documents(folder).items()
        for name, outcome in found.items()
    ]
    assert len(lines) >= 500
    return lines


def test_outcomes_do_not_depend_on_the_hash_seed_or_the_interpreters_limits(here: list[str]) -> None:
    """Sets in hash order, and PYTHONINTMAXSTRDIGITS, would make replicas differ."""
    assert outcomes(SCRIPT, hash_seed="4711", digits="640") == here


@pytest.mark.parametrize("version", share(OTHERS[::-1], 1))
@pytest.mark.extended
def test_outcomes_are_equal_under_another_python(here: list[str], version: str) -> None:
    assert worded_alike(outcomes(SCRIPT, interpreter(version))) == worded_alike(here)


def test_the_reference_has_the_size_of_the_corpus() -> None:
    idioms = sum(len(functions(file)) for file in files("idioms"))
    found = re.search(r"(\d+) small functions and (\d+) programs", REFERENCE.read_text())
    assert found is not None
    assert (int(found[1]) <= idioms, int(found[2]) <= len(files("programs"))) == (True, True), "the corpus has lost something"
