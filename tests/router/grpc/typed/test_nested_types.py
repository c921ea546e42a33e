"""Tests that nested types give a schema in proportion to their source, or a typed error."""

from __future__ import annotations

import json

import pytest

from cluster.documents.api.newer_values import defaults_of
from cluster.documents.declaration import type_sizes
from cluster.documents.deploy import bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.deploy.version_check import check_successor
from cluster.documents.runaways import unguarded
from cluster.documents.state import schema_definitions
from cluster.errors import InvalidBundle, InvalidRequest, TooLarge
from cluster.router.grpc.typed.api import Api
from cluster.router.grpc.typed.changes import typed_changes
from cluster.router.grpc.typed.files import proto_text
from cluster.router.grpc.typed.translator import Translator
from cluster.tools.stubs.python import python_stub
from cluster.tools.stubs.typescript import typescript_stub
from tests.stored_bundles import stored

HEAD = """from dataclasses import dataclass
from typing import NamedTuple
from moot import Command, Document, Record, anyone, field, on
T0 = int
"""
TAIL = """class Page(Document):
    gate = anyone
    value: {0} | None = field.public(None)

    @on.message
    def put(self, ctx: Command, value: {0}) -> None:
        self.value = value
"""
DOUBLING = {
    "alias": "{outer} = tuple[{inner}, {inner}]\n",
    "quoted alias": "{outer} = tuple['{inner}', '{inner}']\n",
    "through sequences": "{outer} = tuple[tuple[{inner}, ...], {inner} | None]\n",
    "named tuple": "class {outer}(NamedTuple):\n    left: {inner}\n    right: {inner}\n",
}
RECORD = "class {outer}(Record):\n    inner: {inner} | None = None\n"
DEFAULTS = "class {outer}(Record):\n    left: {inner} = {inner}()\n    right: {inner} = {inner}()\n"
FROZEN = "@dataclass(frozen=True)\nclass {outer}:\n    left: {inner}\n    right: {inner}\n"


def nested(level, depth):
    return HEAD + "".join(level.format(inner=f"T{at}", outer=f"T{at + 1}") for at in range(depth)) + TAIL.format(f"T{depth}")


@pytest.fixture
def load(tmp_path):
    def load_source(source, format=bundle.FORMAT):
        (file := tmp_path / "pages.py").write_text(f"{source}# {tmp_path.name}\n")  # the loader caches by source
        return BundleLoader().load(stored(bundle.from_path(file), format).encode())

    return load_source


@pytest.mark.parametrize("level", DOUBLING.values(), ids=DOUBLING)
def test_the_output_is_in_proportion_to_the_source(load, level):
    source = nested(level, 12)
    program = load(source)
    schema = program.schema()
    assert len(json.dumps(schema)) < 20 * len(source)
    assert len(proto_text(Api(schema, "pages"))) < 20 * len(source)
    assert defaults_of([program.declaration.fields["value"].type]) == {}
    for generate in (python_stub, typescript_stub):
        with pytest.raises(TooLarge, match="repeats its tuples"):
            generate(schema, "pages")


def test_comments_omit_long_defaults(load):
    source = nested(DEFAULTS, 12)
    assert len(proto_text(Api(load(source).schema(), "pages"))) < 20 * len(source)


def test_a_flat_tuple_is_never_shared(load):
    fields = "".join(f"    field{at}: Wide | None = field.public(None)\n" for at in range(50))
    source = f"{HEAD}Wide = tuple[{'int, ' * 100}]\nclass Page(Document):\n    gate = anyone\n{fields}"
    assert load(source).schema()["$defs"] == {}


@pytest.mark.parametrize("level", [DOUBLING["alias"], DOUBLING["named tuple"]])
def test_shared_tuples_are_alike_on_the_wire(load, monkeypatch, level):
    program = load(nested(level, 3))
    inline = Translator(program.schema(), "pages")
    monkeypatch.setattr(schema_definitions, "REPEATED_ITEMS_MAX", 0)
    shared = Translator(program.schema(), "pages")
    assert "Tuple1" in shared.api.messages.keys() - inline.api.messages.keys()

    arguments = {"value": [[[1, 2], [3, 4]], [[5, 6], [7, 8]]]}
    request = inline.classes["PutRequest"]()
    inline.api.methods["Put"].request.fill(request, arguments)
    received = shared.classes["PutRequest"].FromString(request.SerializeToString())
    assert shared.api.methods["Put"].request.to_json(received) == arguments


@pytest.mark.parametrize("level", [*DOUBLING.values(), DEFAULTS], ids=[*DOUBLING, "defaults"])
@pytest.mark.parametrize(("format", "depth", "limit"), [(8, 18, "262,144"), (7, 22, "4,194,304")])
def test_an_exponential_type_is_rejected_before_it_is_built(load, level, format, depth, limit):
    with pytest.raises(InvalidBundle, match=rf"pages\.py:\d+: annotation: .* expand to more than {limit} parts"):
        load(nested(level, depth), format)


def test_the_limit_counts_each_type_once_per_use_and_spares_deployed_code(load, monkeypatch):
    source = nested(DOUBLING["alias"], 3)
    monkeypatch.setattr(type_sizes, "EXPANDED_TYPES_MAX", 2 * 15 - 1)
    with pytest.raises(InvalidBundle, match="expand to more"):
        load(source)
    with unguarded():
        assert load(source).schema()["fields"]

    monkeypatch.setattr(type_sizes, "EXPANDED_TYPES_MAX", 2 * 15)
    assert load(f"{source}# other code\n").schema()["fields"]


def test_the_lower_limit_does_not_apply_before_format_8(load, monkeypatch):
    monkeypatch.setattr(type_sizes, "EXPANDED_TYPES_MAX", 1)
    assert load(nested(DOUBLING["alias"], 3), 7).schema()["fields"]


def test_records_do_not_multiply(load):
    before, after = (load(nested(FROZEN, 40) + comment) for comment in ("", "# other code\n"))
    check_successor([before], after, clients=before)
    assert typed_changes(before, after, "pages") == ([], [])
    assert len(Api(after.schema(), "pages").messages) < 60


def test_a_long_chain_of_records_is_rejected(load):
    with pytest.raises(InvalidBundle, match=r"pages\.py:1: annotation: the types are nested too deeply"):
        load(nested(RECORD, 600))


def test_a_schema_that_is_too_deep_has_no_typed_service(load):
    schema = load(nested(RECORD, 1)).schema()
    for _ in range(2_000):
        schema["fields"]["value"] = {"items": schema["fields"]["value"]}
    with pytest.raises(InvalidRequest, match="nested too deeply"):
        Api(schema, "pages")
