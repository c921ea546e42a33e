"""Tests the Python base for Yjs documents, and that a bundle contains it."""

from pathlib import Path

import pytest

from cluster.documents.deploy.bundle import from_path, from_source
from cluster.simulate import load
from cluster.simulate.importing import BundleFinder
from cluster.yjs import ydocument
from tests.seeds import extended, tiered
from tests.yjs.base_scenarios import LONG_SCENARIO, SCENARIOS, check

NOTE = Path(__file__).with_name("team_note.py")


@pytest.mark.parametrize("scenario", tiered([*SCENARIOS, extended(LONG_SCENARIO)]))
def test_the_python_base(scenario):
    check(load(NOTE), scenario)


def test_a_bundle_contains_the_base_only_if_it_imports_it(tmp_path):
    (tmp_path / "__init__.py").write_bytes(NOTE.read_bytes())
    for bundle in (from_path(NOTE), from_path(tmp_path), from_source(NOTE.read_text())):
        assert dict(bundle.files)["moot/yjs/ydocument.py"] == Path(ydocument.__file__).read_bytes()
    assert len(from_source("# moot.yjs.ydocument").files) == 1


def test_a_project_with_the_base_still_imports_the_installed_moot():
    assert BundleFinder(NOTE).find_spec("moot.yjs.ydocument") is None
