"""Tests that imports read files as people save them, and name the line and cause of each refusal."""

from __future__ import annotations

import io
import os
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.command_errors import Refused, WrongUsage
from cluster.shard.model.metadata_cache import space_deleted
from cluster.tools.transfer import state_json
from cluster.tools.transfer.calls import Report
from cluster.tools.transfer.export_file import verify
from cluster.tools.transfer.importing import import_export
from cluster.tools.transfer.text_input import as_text, lines_of, rereadable
from tests.tools.transfer.importer import import_file

BUNDLE = from_source("""
from datetime import date
from decimal import Decimal
from moot import Document, anyone

class Customer(Document):
    gate = anyone
    full_name: str = ""
    price: Decimal = Decimal(0)
    visits: int = 0
    active: bool = False
    born: date | None = None
    tags: list[str]
""").encode()
SAMPLE = Path(__file__).with_name("export-1.jsonl")
"""An export in version 1 of the format, which later releases must read."""
DEFAULTS = {"price": "0", "visits": 0, "active": False, "born": None, "tags": []}


imported = partial(import_file, BUNDLE)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "cp1252"])
@pytest.mark.parametrize(
    "text",
    [
        'key,full_name,price,visits\n007,"Zoë\nB",1.50,\n',
        'Customers;;\r\n\r\nKey;Full Name;Price;\r\n;;;\r\n007;"Zoë\nB";1,50;\r\n',
        'key\tfull_name\tprice\r007\t"Zoë\nB"\t 1.50',
        '\r\n{"key": "007", "fields": {"fullName": "Zoë\\nB", "price": "1.50"}}\r\n',
    ],
)
async def test_every_way_of_saving_gives_the_same_document(text: str, encoding: str) -> None:
    found = await imported(text.encode(encoding), encoding="cp1252" if encoding == "cp1252" else "")
    assert found == ({"007": DEFAULTS | {"full_name": "Zoë\nB", "price": "1.50"}}, [])


@pytest.mark.parametrize(
    ("row", "cause"),
    [
        (b"b;x;1.2.3;", "price: expected a number"),
        (b"b;x;1;31/02/2024", "born: expected a valid date"),
        (b"a;x;1;", "line 2 has the same key"),
        (b"1,23E+11;x;1;", "rounded"),
        (b"b;x", "this row has 2"),
        (b'b;"x;1;', "quoting"),
        (b"b;\xff;1;", "encoding"),
    ],
)
async def test_a_refusal_names_its_line_and_cause(row: bytes, cause: str) -> None:
    states, (problem,) = await imported('key;full_name;price;born\na;"é\né";1;\n'.encode() + row, encoding="utf-8")
    assert (list(states), problem.line) == (["a"], 4)
    assert cause in problem.cause


@pytest.mark.parametrize(("encoding", "name"), [("gbk", "卢平谢陆王"), ("cp1250", "Dvořák"), ("cp1252", "Zoë")])
async def test_a_file_that_is_not_utf8_needs_its_encoding(encoding: str, name: str) -> None:
    data = f"key,full_name\na,{name}".encode(encoding)
    with pytest.raises(WrongUsage, match="not valid UTF-8"):
        await imported(data)
    states, _ = await imported(data, encoding=encoding)
    assert states["a"]["full_name"] == name


@pytest.mark.parametrize("cells", ["(2,5);2024/02/01", "2.5-;2024.02.01", "-\uff12.\uff15;1 Feb 2024"])
async def test_unambiguous_numbers_and_dates_are_converted(cells: str) -> None:
    states, _ = await imported(f"key;price;born\na;{cells}".encode())
    assert (states["a"]["price"], states["a"]["born"]) == ("-2.5", "2024-02-01")


@pytest.mark.parametrize("rows", ['{"key": "a"}', '[{"key": "a"}]', '[\n{"key": "a"}\n]'])
@pytest.mark.parametrize("above", ["```json\n", "// exported\n\n# today\n", "/*\n * exported\n */\n", "/* exported */ "])
async def test_text_above_json_is_named(above: str, rows: str) -> None:
    with pytest.raises(WrongUsage, match="code fence" if "`" in above else "comment"):
        await imported((above + rows).encode())


@pytest.mark.parametrize("above", ["// exported", "# exported\n[draft]", "/* exported"])
async def test_a_comment_above_csv_is_a_title(above: str) -> None:
    states, problems = await imported(f"{above}\nkey,visits\na,1\n".encode())
    assert (list(states), problems) == (["a"], [])


