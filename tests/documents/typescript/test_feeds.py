"""Tests that only the `feed` policy of a TypeScript aggregate grants the exports of all documents."""

from __future__ import annotations

import pytest

from cluster.errors import PermissionDenied
from cluster.simulate.importing import load
from tests.documents.typescript.project import needs_node, project, with_packages

pytestmark = needs_node
pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

SOURCE = """import * as m from "moot-client/document";
export const it = m.document({ gate: m.anyone, listing: m.anyone, state: {} });
export const size = it.export({ returns: m.int, run: () => 7 });
const counted = { gate: m.anyone, measures: { all: m.measure.count() } };
export const Closed = it.aggregate(size, counted), Open = it.aggregate(size, { ...counted, feed: m.anyone });
export const Anns = it.aggregate(size, { ...counted, feed: (who) => who === "ann@acme" });
"""


def test_a_full_feed_needs_its_own_policy(tmp_path):
    document = load(project(with_packages(tmp_path), "fed", SOURCE)).simulate()
    for aggregate, who in (("Open", "bob@acme"), ("Anns", "ann@acme")):
        assert [change.value for change in document.feed(aggregate, by=who)] == [7]
    for aggregate in ("Closed", "Anns"):
        with pytest.raises(PermissionDenied):
            document.feed(aggregate, by="bob@acme")
