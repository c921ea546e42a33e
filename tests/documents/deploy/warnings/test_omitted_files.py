"""Tests that every file under `static/` is either bundled or named in a warning."""

from __future__ import annotations

import json

import pytest

from cluster.documents.deploy.bundle import from_path
from cluster.documents.deploy.warnings.omitted_files import omission_warnings

BUNDLED = [".well-known/assetlinks.json", "build/a.js", "index.html", "lib/dist/chart.js", "tests/quiz.html", "tool.py"]
OMITTED = {
    ".env": ".env",
    ".git/config": ".git",
    ".well-known/.env.local": ".well-known/.env.local",
    "index.html~": "index.html~",
    "lib/node_modules/a/index.js": "lib/node_modules",
    "my-tool.py": "my-tool.py",
}
"""Each file, and what the warning about it names."""


def write(folder, names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text("")


def named(project, static):
    return {
        warning.text.partition(" is not")[0].removeprefix(f"{static}/")
        for warning in omission_warnings(project, from_path(project))
    }


@pytest.mark.parametrize("document", ["__init__.py", "document.json"])
def test_a_static_file_is_bundled_or_named(tmp_path, document):
    site, static = tmp_path / "site", tmp_path / "site/static"
    write(static, [*BUNDLED, *OMITTED, "../dist/other.js", "../.well-known/other"])
    (site / document).write_text(json.dumps({"module": "a.wasm", "page": "static/index.html"}))
    (static / "empty").mkdir()
    (static / "link.js").symlink_to(static / "build/a.js")
    (static / "linked").symlink_to(static / "build")
    assert [
        path.partition("/static/")[2] for path, _ in from_path(site).files if "/" in path and not path.endswith(document)
    ] == BUNDLED
    assert named(site, static) == {*OMITTED.values(), "link.js", "linked"}


def test_a_typescript_project_is_compared_with_its_sources(tmp_path):
    write(tmp_path, ["static/index.html", "static/page.ts", "static/.env", "build/static/index.html", "build/static/page.js"])
    (tmp_path / "package.json").write_text(json.dumps({"moot": {"document": "site.ts"}}))
    (tmp_path / "build/document.json").write_text(json.dumps({"module": "a.js", "page": "static/index.html"}))
    assert named(tmp_path, tmp_path / "static") == {".env"}
