"""Tests that a bundle has all servable static files, and that only a bundler's manifest makes one immutable."""

from __future__ import annotations

import json

import pytest

from cluster.documents.deploy.bundle import from_path
from cluster.documents.deploy.warnings.omitted_files import omission_warnings
from cluster.documents.http.static_files import static_files

HASHED = "assets/index-B7xq2LmA.js"
MANIFEST = json.dumps({"index.html": {"file": HASHED, "name": "index"}})
SITE = {
    "index.html": "",
    ".well-known/security.txt": "",
    "build/notes.txt": "",
    "lib/dist/a.js": "",
    "lib/dist/chunk.js": "",
    "lib/dist/tests/fixture.json": "",
    "tests/spec.js": "",
}


@pytest.fixture(params=["__init__.py", "document.json"])
def project(request, tmp_path):
    """A function that writes a project with static files, and returns its directory."""

    def write(files):
        named = {f"static/{name}": text for name, text in files.items()}
        named[request.param] = json.dumps({"module": "a.wasm", "page": "static/index.html"})
        for name, text in named.items():
            (tmp_path / "document" / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / "document" / name).write_text(text)
        return tmp_path / "document"

    return write


def served(folder):
    return {path.removeprefix("/static/"): file for path, file in static_files(from_path(folder).files, "document").items()}


@pytest.mark.parametrize("output", ["", "app/"])
@pytest.mark.parametrize(("manifest", "is_known"), [(MANIFEST, True), (None, False), ("[", False)])
def test_only_a_manifest_makes_a_file_immutable(project, output, manifest, is_known):
    names = [output + HASHED, f"{output}assets/game-3DEngine.js", f"{output}assets/own-C8yr3MnB.js"]
    folder = project(dict.fromkeys(names, "") | ({f"{output}.vite/manifest.json": manifest} if manifest else {}))
    assert {name: file.is_immutable for name, file in served(folder).items()} == dict(
        zip(names, [is_known, False, False], strict=True)
    )
    assert omission_warnings(folder, from_path(folder)) == []


def test_directories_that_hold_no_document_code_are_served(project):
    assert set(served(project(SITE))) == set(SITE)