async def test_options_resolve_ambiguous_numbers_and_unknown_columns() -> None:
    data = b"id;full_name;price;note\na;x;1.234;y\n"
    with pytest.raises(WrongUsage, match="line 1: 'note' is not a field"):
        await imported(data, key="id")
    assert (await imported(data, key="id", ignored=("note",), decimal=","))[0]["a"]["price"] == "1234"


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
@pytest.mark.parametrize("line", ["key\n", "一覧\n"])
def test_the_given_encoding_applies_to_a_file_without_a_byte_order_mark(line: str, encoding: str) -> None:
    with as_text(io.BytesIO(line.encode(encoding)), encoding) as text:
        assert list(lines_of(text)) == [line]


def test_a_pipe_can_be_read_twice() -> None:
    reading, writing = os.pipe()
    os.write(writing, "key\né\n".encode("utf-16"))
    os.close(writing)
    with open(reading, "rb") as pipe, rereadable(pipe) as file, as_text(file, "") as text:
        assert [*lines_of(text), *lines_of(text)] == ["key\n", "é\n"] * 2


async def test_an_export_of_version_1_is_read() -> None:
    states, problems = await imported(SAMPLE.read_bytes())
    assert (len(states), states["007"]["full_name"], problems) == (3, "Zoë Müller", [])


def test_an_export_that_is_truncated_or_lacks_any_line_is_refused() -> None:
    whole = SAMPLE.read_text("utf-8")
    cut = [whole[:end] for end in range(len(whole) - 1)]
    for damaged in (*cut, *[whole.replace(line, "") for line in whole.splitlines()], whole + whole):
        with pytest.raises(WrongUsage, match=r"line \d+: the export is damaged"):
            verify(io.StringIO(damaged))


@pytest.mark.parametrize(
    "value", [b"\xff", b"{}", -(2**63), -0.0, 1e22, {"$map": 1}, {(1, (b"a",)): {2: None}}, {"b": 1, "a": {}}]
)
def test_the_json_form_of_a_state_is_lossless(value: object) -> None:
    state = msgspec.msgpack.encode({"field": value})
    assert state_json.decode(state_json.encode(state)) == state


@pytest.mark.parametrize("dry_run", [False, True])
async def test_an_export_cannot_be_imported_under_a_deleted_name(dry_run: bool) -> None:
    async def admin(method: str, **fields: Any) -> Any:
        raise space_deleted("customer")

    text = as_text(io.BytesIO(SAMPLE.read_bytes()), "")
    with pytest.raises(Refused, match="space customer was deleted, and its name cannot be reused"):
        await import_export(admin, "customer", text, verify(text), Report(lambda problem: None), dry_run=dry_run)


@pytest.mark.parametrize("title", ["Key,exported,by,Ann,today", "Sorted by,key"])
async def test_the_header_is_the_first_line_with_the_key_and_a_declared_column(title: str) -> None:
    text = f"{title}\nkey,visits,note\n007,3,x\n"
    assert await imported(text.encode(), ignored=("note",)) == ({"007": DEFAULTS | {"full_name": "", "visits": 3}}, [])


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ('[{"key": "a"}\n{"key": "b"}]', "line 2: invalid JSON: expected ','"),
        ('[{"key": "a"},\n]', "line 2: invalid JSON: remove the trailing comma"),
        ('[{"key": \u201ca\u201d}]', "line 1: invalid JSON: replace the curly quotes"),
        ('[{"key": "a", "visits": ' + "1" * 5_000 + "}]", "line 1: invalid JSON: .* too long a number"),
    ],
    ids=["comma", "trailing comma", "curly quotes", "number"],
)
async def test_a_malformed_array_is_refused_with_its_line(text: str, cause: str) -> None:
    with pytest.raises(WrongUsage, match=cause):
        await imported(text.encode())


async def test_an_object_of_objects_is_a_file_of_records_only_without_a_key_column() -> None:
    states, _ = await imported(b'{"a": {"visits": 1}, "b": {"visits": 2}}')
    assert {key: state["visits"] for key, state in states.items()} == {"a": 1, "b": 2}
    for row in (b'{"fields": {"visits": 1}}', b'{"visits": 1}', b"{1: {}}"):
        states, problems = await imported(row)
        assert (states, [(each.line, each.key) for each in problems]) == ({}, [(1, "")]), row


async def test_a_table_without_the_key_column_is_refused() -> None:
    with pytest.raises(WrongUsage, match="no header has a column 'key'; the file starts with 'id,visits'"):
        await imported(b"id,visits\n007,3\n")
