"""Tests how a TypeScript route reads the names that a query or form repeats."""

from __future__ import annotations

import pytest

from cluster.documents.http.requests import BadRequest
from cluster.simulate.importing import load
from tests.documents.typescript.project import needs_node, project, with_packages

pytestmark = needs_node
pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

SOURCE = """import * as m from "moot-client/document";
export const it = m.document({ gate: m.anyone, state: {} });
export const tags = it.post("/tags/{read}", { body: m.form, returns: m.list(m.str), run: (doc, ctx, { read }, request) => ({
  one: () => [request.query.tag, request.body.tag],
  all: () => [...request.queryAll("tag"), ...request.formAll("tag"), ...request.formAll("none")],
  copy: () => Object.values({ ...request.body }),
})[read]() });
"""


def test_reading_one_value_of_a_repeated_name_is_a_bad_request(tmp_path):
    post = load(project(with_packages(tmp_path), "tags", SOURCE)).simulate().visitor("ann@acme").http.post
    assert post("/tags/all?tag=a&tag=b", form={"tag": ["c", "d"]}).json == ["a", "b", "c", "d"]
    assert post("/tags/all?tag=a", form={"tag": "c"}).json == ["a", "c"]
    assert post("/tags/one?tag=a&other=1&other=2", form={"tag": ["", "on"]}).json == ["a", "on"]
    with pytest.raises(BadRequest, match=r"2 values for 'tag': .* queryAll\('tag'\)"):
        post("/tags/one?tag=a&tag=b", form={"tag": "c"})
    for read in ("one", "copy"):
        with pytest.raises(BadRequest, match=r"2 values for 'tag': .* formAll\('tag'\)"):
            post(f"/tags/{read}?tag=a", form={"tag": ["c", "d"]})
