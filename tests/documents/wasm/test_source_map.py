"""Tests that source maps translate locations in generated files to the author's files."""

from __future__ import annotations

import json

import pytest

from cluster.documents.wasm.source_map import SourceMap

MAPPINGS = "AAAA;ACGE,IAAC;;UADF"
"""Line 1 comes from line 1 of the first source. Line 2 comes from line 4 of the second, and from column 5 on of the first."""


def written(**more: object) -> bytes:
    return json.dumps(
        {"version": 3, "sources": ["../tally.ts", "../lib/cards.ts"], "names": [], "mappings": MAPPINGS, **more}
    ).encode()


@pytest.mark.parametrize(
    ("line", "column", "place"),
    [
        (1, 1, ("tally.ts", 1, 1)),
        (1, 90, ("tally.ts", 1, 1)),
        (2, 4, ("lib/cards.ts", 4, 3)),
        (3, 1, None),
        (4, 10, None),
        (9, 1, None),
        (0, 1, None),
    ],
)
def test_a_location_maps_to_the_last_mapping_before_it(line: int, column: int, place: tuple[str, int, int] | None) -> None:
    assert SourceMap(written()).locate(line, column) == place


def test_a_trace_has_the_frames_of_the_author_alone() -> None:
    trace = (
        "TypeError: no\n    at write (<input>:2:2)\n    at run (<input>:1:7)\n    at <eval> (<input>:3:1)\n    at map (native)"
    )
    assert SourceMap(written(ignoreList=[1])).translate_trace(trace) == "TypeError: no\n    at run (tally.ts:1:1)"


@pytest.mark.parametrize("broken", [b"", b"[]", b"{}", written(mappings="?"), written(mappings="A\u00e9"), written(sources=5)])
def test_a_map_that_cannot_be_read_is_left_out(broken: bytes) -> None:
    assert SourceMap.beside("tally.js", {"tally.js.map": broken}) is None
    assert SourceMap.beside("tally.js", {}) is None
