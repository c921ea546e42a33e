"""Tests ranked indexes that TypeScript declares, in both test kits."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.simulate.importing import load
from tests.documents.typescript.project import needs_node, project, with_packages

pytestmark = needs_node

NOTE = """import * as m from "moot-client/document";
export const note = m.document({ gate: m.anyone, state: { text: m.str } });
export const open = note.construct({ args: { text: m.str }, run(doc, ctx, { text }) { doc.text = text; } });
export const entry = note.export({ returns: m.record("Entry", { text: m.str }), run: (doc) => ({ text: doc.text }) });
const best = m.measure.index([], { words: "text", ranked: true });
const weighed = m.measure.index([], { words: { text: 5 }, ranked: true });
const listed = m.measure.index([], { words: ["text"] });
export const Notes = note.aggregate(entry, { gate: m.anyone, measures: { best, weighed, listed } });
"""
SCRIPT = """import { simulate } from "moot-client/test";

const note = await simulate({ text: "tea cake" }, { key: "a" });
await note.beside({ text: "tea tea" }, { key: "b" });
const ann = note.visitor("ann@acme"), page = { where: { text: "tea" }, limit: 1 };
const first = await ann.find("Notes/best", page);
const second = await ann.find("Notes/best", { ...page, after: first.next });
console.log(first.rows[0].document, second.rows[0].document);
process.exit(0);
"""


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return project(with_packages(tmp_path_factory.mktemp("ranking")), "note", NOTE)


def test_the_best_match_comes_first(folder):
    cls = load(folder)
    note = cls.simulate(key="a", text="tea cake")
    note.beside(cls, key="b", text="tea tea")
    assert [row["document"] for row in note.find("Notes.best", {"text": "tea"}).rows] == ["b", "a"]
    assert [row["document"] for row in note.find("Notes.weighed", {"words": "tea"}).rows] == ["b", "a"]
    assert [row["document"] for row in note.find("Notes.listed", {"words": "tea"}).rows] == ["a", "b"]


@pytest.mark.extended
def test_the_typescript_kit_returns_ranked_pages(folder):
    moot = folder.parent / "moot"
    moot.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m cluster "$@"\n')
    moot.chmod(0o755)
    (folder / "script.js").write_text(SCRIPT)
    environment = os.environ | {"MOOT": str(moot), "PYTHONPATH": str(Path(__file__).parents[3])}
    done = subprocess.run(["node", "script.js"], cwd=folder, env=environment, capture_output=True, text=True, timeout=120)
    assert done.stdout.split() == ["b", "a"], done.stderr
