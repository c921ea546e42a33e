"""Tests that the documented limits match the code."""

from __future__ import annotations

import re
from pathlib import Path

from cluster.documents.api.remote_policies import REMOTE_POLICIES_MAX
from cluster.documents.declaration.aggregates import AGGREGATES_MAX, MEASURES_MAX
from cluster.documents.declaration.class_reader import PARAMETERS_MAX
from cluster.documents.declaration.links import LINKS_MAX
from cluster.documents.declaration.routes import ROUTES_MAX
from cluster.documents.declaration.type_sizes import EXPANDED_TYPES_MAX
from cluster.documents.deploy.bundle import BUNDLE_BYTES_MAX, FILE_BYTES_MAX, FILES_MAX
from cluster.documents.deploy.checks.lint import MEMBERS_MAX
from cluster.documents.execution.upgrades import ROW_STEPS
from cluster.documents.handlers.links import KEYS_STEPS_MAX
from cluster.documents.state.node import DEPTH_MAX
from cluster.documents.state.schema_definitions import REPEATED_ITEMS_MAX
from cluster.documents.state.values.blob import BLOB_BYTES_MAX
from cluster.documents.state.values.scalars import INT_MAX
from cluster.documents.views.arguments import ARGUMENTS_BYTES_MAX
from cluster.documents.views.budget import FIELD_STEPS_MAX, FIELD_STEPS_PER_ROW, ROW_STEPS_MAX
from cluster.documents.views.exports import COUNTED_BYTES_MAX, EXPORT_BYTES_MAX, EXPORT_STEPS_MAX
from cluster.documents.views.terms import QUERY_TERMS_MAX
from cluster.documents.wasm.packing import MODULE_BYTES_MAX
from cluster.ids import KEY_BYTES_MAX, check_key

SECTION = (Path(__file__).parents[2] / "docs" / "limits.md").read_text().partition("## Limits on document code")[2]


def test_the_page_has_the_limits_of_the_code() -> None:
    shown = [int(number.replace(",", "")) for number in re.findall(r"^\|[^|]+\| ([\d,]+) \|", SECTION, re.MULTILINE)]
    assert shown == [
        *(ROW_STEPS_MAX, FIELD_STEPS_MAX, FIELD_STEPS_PER_ROW, EXPORT_STEPS_MAX, EXPORT_BYTES_MAX, COUNTED_BYTES_MAX),
        *(
            QUERY_TERMS_MAX,
            KEYS_STEPS_MAX,
            LINKS_MAX,
            REMOTE_POLICIES_MAX,
            AGGREGATES_MAX,
            MEASURES_MAX,
            ROUTES_MAX,
            MEMBERS_MAX,
        ),
        *(PARAMETERS_MAX, ARGUMENTS_BYTES_MAX),
        *(ROW_STEPS, BLOB_BYTES_MAX, KEY_BYTES_MAX, INT_MAX.bit_length() + 1, DEPTH_MAX),
        *(EXPANDED_TYPES_MAX, REPEATED_ITEMS_MAX),
        *(BUNDLE_BYTES_MAX, FILES_MAX, FILE_BYTES_MAX, MODULE_BYTES_MAX),
    ]


def test_the_keys_that_the_page_shows_are_legal() -> None:
    [line] = [line for line in SECTION.splitlines() if line.startswith("A document's key is")]
    keys = re.findall("`([^`]+)`", line)
    assert keys
    for key in keys:
        check_key(key)
