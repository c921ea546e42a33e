"""Tests that a project gets the current rules from its installed `moot-client`, or an error that names the remedy."""

import json

import pytest

from cluster.documents.typescript.building import RELEASE_MIN, build, build_command
from cluster.documents.typescript.installed import PACKAGE, find_package
from cluster.errors import InvalidBundle
from tests.documents.typescript.project import needs_node, project, with_packages


def install(folder, description):
    (folder / PACKAGE).mkdir(parents=True, exist_ok=True)
    (folder / PACKAGE / "package.json").write_text(description)
    return folder.resolve() / PACKAGE


@pytest.mark.parametrize("version", ["0.9.0", "0.9.0-dev.0", "0.10.0", "1.0.0"])
def test_the_nearest_recent_package_is_found(tmp_path, version):
    install(tmp_path, '{"version": "0.7.0"}')
    package = install(tmp_path / "app", json.dumps({"version": version}))
    assert find_package(tmp_path / "app" / "room", RELEASE_MIN) == package


@pytest.mark.parametrize(
    ("description", "version"), [('{"version": "0.8.0"}', "0.8.0"), ("{}", "unknown"), ("[]", "unknown"), ("{", "unknown")]
)
def test_an_earlier_or_damaged_package_is_rejected_with_the_remedy(tmp_path, description, version):
    install(tmp_path, description)
    with pytest.raises(InvalidBundle, match=f"has version {version}, but 0.9 or later is required: run `moot npm-package"):
        build_command(tmp_path)


@needs_node
def test_an_earlier_pin_stops_the_build(tmp_path):
    made = project(with_packages(tmp_path), "auction")
    (made / "package.json").write_text('{"moot": {"document": "auction.ts", "edition": "0.5"}}')
    with pytest.raises(InvalidBundle, match=r"package\.json:1: pin: "):
        build(made)
