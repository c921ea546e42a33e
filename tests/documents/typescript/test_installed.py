"""Tests that a project gets the current rules from its installed `moot-client`, or an error that names the remedy."""

import json
from pathlib import Path

import pytest

from cluster.documents.typescript.building import build
from cluster.documents.typescript.installed import PACKAGE, find_package
from cluster.errors import InvalidBundle
from cluster.simulate import load
from tests.documents.typescript.project import needs_node, project, with_packages
from tests.upgrade.release import files, packed


def install(folder, description):
    (folder / PACKAGE).mkdir(parents=True, exist_ok=True)
    (folder / PACKAGE / "package.json").write_text(description)
    return folder.resolve() / PACKAGE


@pytest.mark.parametrize("version", ["0.8.0", "0.9.0-dev.0", "0.10.0", "1.0.0"])
def test_the_nearest_recent_package_is_found(tmp_path, version):
    install(tmp_path, '{"version": "0.7.0"}')
    package = install(tmp_path / "app", json.dumps({"version": version}))
    assert find_package(tmp_path / "app" / "room") == package


@pytest.mark.parametrize(
    ("description", "version"), [('{"version": "0.7.0"}', "0.7.0"), ("{}", "unknown"), ("[]", "unknown"), ("{", "unknown")]
)
def test_an_earlier_or_damaged_package_is_rejected_with_the_remedy(tmp_path, description, version):
    install(tmp_path, description)
    with pytest.raises(InvalidBundle, match=f"has version {version}, but 0.8 or later is required: run `moot npm-package"):
        find_package(tmp_path)


@needs_node
def test_an_earlier_pin_stops_the_build(tmp_path):
    made = project(with_packages(tmp_path), "auction")
    (made / "package.json").write_text('{"moot": {"document": "auction.ts", "edition": "0.5"}}')
    with pytest.raises(InvalidBundle, match=r"package\.json:1: pin: "):
        build(made)


@needs_node
@pytest.mark.slow
def test_the_package_of_0_8_0_builds_with_the_current_rules(tmp_path):
    package = install(with_packages(tmp_path), '{"version": "0.8.0", "type": "module"}')
    released = files(next(each for each in packed() if each.version == "0.8.0").archive.read_bytes())
    for path, content in released.items():
        if Path(path).parent == Path("cluster/documents/typescript"):
            (package / "document" / Path(path).name).write_bytes(content)
    text = """
        import { anyone, document } from "moot-client/document/document.js";
        export const room = document({ gate: anyone, state: {} });
        export const isAnn = room.policy((doc, who) => who === "ann@acme", { colour: "red" });
    """
    with pytest.raises(InvalidBundle, match="policy has no option `colour`"):
        load(project(tmp_path, "room", text))
