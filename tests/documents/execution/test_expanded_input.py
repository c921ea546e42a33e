"""Tests that the leader measures what defaults add to every kind of input, before it logs the command."""

import json
from contextlib import nullcontext

import msgspec
import pytest

from cluster.documents.execution import expanded_input
from cluster.documents.execution.expanded_input import COSTLY, check_message, check_repair, check_state, is_costly
from cluster.documents.runtime import HTTP_CHANNEL, Settings
from cluster.documents.state.expansion import Expansion
from cluster.documents.stored_formats.rules import PARSING_STEPS
from cluster.errors import TooLarge
from tests.documents.conftest import loaded

SOURCE = """
from cluster import Command, Document, Record, Request, Table, anyone, field, on
class Page(Record):
    text: str = "x" * 10_000
    marks: tuple[int, ...] = (0,) * 50
class Line(Record):
    n: int = 0
class Kinds:
    PAGE = Page
class Book(Document):
    gate = anyone
    rows: Table[Page] = field.private()
    pages: dict[str, list[Page]] = field.private()
    @on.message
    def add(self, ctx: Command, pages: list[Page]) -> None: ...
    @on.http("/add")
    def post(self, ctx: Command, request: Request) -> None:
        request.json(list[Line])
        request.json(list[Kinds.PAGE])
"""


def encoded(value):
    return json.dumps(value).encode()


def test_a_message_with_many_values_is_costly_whatever_its_types():
    values = b"[{," * (COSTLY.steps // 3) + b"," * (COSTLY.steps % 3)
    assert [is_costly(object(), "add", values + more) for more in (b"", b",", b"[", b"{")] == [False, True, True, True]


@pytest.mark.parametrize(("count", "expected"), [(100, False), (110, True)])
def test_a_request_is_costly_if_any_type_that_its_handler_reads_has_large_defaults(count, expected):
    request = encoded({"method": "POST", "path": "/add", "text": json.dumps([{}] * count)})
    assert is_costly(loaded(SOURCE), HTTP_CHANNEL, request) is expected


def test_defaults_must_fit_the_budget_only_where_decoding_costs_steps():
    message = encoded({"pages": [{}] * 100})
    old, new = (loaded(SOURCE, Settings(steps_max=100), format=format) for format in (PARSING_STEPS - 1, PARSING_STEPS))
    check_message(old, "add", message, None)
    with pytest.raises(TooLarge, match="defaults of omitted fields"):
        check_message(new, "add", message, None)


@pytest.mark.parametrize(("path", "value"), [("/rows/1", {}), ("/pages/a/0", {}), ("/pages/a", [{}]), ("/pages", {"a": [{}]})])
def test_a_repair_is_measured_by_the_type_at_its_path(path, value, monkeypatch):
    monkeypatch.setattr(expanded_input, "UNMETERED_MAX", Expansion(1_000, 1_000))
    program = loaded(SOURCE)
    check_repair(
        program, encoded({"reason": "a test", "patch": [{"op": "add", "path": "/rows/1/unknown/deeper", "value": value}]})
    )
    with pytest.raises(TooLarge, match="to the patch"):
        check_repair(program, encoded({"reason": "a test", "patch": [{"op": "add", "path": path, "value": value}]}))


@pytest.mark.parametrize(("count", "fits"), [(1, True), (3, False), (100, False)])
def test_a_presence_value_must_fit_its_limit_with_its_defaults(count, fits):
    source = SOURCE.replace("10_000", "800").replace("Request, Table", "Presence, Request, Table")
    source = source.replace("class Book(Document):", "class Desk(Record):\n    pages: list[Page]\nclass Book(Document):")
    presence = loaded(source + "    here: Presence[Desk] = field.public()").declaration.presence
    with nullcontext() if fits else pytest.raises(TooLarge):
        assert len(json.loads(presence.canonical(encoded({"pages": [{}] * count}).ljust(1_000)))["pages"]) == count


@pytest.mark.parametrize("format", [1, None, 8])
def test_a_state_of_many_small_defaults_is_rejected_in_every_format(format):
    source = SOURCE.replace("10_000", "1").replace("tuple[int, ...] = (0,) * 50", "tuple[bool, ...] = (False,) * 1_000")
    program = loaded(source, format=format)
    pages = {"a": [{}] * 3_100}
    with pytest.raises(TooLarge, match="to the state"):
        check_state(program, msgspec.msgpack.encode({"pages": pages}))
    with pytest.raises(TooLarge, match="to the patch"):
        check_repair(program, encoded({"reason": "a test", "patch": [{"op": "add", "path": "/pages", "value": pages}]}))
