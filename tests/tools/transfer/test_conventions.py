"""Tests that an imported value keeps its digits, its emptiness and its column, and that ambiguous rows are refused."""

from __future__ import annotations

import csv
import io
import json
import re
from zoneinfo import ZoneInfo

import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.command_errors import WrongUsage
from tests.tools.transfer.importer import import_file

BUNDLE = from_source("""
from datetime import date, datetime, timedelta
from decimal import Decimal
from uuid import UUID
from moot import Document, Record, anyone

class Address(Record):
    zip_code: str = ""
    since: datetime | None = None

class Thing(Document):
    gate = anyone
    id: int = 0
    key: str = "unknown"
    name: str = "unnamed"
    note: str | None = None
    count: int | None = 7
    price: Decimal = Decimal(1)
    ratio: float = 0.0
    done: bool = False
    day: date | None = None
    seen: datetime | None = None
    term: timedelta = timedelta(0)
    photo: bytes = b""
    token: UUID | None = None
    tags: list[str | None]
    grid: list[list[Decimal]]
    labels: dict[str, str]
    address: Address | None = None
""").encode()
BERLIN = {"zone": ZoneInfo("Europe/Berlin")}
FROM_1950 = {"years_from": 1950}
NOON = 1_896_091_200_000
"""2030-01-31 12:00 UTC in the stored form, which is Unix milliseconds."""
HOUR = 3_600_000


def table(column, *cells, delimiter=","):
    out = io.StringIO()
    csv.writer(out, delimiter=delimiter).writerows([("key", column), *enumerate(cells)])
    return out.getvalue()


def line(column, value):
    return f'{{"key": "0", "{column}": {value}}}'


async def stored(text, column, **options):
    states, problems = await import_file(BUNDLE, text.encode(), **options)
    assert problems == []
    return [state[column] for state in states.values()]


