"""Tests that the schema declares every member of a view. The tests of the examples validate their views too."""

import json

import pytest

from chaos.programs.run import run_idioms, run_mistakes
from cluster.client.conversion import convert_json
from cluster.documents.deploy.bundle import from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import Code, Invocation
from cluster.ids import DocumentId, Principal
from cluster.tools.stubs.python import python_stub
from cluster.tools.stubs.typescript import typescript_stub
from tests.documents.declaration.view_validation import validate_view, validated_views
from tests.seeds import seeds, thinned
from tests.tools.stubs.generated import loaded

ANN = Principal("ann", "acme")
LOG = """
from moot import Command, Document, Record, Table, anyone, field, latest, on, read

class Line(Record):
    number: int

class Log(Document):
    gate = anyone
    lines: Table[Line] = field.public(key="number", window=latest(2))

    @on.message
    def write(self, ctx: Command) -> None:
        for number in (3, 2, 1):
            self.lines.put(Line(number))

    @read.view
    def broken(self) -> int:
        return 3 // (3 - len(self.lines))
"""


@pytest.fixture(scope="module")
def program():
    return BundleLoader().load(from_source(LOG).encode())


@pytest.fixture
def views(program):
    """A view without any optional member of Moot's own, and one with all of them."""
    log, found = program.new(DocumentId("log", "main")), []
    for index, (channel, arguments) in enumerate([("", b""), ("write", b'{"lines":{"first":2}}')], 1):
        assert log.run(Invocation(channel, b"{}", ANN, index, bytes(32), index)).code is Code.OK
        found.append(json.loads(log.view(ANN, arguments)))

    bare, full = ({*view, *view["lines"]} for view in found)
    assert full - bare == {"older", "order", "-errors"}
    return found


def test_the_schema_declares_the_optional_members(program, views):
    for view in views:
        validate_view(program.schema(), view)


def test_a_python_stub_neither_drops_nor_requires_them(program, views, tmp_path):
    path = tmp_path / "log_client.py"
    path.write_text(python_stub(program.schema(), "log"))
    assert convert_json(views, list[loaded(path).LogView]) == views


def test_a_typescript_stub_declares_them_as_optional(program):
    stub = typescript_stub(program.schema(), "log")
    assert "total: Int; older?: Int; order?: Array<string> }" in stub
    assert '"-errors"?: Record<string, string>;' in stub


def test_a_window_always_has_what_released_generators_require(program, views):
    assert program.schema()["fields"]["lines"]["properties"].keys() == views[0]["lines"].keys()


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(thinned(range(40), 20)))
def test_the_views_of_generated_classes_match_their_schema(seed):
    with validated_views() as views:
        run_idioms(seed)
        run_mistakes(seed)
    assert views
