"""Tests for `moot npm-package`."""

import json

import pytest

from cluster.tools.projects.npm_package import package_files
from tests.cli.terminal import called


def test_an_older_package_is_overwritten(tmp_path):
    folder = tmp_path / "client"
    folder.mkdir()
    (folder / "package.json").write_text('{"name": "moot-client", "version": "0.1.0"}')
    done = called("npm-package", "client", "--json", cwd=tmp_path)
    files = package_files()
    assert done.code == 0, done.err
    assert {name: (folder / name).read_bytes() for name in files} == files
    assert json.loads(done.out)["version"] == json.loads(files["package.json"])["version"]


def test_a_file_in_place_of_the_directory_is_a_usage_error(tmp_path):
    (tmp_path / "client").touch()
    done = called("npm-package", "client", cwd=tmp_path)
    assert done.code == 2
    assert "cannot write client" in done.err


@pytest.mark.parametrize(
    ("name", "content"), [("package.json", '{"name": "shop"}'), ("package.json", "[]"), ("README.md", "# Shop")]
)
def test_the_files_of_another_project_are_replaced_only_with_force(tmp_path, name, content):
    project = tmp_path / "shop"
    project.mkdir()
    (project / name).write_text(content)
    refused = called("npm-package", "shop", cwd=tmp_path)
    assert (refused.code, "--force" in refused.err) == (2, True)
    assert {each.name: each.read_text() for each in project.iterdir()} == {name: content}

    assert called("npm-package", "shop", "--force", cwd=tmp_path).code == 0
    assert (project / name).read_bytes() == package_files()[name]