@pytest.mark.parametrize(
    ("column", "cells", "options", "values"),
    [
        ("price", ["1.250", "19.90"], {}, ["1.250", "19.90"]),
        ("price", ["1.250"], {"decimal": "."}, ["1.250"]),
        ("price", ["1.250", "12,50"], {}, ["1250", "12.50"]),
        ("price", ["1,250", "1,234,567"], {}, ["1250", "1234567"]),
        ("price", ["2.5", "3,5", "1 234,567", "1\u2019234.5"], {}, ["2.5", "3.5", "1234.567", "1234.5"]),
        ("price", ["1.250", "2.5"], {"decimal": ","}, ["1250", "2.5"]),
        ("price", [" $32,370.00 ", " $-   ", " $(5.25)", "($1)", "-$2"], {}, ["32370.00", "0", "-5.25", "-1", "-2"]),
        ("price", ["1.234,50 €", "-   €"], {}, ["1234.50", "0"]),
        ("price", ["CHF 1'234.50", "CHF-1\u2019234.50", "(5 CHF)"], {}, ["1234.50", "-1234.50", "-5"]),
        ("price", ["1,23,456.00", "-12,34,56,789", "1,234"], {}, ["123456.00", "-123456789", "1234"]),
        ("price", ["₹1,23,456"], {"decimal": "."}, ["123456"]),
        ("price", ["NULL", "NA", "\\N", ""], {}, ["1"] * 4),
        ("count", ["3.0", "", "NULL", "9223372036854775807"], {}, [3, 7, None, 2**63 - 1]),
        ("count", ["1e+05", "2.5e+07"], {}, [100_000, 25_000_000]),
        ("count", [""], {"null": ""}, [None]),
        ("day", ["2/3/2030", "1/31/2030"], {}, ["2030-02-03", "2030-01-31"]),
        ("day", ["2/3/2030", "31-1-2030"], {}, ["2030-03-02", "2030-01-31"]),
        ("day", ["2/3/2030", "2.3.2030"], {"date_order": "mdy"}, ["2030-02-03"] * 2),
        ("day", ["2030/3/2", "20300302", "2-Mar-2030", "March 2, 2030"], {}, ["2030-03-02"] * 4),
        ("day", ["2.3.2030", "31.1.2030"], {}, ["2030-03-02", "2030-01-31"]),
        ("day", ["2030-01-31 00:00:00", "2030-01-31T00:00+01:00", "1896048000000"], {}, ["2030-01-31"] * 3),
        ("day", ["7/15/18", "1/2/50", "1/2/49"], FROM_1950, ["2018-07-15", "1950-01-02", "2049-01-02"]),
        ("day", ["2-Mar-30", "2 March 30", "Mar 2, 30"], FROM_1950, ["2030-03-02"] * 3),
        ("day", ["2.3.30"], FROM_1950 | {"date_order": "dmy"}, ["2030-03-02"]),
        ("day", ["30/3/2", "30-03-02"], FROM_1950 | {"date_order": "ymd"}, ["2030-03-02"] * 2),
        ("day", ["2/29/00"], FROM_1950, ["2000-02-29"]),
        ("seen", ["1/31/30 1:00 PM", "31-Jan-30 13:00"], BERLIN | FROM_1950, [NOON] * 2),
        ("day", ["2030-01-30T23:00Z"], BERLIN, ["2030-01-31"]),
        ("seen", ["2030-01-31 12:00:00 UTC", "2030-01-31 13:00 +01", "2030-01-31t12:00z", str(NOON)], {}, [NOON] * 4),
        ("seen", ["Thu Jan 31 2030 13:00:00 GMT+0100", "January 31, 2030 at 1:00:00 PM UTC+1"], {}, [NOON] * 2),
        ("seen", ["2030-01-31 13:00:00.0019", "1/31/2030 1:00 PM", "2030-01-31"], BERLIN, [NOON + 1, NOON, NOON - 13 * HOUR]),
        ("seen", ["1896091200.5"], {"unix_time": "s"}, [NOON + 500]),
        ("term", ["1 day 02:00:00", "1 day, 2:00:00", "26:00:00", "P1DT2H"], {}, [26_000 * HOUR] * 4),
        ("term", ["-1 days +23:00:00", "-01:00:00", "-00:00:00.5"], {}, [-1000 * HOUR, -1000 * HOUR, -500_000]),
        ("photo", ["\\x68690a", "aGkK", "b'hi\\n'"], {}, [b"hi\n"] * 3),
        ("tags", ['{1,"b \\"c\\"",NULL,"NULL"}', "['1', 'b \"c\"', None, 'NULL']"], {}, [["1", 'b "c"', None, "NULL"]] * 2),
        ("grid", ["{{1.250,2},{}}", "[[1.250, 2], []]"], {}, [[["1.250", "2"], []]] * 2),
        ("name", ["NA", "NULL", "\\N", " 007"], {"null": ""}, ["NA", "NULL", "\\N", " 007"]),
        ("note", ["\\N", "NA", ""], {}, [None, "NA", ""]),
        ("note", ["NA", "NULL", "NULL "], {"null": "NULL"}, ["NA", None, None]),
        ("note", ["NA", ""], {"null": ""}, ["NA", None]),
    ],
)
async def test_a_cell_is_read_by_its_type_and_the_conventions_of_its_file(column, cells, options, values):
    assert await stored(table(column, *cells), column, **options) == values


