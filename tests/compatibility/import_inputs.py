"""The files that `python -m tests.compatibility.imports` gives to a release. To change a recorded input, give it a new name."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple


class Input(NamedTuple):
    """A file, the members of the document class that it is imported into, and the `RowOptions`."""

    members: str
    text: str
    options: Mapping[str, Any] = {}
    encoding: str = "utf-8"


NOTE: Final = "note: str | None = None; count: int | None = 7"
NAME: Final = "name: str = 'unnamed'; count: int | None = 7"
REGION: Final = "region: Region | None = None; count: int | None = 7"
NUMBERS: Final = "count: int = 0; price: Decimal = Decimal(0)"
DAY: Final = "day: date | None = None"
SEEN: Final = "seen: datetime | None = None"
KEY: Final = "key: str = 'unknown'; count: int = 0"
NESTED: Final = "tags: list[str]; address: Address | None = None"
OTHERS: Final = "done: bool = False; term: timedelta = timedelta(0); photo: bytes = b''; token: UUID | None = None"
CONSTRUCTOR: Final = """@on.construct
    def open(self, ctx: Command, count: int, note: str | None, name: str = "unnamed") -> None: pass"""

INPUTS: Final = {
    # Layouts
    "commas": Input(NAME, 'key,name,count\n007,"Zoë, ""Z""\nB", 3\nb, 007 ,\nc,,0\n'),
    "title and semicolons": Input(NAME, "Stock;;\r\n\r\nKey;Name;Count;\r\n;;;\r\na;Zoë;1;\r\n", encoding="cp1252"),
    "tabs": Input(NAME, "key\tname\ra\tZoë\r", encoding="utf-16"),
    "spaces after commas": Input(NOTE, 'key, note, count\na, "x, y", 1\nb, , 2\n'),
    "key and ignored columns": Input(NAME, "E-Mail|Name|Fax No\na@b.c|x|1\n", {"key": "email", "ignored": ["fax_no"]}),
    "row numbers": Input(NAME, ",key,name\n0,a,x\n1,b,y\n"),
    "constructor": Input(CONSTRUCTOR, "key,count,note,name\na,1,,\nb,2,x,y\n"),
    "JSON Lines": Input(NAME, '{"key": 1, "Name": "NA", "count": null}\n\n{"key": "b", "fields": {"count": 5.0}}\n'),
    "JSON array": Input(NAME, '[\n{"key": "a", "name": "x"},\n{"key": "b"}\n]'),
    # Missing values
    "empty cells": Input(NOTE, "key,note,count\na,,\nb,x,1\n"),
    "padded cells": Input(NOTE, "key,note,count\na,   ,1\nb,xyz, \n"),
    "everything quoted": Input(NOTE, '"key","note","count"\n"a","",""\n"b","x","1"\n'),
    "all text quoted": Input(NOTE, '"key","note","count"\n"a","",1\n"b","x",""\n'),
    "empty quotes beside empty cells": Input(NOTE, 'key,note,count\na,"",1\nb,,2\n'),
    "empty quotes beside bare text": Input(NOTE, 'key,note,count\na,"",1\nb,x,2\n'),
    "NA in a string": Input(NAME, "key,name\na,NA\nb,NULL\nc,\\N\n"),
    "NA in a string, other text quoted": Input(NAME, '"key","name","count"\n"a",NA,1\n"b","x",2\n'),
    "NA in a string, quoted and bare": Input(NAME, '"key","name"\n"a",NA\n"b","NA"\n'),
    "NA in an optional string": Input(NOTE, "key,note\na,NA\nb,\nc,NULL\n"),
    "NA in an optional string, other text quoted": Input(NOTE, '"key","note"\n"a",NA\n"b","x"\n'),
    "NA in an Enum": Input(REGION, "key,region\na,NA\nb,EU\nc,\n"),
    "NA in an Enum, other text quoted": Input(REGION, '"key","region"\n"a",NA\n"b","EU"\n'),
    "NA in all columns": Input(NAME, '"key","name","count"\n"a",NA,NA\n"b","x",1\n'),
    "NULL in all columns": Input(NOTE, 'key,note,count\na,NULL,NULL\nb,"NULL",1\nc,,2\n'),
    "backslash N in an optional string": Input(NOTE, "key,note\na,\\N\nb,x\n"),
    "PostgreSQL's text format": Input(NOTE, "key\tnote\na\t\\N\nb\tx\\ty\n"),
    "--null NA": Input(NOTE, "key,note,count\na,NA,NA\nb,,1\n", {"null": "NA"}),
    "--null ''": Input(NOTE, 'key,note,count\na,,\nb,"",1\nc, ,2\nd,NA,3\n', {"null": ""}),
    # Keys
    "key beside fields": Input(KEY, '{"key": "a", "fields": {"count": 1}}\n'),
    "key beside and in fields": Input(KEY, '{"key": "a", "fields": {"key": "D major"}}\n{"key": "b", "fields": {}}\n'),
    "key beside fields, of another type": Input("key: int = 0", '{"key": "a", "fields": {}}\n'),
    "key beside fields, in an array": Input(KEY, '[{"key": "a", "fields": {"count": 1}}]'),
    "key of a record": Input(KEY, '{"a": {"count": 1}, "b": {"count": 2}}'),
    "key as a column": Input(KEY, "key,count\na,1\n"),
    # Numbers
    "signs": Input(NUMBERS, "key;count;price\na;(5);2,50-\nb;+3,0;\u22121e3\nc;9223372036854775807;.5\n"),
    "three decimals": Input(NUMBERS, "key,count,price\na,12.000,1.250\n"),
    "both decimal separators": Input(NUMBERS, 'key,price\na,1.250\nb,2.5\nc,"3,5"\n'),
    "a decimal comma proves grouping": Input(NUMBERS, 'key,price\na,1.250\nb,"12,50"\n'),
    "--decimal": Input(NUMBERS, "key;count;price\na;1.234;1 234,5\n", {"decimal": ","}),
    "mixed thousands separators": Input(NUMBERS, "key;count\na;1 234'567\n", {"decimal": "."}),
    "currency": Input(NUMBERS, 'key,price\na,"$1,234.50"\nb,($2)\n'),
    "one doubtful number": Input(NUMBERS, "key;price\na;1.234\nb;5\n"),
    "an integer that must be grouped": Input(NUMBERS, "key,count\na,12.000\nb,1.250\nc,5\n"),
    "JSON numbers": Input(NUMBERS, '{"key": "a", "count": "9007199254740993", "price": 0.5}\n{"key": "b", "price": "1.250"}\n'),
    "JSON number with a trailing zero": Input(NUMBERS, '{"key": "a", "price": 19.90}\n'),
    # Dates and times
    "dates": Input(DAY, 'key,day\na,2030-01-02\nb,2030/1/2\nc,02.01.2030\nd,2 Jan 2030\ne,"January 2, 2030"\nf,2-Jan-2030\n'),
    "a date proves the order": Input(DAY, "key,day\na,1/2/2030\nb,1/31/2030\n"),
    "one doubtful date": Input(DAY, "key,day\na,1/2/2030\nb,2030-01-31\n"),
    "--date-order": Input(DAY, "key,day\na,1/2/2030\n", {"date_order": "dmy"}),
    "--years-from": Input(DAY, "key,day\na,7/15/18\nb,1/2/50\n", {"years_from": 1950}),
    "times": Input(SEEN, "key,seen\na,2030-01-31 12:00Z\nb,2030-01-31T13:00:00.123456+0100\n"),
    "times as JSON in cells": Input(SEEN, 'key,seen\na,null\nb,"""2030-01-31T12:00Z"""\n'),
    "one time without a zone": Input(SEEN, "key,seen\na,2030-01-31 12:00\nb,2030-01-31 12:00Z\n"),
    "--zone": Input(SEEN, "key,seen\na,2030-01-31 12:00\n", {"zone": "Europe/Berlin"}),
    "one time without a unit": Input(SEEN, '{"key": "a", "seen": 1896091200}\n{"key": "b", "seen": "2030-01-31T12:00Z"}\n'),
    "Unix milliseconds": Input(SEEN, "key,seen\na,1896091200000\n"),
    # Other types
    "scalars": Input(OTHERS, "key,done,term,photo,token\na,Yes,P1DT2H,aGkK,00010203-0405-0607-0809-0a0b0c0d0e0f\nb,0,,NULL,\n"),
    "JSON in cells": Input(NESTED, 'key,tags,address\na,"[""x"", ""NA""]","{""zip_code"": ""01""}"\nb,[],null\n'),
    "PostgreSQL's and Python's lists": Input(NESTED, "key;tags\na;{x,y}\nb;['x', 'y']\n"),
    "Extended JSON": Input(SEEN, '{"_id": {"$oid": "65f000000000000000000001"}, "seen": {"$date": 1}}\n', {"key": "_id"}),
    "--map": Input(NUMBERS, "key,2018,Price ($)\na,1,2.5\n", {"mapped": {"2018": "count", "Price ($)": "price"}}),
}
