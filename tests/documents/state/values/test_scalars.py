"""Tests that every row of `SCALARS` works in every part of Moot, and that a new row needs no other edit."""

import json
import subprocess
import sys
from datetime import timedelta
from pathlib import Path

import msgspec
import pytest

from cluster.client.conversion import convert_json
from cluster.documents import sent_values
from cluster.documents.declaration.channels import Parameter
from cluster.documents.declaration.compatibility import unreadable
from cluster.documents.deploy.checks.typescript_terms import spelt_for
from cluster.documents.meter import METER
from cluster.documents.sandbox.costs import SCALAR_TYPES
from cluster.documents.state import Record, state_type
from cluster.documents.state.conversion import Conversions
from cluster.documents.state.json_coercion import coerce_json, read
from cluster.documents.state.values.scalars import SCALARS, ScalarType
from cluster.documents.wasm.type_parser import parse_type
from cluster.replay.altered_values import another
from cluster.simulate.importing import load
from cluster.tools.stubs.python import python_stub
from cluster.tools.transfer.conventions import Convention, Conventions
from cluster.tools.transfer.nulls import Nulls
from cluster.tools.transfer.rows import Cell
from cluster.tools.transfer.values import ValueConverter
from tests.documents.conftest import loaded

ROOT = Path(__file__).parents[4]
SOURCE = """
from datetime import timedelta
from {module} import {name}
from moot import Command, Document, Record, anyone, field, on

class Row(Record):
    value: {name}
    secret: int = field.private(0)

class Shelf(Document):
    gate = anyone
    rows: list[Row] = field.public()

    @on.message
    def put(self, ctx: Command, value: {name}) -> list[str]:
        ctx.start(self.store, value)
        return [str(value), repr(value)]

    async def store(self, ctx: Command, value: {name}) -> None:
        await ctx.sleep(timedelta(seconds=1))
        self.rows.append(Row(value))
"""

every_scalar = pytest.mark.parametrize("kind", SCALARS.values(), ids=lambda kind: kind.name)


def source_for(kind):
    module = kind.python_type.__module__.replace("cluster.ids", "moot")
    return SOURCE.format(module=module, name=kind.name).replace(f"from builtins import {kind.name}\n", "")


def test_every_scalar_class_has_a_row():
    assert {type(kind) for kind in SCALARS.values()} == set(ScalarType.__subclasses__())


@every_scalar
def test_annotations_and_manifests_find_the_type(kind):
    assert kind.name == kind.python_type.__name__
    assert state_type(parse_type(kind.name, {}), owner=Record) is kind


@every_scalar
def test_older_bundle_formats_cannot_store_the_type(kind, monkeypatch):
    for semantics in range(1, kind.since):
        monkeypatch.setattr(METER, "semantics", semantics)
        with pytest.raises(TypeError, match="cannot be stored"):
            state_type(kind.python_type, owner=Record)
    monkeypatch.setattr(METER, "semantics", kind.since)
    assert state_type(kind.python_type, owner=Record) is kind


@every_scalar
def test_a_value_survives_every_encoding(kind):
    value = read(kind, kind.example)
    assert type(value) is kind.python_type
    assert kind.to_json(kind.admit(value)) == coerce_json(kind, kind.example) == kind.example
    assert kind.from_plain(msgspec.msgpack.decode(msgspec.msgpack.encode(kind.to_plain(value)))) == value
    assert not kind.is_key or kind.from_wire_key(kind.step_of(value)) == value
    with pytest.raises(TypeError):
        kind.admit(object())


@every_scalar
def test_only_text_and_bytes_are_priced_by_size(kind):
    assert (kind.python_type in SCALAR_TYPES) == (kind.python_type not in (str, bytes))


@every_scalar
def test_declared_changes_of_type_keep_the_value(kind):
    value = kind.from_json(kind.example)
    for new in map(SCALARS.get, kind.read_as):
        assert unreadable(kind, new, wire=True) == ""
        assert str(new.from_json(kind.example)) == str(kind.example)
    for new in map(SCALARS.get, kind.upgrades_to):
        conversion = Conversions({}).find(kind, new)
        assert conversion(value) == new.from_json(kind.example)
        assert conversion.is_needed() or new.from_plain(kind.to_plain(value)) == conversion(value)
    assert {new.python_type for new in SCALARS.values() if not unreadable(kind, new, wire=True)} == {type(value), *kind.read_as}


@every_scalar
def test_an_audit_finds_another_valid_value(kind):
    assert kind.from_json(another(kind.example, kind)) != kind.from_json(kind.example)


@every_scalar
def test_a_csv_cell_is_imported(kind):
    decimal, date_order = Convention("numbers", "--decimal", "."), Convention("dates", "--date-order", "")
    converter = ValueConverter(Conventions(decimal, date_order, Nulls(None), zone=None, unix_time="", years_from=None))
    cell = Cell(json.dumps(kind.example).strip('"'), is_quoted=False)
    assert read(kind, converter.convert(1, Parameter("value", kind, required=True), cell)) == kind.from_json(kind.example)


@every_scalar
def test_a_document_stores_a_value_that_a_flow_has_held(kind, tmp_path):
    (tmp_path / "shelf.py").write_text(source_for(kind))
    simulation, value = load(tmp_path / "shelf.py").simulate(), kind.from_json(kind.example)
    text, shown = simulation.visitor("alice@acme").send("put", {"value": value})
    assert text == str(value)
    assert shown in (repr(value), f"{kind.name}({text!r})")
    simulation.restart()
    simulation.advance(timedelta(seconds=1))
    assert simulation.visitor("bob@acme").view() == {"rows": [{"value": kind.example}]}


@every_scalar
def test_a_generated_client_sends_and_receives_the_type(kind):
    stub = {"__name__": "stub"}
    exec(python_stub(loaded(source_for(kind)).schema(), "shelf"), stub)
    annotation = eval(stub["Shelf"].put.__annotations__["value"], stub)
    assert annotation is (str if kind.name == "Principal" else kind.python_type)
    received = convert_json(kind.example, annotation)
    assert type(received) is annotation
    assert read(kind, json.loads(sent_values.encode(received))) == kind.from_json(kind.example)


def test_the_typescript_library_has_every_type():
    declarations = (ROOT / "cluster/documents/typescript/document.d.ts").read_text()
    names = [spelt_for("shelf.ts", kind.name) for kind in SCALARS.values()]
    assert [name for name in names if f"export declare const {name}:" not in declarations] == []


@pytest.mark.extended
def test_a_new_type_needs_only_a_class_a_row_and_an_allowed_import():
    command = [sys.executable, "-m", "tests.documents.state.values.new_scalar", __file__, "-q", "-k", "IPv4Address"]
    run = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout + run.stderr  # pytest also fails if it selects no test