@pytest.mark.parametrize(
    ("column", "given", "value"),
    [
        ("price", "19.90", "19.90"),
        ("price", "1.000000000000000001", "1.000000000000000001"),
        ("price", '"1.250"', "1.250"),
        ("price", '{"$numberDecimal": "19.90"}', "19.90"),
        ("ratio", '{"$numberDouble": "0.1"}', 0.1),
        ("count", "5.0", 5),
        ("count", '{"$numberLong": "9007199254740993"}', 2**53 + 1),
        ("done", "1", True),
        ("name", '{"$oid": "65f000000000000000000001"}', "65f000000000000000000001"),
        ("photo", '{"$binary": {"base64": "aGkK", "subType": "00"}}', b"hi\n"),
        ("token", '{"$binary": {"base64": "AAECAwQFBgcICQoLDA0ODw==", "subType": "04"}}', bytes(range(16))),
        ("seen", str(NOON), NOON),
        ("seen", '{"$date": "2030-01-31T12:00:00.123Z"}', NOON + 123),
        ("seen", '{"$date": {"$numberLong": "-1000"}}', -1000),
        ("seen", '{"_seconds": 1896091200, "_nanoseconds": 123999999}', NOON + 123),
        ("day", '{"$date": "2030-01-31T00:00:00Z"}', "2030-01-31"),
        ("labels", '{"$oid": "kept"}', {"$oid": "kept"}),
        ("address", '{"zipCode": "01", "since": {"seconds": 1, "nanoseconds": 0}}', {"zip_code": "01", "since": 1000}),
    ],
)
async def test_a_json_value_is_read_by_its_type(column, given, value):
    assert await stored(line(column, given), column) == [value]


@pytest.mark.parametrize(
    ("text", "notes"),
    [
        ('key,note,count\na,,1\nb,"",1\nc, ,1\n', [None, "", None]),
        ('key,note,count\na,,1\nb," ",1\n', [None, " "]),
        ('key, name, note\na, "x""y", ""\nb, "", \n', ["", None]),
        ('"key","note","count"\n"a","","1"\n', [None]),
        ('"key","note","count"\n"a","NULL","NULL"\n', [None]),
        ('"","key","note"\n"1","a",NA\n"2","b","NA"\n"3","c",""\n', [None, "NA", ""]),
        ('key,note,count\na,NULL,NULL\nb,"NULL",1\nc,,1\nd,NA,1\n', [None, "NULL", "", "NA"]),
    ],
)
async def test_a_missing_value_differs_from_text(text, notes):
    assert await stored(text, "note") == notes


@pytest.mark.parametrize(
    ("column", "doubtful", "clear", "options", "advice"),
    [
        ("price", "1,234", ["1"] * 300, {}, "--decimal . or --decimal ,"),
        ("price", "1,234", ["2.5", "3,5"], {}, "--decimal"),
        ("price", "1.234 €", ["1"], {}, "--decimal"),
        ("price", "1.234", ["1"], {}, "--decimal . or --decimal ,"),
        ("price", "1.234", ["2.5", "3,5"], {}, "--decimal"),
        ("ratio", "1.234", ["1"], {}, "--decimal"),
        ("count", "1.250", ["1"], {}, "--decimal"),
        ("count", "12.000", ["1"], {}, "--decimal"),
        ("name", "NULL", ["Ann"], {}, "--null 'NULL' for a missing value, or --null '' for text"),
        ("name", "\\N", ["Ann"], {}, "--null"),
        ("note", "NULL", ["x", ""], {}, "--null 'NULL'"),
        ("note", "NA ", ["x"], {}, "--null 'NA'"),
        ("day", "1/2/2030", ["2030-01-31"], {}, "--date-order dmy or --date-order mdy"),
        ("day", "1.2.2030", ["2030-01-31"], {}, "--date-order dmy or --date-order mdy"),
        ("day", "1/2/2030", ["1/31/2030", "31/1/2030"], {}, "--date-order"),
        ("day", "15/07/18", ["7/15/18"], FROM_1950, "--date-order dmy or --date-order ymd"),
        ("day", "1/31/30", ["1/31/2030"], {}, "--years-from"),
        ("day", "31-Jan-30", ["1/31/2030"], {}, "--years-from"),
        ("seen", "2030-01-31 12:00", ["2030-01-31 12:00Z"], {}, "--zone"),
        ("seen", "203001311200", [NOON], {}, "--unix-time"),
        ("seen", "1896091200", [NOON], {}, "--unix-time"),
    ],
)
async def test_an_ambiguous_value_refuses_only_its_row(column, doubtful, clear, options, advice):
    states, (problem,) = await import_file(BUNDLE, table(column, doubtful, *clear).encode(), **options)
    assert (len(states), problem.line) == (len(clear), 2)
    assert advice in problem.cause


