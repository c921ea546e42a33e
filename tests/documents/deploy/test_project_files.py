"""Tests that the edition selects the static files of a bundle, and that only a bundler's manifest makes one immutable."""

from __future__ import annotations

import json

import pytest

from cluster.documents.deploy.bundle import FILE_BYTES_MAX, from_path
from cluster.documents.deploy.checks.omitted_files import omission_warnings
from cluster.documents.http.static_files import static_files

HASHED = "assets/index-B7xq2LmA.js"
MANIFEST = json.dumps({"index.html": {"file": HASHED, "name": "index"}})
SITE = {
    "index.html": '<script src="static/lib/dist/a.js"></script><script src="tests/spec.js"></script>',
    ".well-known/security.txt": "",
    "build/notes.txt": "",
    "lib/dist/a.js": "",
    "lib/dist/chunk.js": "",
    "lib/dist/tests/fixture.json": "",
    "tests/spec.js": "",
}


@pytest.fixture(params=["__init__.py", "document.json"])
def project(request, tmp_path):
    """A function that writes a project with a pin and static files, and returns its directory."""

    def write(edition, files, page="static/index.html"):
        named = {f"static/{name}": text for name, text in files.items()}
        named[request.param] = json.dumps({"module": "a.wasm", "page": page})
        for name, text in named.items():
            (tmp_path / "document" / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / "document" / name).write_text(text)
        (tmp_path / "pyproject.toml").write_text(f'[tool.moot]\nedition = "{edition}"' if edition else "")
        return tmp_path / "document"

    return write


def served(folder):
    return {path.removeprefix("/static/"): file for path, file in static_files(from_path(folder).files, "document").items()}


@pytest.mark.parametrize(
    ("edition", "deployed", "omitted"),
    [
        ("0.4", ["index.html"], 4),
        (None, ["index.html", ".well-known/security.txt", "lib/dist/a.js", "lib/dist/chunk.js"], 3),
        ("0.5", SITE, 0),
    ],
)
def test_the_edition_selects_the_files_and_a_warning_names_the_pin(project, edition, deployed, omitted):
    folder = project(edition, SITE | {"lib/b.js": ""})
    assert set(served(folder)) == {*deployed, "lib/b.js"}
    assert ['"0.5"' in warning for warning in omission_warnings(folder, from_path(folder))] == [True] * omitted


@pytest.mark.parametrize("edition", ["0.1", "0.4", None])
def test_a_file_that_is_left_out_may_have_any_size(project, edition):
    large = "x" * (FILE_BYTES_MAX + 1)
    assert set(served(project(edition, {"index.html": "", "tests/a.json": large, "build/a.js": large}))) == {"index.html"}


@pytest.mark.parametrize(
    ("name", "text", "is_used"),
    [
        ("index.html", "<script src=/dist/index.html?v=2>", True),
        ("index.html", '<a href="/site/home/static/dist/">', True),
        ("css/main.css", "@import url(../dist/index.html);", True),
        ("index.html", '<a href="https://cdn.example/static/dist/index.html">', False),
        ("index.html", '<a href="dist/other.html">', False),
        ("main.js", "// see dist/index.html", False),
        ("package.json", '{"main": "dist/index.html"}', False),
    ],
)
def test_code_without_a_pin_gets_the_output_that_it_refers_to(project, name, text, is_used):
    assert ("dist/index.html" in served(project(None, {name: text, "dist/index.html": ""}))) == is_used


def test_references_are_followed_from_the_page_of_the_class(project):
    files = {"dist/index.html": '<script src="../build/a.js">', "build/a.js": ""}
    assert set(served(project(None, files, page="static/dist/index.html"))) == set(files)


@pytest.mark.parametrize("output", ["", "app/"])
@pytest.mark.parametrize(
    ("edition", "manifest", "is_known"),
    [("0.5", MANIFEST, True), (None, MANIFEST, True), ("0.4", MANIFEST, False), ("0.5", None, False), ("0.5", "[", False)],
)
def test_only_a_manifest_makes_a_file_immutable(project, output, edition, manifest, is_known):
    names = [output + HASHED, f"{output}assets/game-3DEngine.js", f"{output}assets/own-C8yr3MnB.js"]
    folder = project(edition, dict.fromkeys(names, "") | ({f"{output}.vite/manifest.json": manifest} if manifest else {}))
    assert {name: file.is_immutable for name, file in served(folder).items()} == dict(
        zip(names, [is_known, False, False], strict=True)
    )
    assert omission_warnings(folder, from_path(folder)) == []
