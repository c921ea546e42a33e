"""Tests that fingerprints differ whenever exports can, and ignore the changes that cannot affect them."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from cluster.documents.deploy.bundle import FORMAT, Bundle, from_source
from cluster.documents.deploy.fingerprints.hashing import manifest_fingerprints, python_fingerprints
from cluster.documents.local_time.rules import RULES_FILE
from cluster.ids import DocumentId
from tests.documents.conftest import loaded
from tests.seeds import tiered
from tests.stored_bundles import stored

SOURCE = """
from moot import Aggregate, Command, Document, Record, anyone, field, measure, on, read
LIMIT = 5
class Row(Record):
    number: int = field.public(0)
class Box(Document, version=1):
    gate = anyone
    size: int = field.public(1)
    @on.message
    def grow(self, ctx: Command) -> None:
        self.size += 7
    @read.export
    def row(self) -> Row:
        return Row(LIMIT)
    # methods
class Boxes(Aggregate, source=Box.row):
    gate = anyone
    total = measure.sum("number")
"""
FUNCTIONS = 6
KINDS = [
    ("def f{n}(self) -> int:\n    return {body}\n", ["f{n}(self)", "sum(map(f{n}, [self]))"]),
    ("    def _f{n}(self) -> int:\n        return {body}\n", ["self._f{n}()", "(lambda: self._f{n}())()"]),
]


def fingerprints_of(bundle):
    return python_fingerprints(bundle, {path: source for _, path, source in bundle.modules()})


def with_file(bundle, path, content):
    return replace(bundle, files=tuple(sorted((dict(bundle.files) | {path: content}).items())))


def generated(seed, changed):
    """A class whose export and handler call into a random graph of functions, one of which returns more."""
    draw, calls, source = random.Random(seed), [], SOURCE
    for n in range(FUNCTIONS):
        template, uses = draw.choice(KINDS)
        body = " + ".join([str(1 + (n == changed)), *(call for call in calls if draw.random() < 0.3)])
        text = template.format(n=n, body=body)
        source = source.replace("    # methods", text + "    # methods") if text[0] == " " else source + text
        calls.append(draw.choice(uses).format(n=n))
    return source.replace("Row(LIMIT)", f"Row({draw.choice(calls)})").replace("+= 7", f"+= {draw.choice(calls)}")


@pytest.mark.parametrize("seed", tiered(range(10)))
def test_the_fingerprint_changes_exactly_if_the_exported_value_does(seed):
    programs = [loaded(generated(seed, changed)) for changed in range(-1, FUNCTIONS)]
    values = [program.new(DocumentId("boxes", "a")).exports.shown() for program in programs]
    assert len(set(values)) > 1, "the export calls one of the functions"
    for program, value in zip(programs[1:], values[1:], strict=True):
        assert (program.fingerprints.exports == programs[0].fingerprints.exports) == (value == values[0])
        assert program.fingerprints.code != programs[0].fingerprints.code


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("version=1", "version=2"),
        ("LIMIT = 5", "LIMIT = 5.0"),
        ("field.public(0)", "field.private(0)"),
        ("size: int", "size: int | None"),
        ("measure.sum", "measure.max"),
        ("# methods", "listing = anyone"),
        ("# methods", "def gate(self, who): return False"),
        ("# methods", "def __len__(self): return 0"),
        ("# methods", "@on.upgrade(since=1)\n    def hook(self, ctx): pass"),
        ("# methods", "def _unused(self, effect=print()): pass"),
    ],
)
def test_declarations_count(old, new):
    assert fingerprints_of(from_source(SOURCE)).exports != fingerprints_of(from_source(SOURCE.replace(old, new))).exports


@pytest.mark.parametrize(
    "line",
    [
        "from operator import methodcaller as call",
        "NAME = 'grow'",
        "ALIAS = Box.grow",
        "from own import on",
        "from own import *",
    ],
)
def test_a_handler_counts_if_other_code_may_reach_it(line):
    before, after = (fingerprints_of(from_source(each + line)) for each in (SOURCE, SOURCE.replace("+= 7", "+= 8")))
    assert before.exports != after.exports


@pytest.mark.parametrize("module", [None, "box.wasm", "document/static/box.wasm"])
def test_everything_but_static_files_counts(module):
    if module is None:
        bundle, compute = from_source(SOURCE), fingerprints_of
    else:
        files = (("document.json", b'{"module": "%b", "version": 1}' % module.encode()), (module, b"1"))
        bundle, compute = Bundle("document", files), manifest_fingerprints
    assert compute(with_file(bundle, "document/static/page.css", b"")) == compute(bundle)

    others = [stored(bundle, FORMAT, pinned=False), stored(bundle, 4), replace(bundle, entry="document:Other")]
    others += [with_file(bundle, path, content.replace(b"1", b"2")) for path, content in (*bundle.files, (RULES_FILE, b""))]
    for other in others:
        assert not set(compute(other)) & set(compute(bundle))


@pytest.mark.parametrize(
    ("code", "counts"),
    [
        ("def unused(): return NUMBER", False),
        ("'''Mentions unused.'''\ndef unused(): return NUMBER", False),
        ("class Two:\n    @on.message\n    def go(self): return NUMBER", False),
        ("class Two:\n    @read.view\n    def go(self): pass\n    def _unused(self): return NUMBER", False),
        ("class Two:\n    @on.message\n    def go(self): pass\n    def keys(self): return NUMBER", True),
        ("class Two:\n    @on.message\n    def go(self): pass\n    @read.policy\n    def _sees(self): return NUMBER", True),
        ("class Two:\n    def _unused(self): return NUMBER", True),
        ("class Two:\n    @on.link(other)\n    def go(self): return NUMBER", True),
        ("class Two:\n    @register\n    def go(self): return NUMBER", True),
        ("@register\ndef unused(): return NUMBER", True),
        ("def _missing_(): return NUMBER", True),
        ("def unused(effect=print()): return NUMBER", True),
        ("FIND = getattr\ndef unused(): return NUMBER", True),
        ("from moot import field as on\nclass Two:\n    @on.message\n    def go(self): return NUMBER", True),
        ("on = Row\nclass Two:\n    @on.message\n    def go(self): return NUMBER", True),
    ],
)
def test_a_function_counts_only_if_an_export_may_reach_it(code, counts):
    before, after = (fingerprints_of(from_source(SOURCE + code.replace("NUMBER", number))) for number in "12")
    assert (before.exports != after.exports) is counts
    assert before.code != after.code


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("A = 1 + 2", "A = 1 - 2"),
        ("A = [[1], 2]", "A = [[1, 2]]"),
        ("A = f(*a, b)", "A = f(a, *b)"),
        ("A = {1: 2}", "A = {2: 1}"),
        ("def g(a, /): pass\nA = g", "def g(a): pass\nA = g"),
    ],
)
def test_the_structure_of_an_expression_counts(old, new):
    assert fingerprints_of(from_source(SOURCE + old)).exports != fingerprints_of(from_source(SOURCE + new)).exports


def test_only_bundles_with_an_aggregate_in_some_module_have_a_separate_fingerprint_for_exports():
    plain = from_source("LIMIT = 5")
    assert len(set(fingerprints_of(plain))) == 1
    assert len(set(fingerprints_of(with_file(plain, "boxes.py", SOURCE.encode())))) == 2


def test_the_other_files_of_a_manifest_count_for_its_code_but_not_for_its_exports():
    bundle = Bundle("document", (("box.wasm", b"1"), ("document.json", b'{"module": "box.wasm"}')))
    before, after = (manifest_fingerprints(with_file(bundle, "box.wasm.map", content)) for content in (b"1", b"2"))
    assert (before.code == after.code, before.exports == after.exports) == (False, True)


def test_a_program_has_the_fingerprints_of_its_bundle():
    source = SOURCE + "# not loaded before"
    assert loaded(source).fingerprints == fingerprints_of(from_source(source, name="document"))