@pytest.mark.parametrize(
    ("text", "note"),
    [
        (table("day", "1.2.2030", "31.1.2030"), "line 3: day: '31.1.2030' shows that the date order is 'dmy'"),
        (table("price", "$1", "$2"), "price: the amounts are stored without their currency, $"),
        (table("seen", "2030-01-31 12:00:00.001Z", "2030-01-31 12:00:00.0011Z", "2030-01-31 12:00:00.0012Z"), "line 3: seen"),
        ("key,note,count\na,NA,NULL\nb,NA,1\n", "line 2: note: 'NA' is read as text, because the file writes"),
    ],
)
async def test_one_note_names_an_assumption(text, note):
    notes = []
    _, problems = await import_file(BUNDLE, text.encode(), notes=notes)
    assert (problems, [each[: len(note)] for each in notes]) == ([], [note])


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("key\tnote\na\t\\N\nb\tx\\ty\n", "PostgreSQL's text format"),
        ("key,name,Name\na,b,c\n", "name is given twice"),
        ("key,name,key\na,b,c\n", "appears twice"),
        ('[\n{"key": "a"},\n{"key": "b"\n]', "line 4: invalid JSON"),
        ('{"errors": [], "data": [{"key": "a"}], "total": 1}', "rows seem to be in the member 'data'"),
        ('{\n"data": [\n{"key": "a"}\n]\n}', "rows seem to be in the member 'data'"),
        ("| key | name |\n|:-|-:|\n| a | b |\n", "line 2: the file is a table in Markdown"),
        (" key | name\n-----+------\n a   | b\n(1 row)\n", "line 2: the file is a table in Markdown"),
        ('[{"key": "a"}] []', "expected the end"),
        ('{\n"a": {"name": "x"},\n"b": {"name":', "invalid JSON"),
    ],
    ids=lambda value: value[:50],
)
async def test_a_broken_file_is_refused_before_anything_is_written(text, advice):
    sent = {}
    with pytest.raises(WrongUsage, match=advice):
        await import_file(BUNDLE, text.encode(), sent)
    assert sent == {}


@pytest.mark.parametrize(
    ("text", "options", "cause"),
    [
        (table("seen", "2030-03-31 02:30"), BERLIN, "does not exist in Europe/Berlin"),
        (table("seen", "2030-10-27 02:30"), BERLIN, "occurs twice in Europe/Berlin"),
        (table("seen", "2030-01-31 12:00 IST"), BERLIN, "not one instant in Europe/Berlin"),
        (table("price", "CHF 1", "EUR 1"), {}, "another currency"),
        (table("price", "5 MIO"), {}, "expected a number"),
        (table("price", "1,23,45.00"), {}, "expected a number"),
        (line("seen", '{"seconds": 1, "nanoseconds": 0, "offset": 60}'), {}, "expected"),
        (table("day", "2030-01-31 12:00"), {}, "has a time of day"),
        (table("day", "2/29/00"), {"years_from": 1900}, "expected a valid date"),
        (table("day", "30-Jan-31"), FROM_1950 | {"date_order": "ymd"}, "expected a valid date"),
        (table("day", "Jan 2030"), {}, "expected a valid date"),
        (table("day", "31/1/2030"), {"date_order": "mdy"}, "expected a valid date"),
        ('"key","name","count"\n"a",NA,1\n"b","Oslo",2\n', {}, "--null 'NA'"),
        ('"key","note","count"\n"a","NULL","1"\n', {}, "--null 'NULL'"),
        ("key,note,count\na,NA,\nb,,1\n", {}, "--null 'NA'"),
        (table("price", "$1", "€1"), {}, "another currency"),
        (table("price", "1$2"), {}, "expected a number"),
        (table("price", "12,50"), {"decimal": "."}, "expected a number"),
        (table("count", "1.23E+11"), {}, "all its digits"),
        (table("term", "1 mon"), {}, "duration"),
        (table("tags", "['a' 'b']"), {}, "expected"),
        (table("tags", "{a b}"), {}, "expected an array"),
        (line("count", "5.000000000000000001"), {}, "expected an integer"),
        (line("count", "1.2345678901234568e18"), {}, "avoid rounding"),
        (line("done", "2"), {}, "expected bool"),
        (line("seen", '{"$date": []}'), {}, "Extended JSON"),
        (line("name", '{"$date": 1}'), {}, "datetime"),
        (line("address", '{"zipCode": "1", "zip_code": "2"}'), {}, "given twice"),
        (",key,name\nann,a,b\n", {}, "--ignore ''"),
        (",key,name,\n0,a,b,5\n", {}, "--ignore ''"),
        ('{"_key": "a", "key_": "b", "uid": "c", "_uid": "d"}', {"key": "_uid", "ignored": ("key",)}, "'uid' is not a field"),
    ],
)
async def test_a_value_that_would_change_is_refused(text, options, cause):
    _, (problem,) = await import_file(BUNDLE, text.encode(), **options)
    assert cause in problem.cause


