"""Tests that the TypeScript test kit can watch a document before it is created."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.documents.typescript.project import needs_node, project, with_packages

DOCUMENT = """import { anyone, document, str } from "moot-client/document";

export const note = document({ gate: anyone, state: { text: str.default("tea") }, visible: { text: anyone } });
"""
SCRIPT = """import { simulate } from "moot-client/test";

const note = await simulate(undefined, { by: null }), ann = note.visitor("ann@acme");
await ann.watch().catch((error) => console.log(error.reason));
const screen = await ann.watch({}, { wait: true });
console.log(screen.view);
await note.part(await note.beside({}, { key: "other" }));
await note.part();
await note.join();
await ann.create();
await note.advance(2000);
await screen.show();
console.log(screen.view.text);
"""


@pytest.mark.slow
@pytest.mark.extended
@needs_node
def test_a_screen_waits_for_its_document(tmp_path):
    made = project(with_packages(tmp_path), "note", DOCUMENT)
    (made / "script.js").write_text(SCRIPT)
    environment = os.environ | {"MOOT": str(Path(sys.executable).with_name("moot"))}
    done = subprocess.run(["node", "script.js"], cwd=made, env=environment, capture_output=True, text=True, timeout=120)
    assert done.stdout.split() == ["UNKNOWN_DOCUMENT", "undefined", "tea"], done.stderr