@pytest.mark.parametrize(
    ("text", "options", "column", "values"),
    [
        ('{"_id": 1, "id": 7, "name": "a"}\n{"id": 8, "name": "b"}', {"key": "name", "ignored": ("_id",)}, "id", [7, 8]),
        ('{"_id": 1, "id": 7}\n{"_id": 2}', {"key": "_id"}, "id", [7, 0]),
        ("_id,name\n7,a\n", {"key": "id"}, "id", [7]),
        ("Key,NAME\na,b\n", {"ignored": ("name",)}, "name", ["unnamed"]),
        ('{"key": "a", "fields": {"key": "D major"}}\n{"key": "b", "fields": {}}', {}, "key", ["D major", "unknown"]),
        ('{"id": 7, "fields": {}}', {"key": "id"}, "id", [7]),
    ],
)
async def test_an_exact_name_wins_over_a_similar_one(text, options, column, values):
    assert await stored(text, column, **options) == values


@pytest.mark.parametrize(
    ("text", "mapped", "values"),
    [
        (
            "Sales\nkey,2018,Premiums ($)\na,1,$2.50\n",
            {"2018": "count", "premiums ($)": "price"},
            {"count": 1, "price": "2.50"},
        ),
        ('{"key": "a", "fields": {"Sales 2018": 1}}', {"sales_2018": "count"}, {"count": 1}),
        ("key,name,note\na,x,y\n", {"name": "note", "note": "name"}, {"name": "y", "note": "x"}),
        ("key,-1,1\na,2,3\n", {"-1": "count", "1": "id"}, {"count": 2, "id": 3}),
        ("key,Tonic\na,D\n", {"Tonic": "key"}, {"key": "D"}),
        ("key,count\na,1\n", {"key": "name"}, {"name": "a", "key": "unknown"}),
        ('{"a": {"count": 1}}', {"key": "name"}, {"name": "a"}),
        (",key\n5,a\n", {"": "id"}, {"id": 5}),
    ],
)
async def test_a_column_can_be_mapped_to_any_field(text, mapped, values):
    states, problems = await import_file(BUNDLE, text.encode(), mapped=mapped)
    assert ({name: states["a"][name] for name in values}, problems) == (values, [])


@pytest.mark.parametrize(
    ("text", "options", "cause"),
    [
        (table("2018", 1), {}, "'2018' is not a field.*--map"),
        (table("2018", 1), {"mapped": {"2019": "count"}}, "no column '2019'"),
        (line("2018", 1), {"mapped": {"2019": "count"}}, "no column '2019'"),
        (line("2018", 1), {"mapped": {"2018": "cuont"}}, "'cuont' is not a name"),
        (table("2018", 1), {"mapped": {"2018": "count"}, "ignored": ("2018",)}, "both --map and --ignore"),
        ("key,2018,count\na,1,2\n", {"mapped": {"2018": "count"}}, "count is given twice"),
    ],
)
async def test_a_mapping_that_would_lose_a_column_is_refused(text, options, cause):
    with pytest.raises(WrongUsage, match=cause):
        await import_file(BUNDLE, text.encode(), **options)


RECORDS = {"a": {"name": "box"}, "b": {"name": "bag"}}
ROWS = [{"key": key, **record} for key, record in RECORDS.items()]


@pytest.mark.parametrize(
    ("text", "options"),
    [
        ('\ufeff"Key",Name\r\na,box\r\n\ufeff"Key",Name\r\nb,bag\r\n', {}),
        ('Key,"Na\nme"\na,box\nb,bag\n', {}),
        ("Key,\n,\nKey,Name\na,box\nb,bag\n", {}),
        ("Key,Extra,Name,Extra\na,1,box,2\nb,3,bag,4\n", {"ignored": ("Extra",)}),
        (",key,name,\n0,a,box,\n1,b,bag,\n", {}),
        (",key,name\nx,a,box\ny,b,bag\n", {"ignored": ("",)}),
        (",name\na,box\nb,bag\n", {"key": ""}),
        *[(json.dumps(value, indent=indent), {}) for value in (RECORDS, ROWS) for indent in (None, 2)],
        ("\n".join(json.dumps(row, indent=2) for row in ROWS), {}),
    ],
)
async def test_every_layout_gives_the_same_documents(text, options):
    states, problems = await import_file(BUNDLE, text.encode(), **options)
    assert ({key: {"name": state["name"]} for key, state in states.items()}, problems) == (RECORDS, [])


async def test_a_constructor_receives_all_digits():
    bundle = from_source("""
from decimal import Decimal
from moot import Command, Document, anyone, on

class Account(Document):
    gate = anyone

    @on.construct
    def open(self, ctx: Command, number: int, balance: Decimal) -> None:
        pass
""").encode()
    text = b'{"key": "a", "number": 1234567890123456789, "balance": 19.90}'
    assert await import_file(bundle, text) == ({"a": {"number": "1234567890123456789", "balance": "19.90"}}, [])


async def test_a_refused_record_is_named_by_its_line():
    text = json.dumps({"a": {"tags": ["x"] * 50}, "b": {"count": "x"}, "c": {}}, indent=1)
    states, (problem,) = await import_file(BUNDLE, text.encode())
    assert (list(states), problem.line, problem.key) == (["a", "c"], 56, "b")


@pytest.mark.parametrize(
    ("text", "column", "default", "advised"),
    [
        ('"key","note","count"\n"a","",1\n"b","Jr",2\n', "note", [None, "Jr"], ["", "Jr"]),
        ("key,note,count\na, ,1\nb,,2\n", "note", [None, None], [" ", None]),
        ("key,note,count\na, ,NA\nb,NA,\n", "note", [None, None], [" ", None]),
    ],
)
async def test_a_note_names_the_option_for_the_other_reading(text, column, default, advised):
    notes = []
    assert await stored(text, column, notes=notes) == default
    (null,) = re.findall(r"use --null '(.*?)'", "\n".join(notes))
    assert await stored(text, column, null=null) == advised


async def test_a_refusal_names_the_member_that_does_not_fit():
    states, (problem,) = await import_file(BUNDLE, line("address", '{"since": "soon"}').encode())
    assert states == {}
    assert "Address.since" in problem.cause


async def test_a_member_of_fields_that_is_named_key_is_a_field():
    assert await stored('{"key": "0", "fields": {"key": "inner"}}', "key") == ["inner"]
