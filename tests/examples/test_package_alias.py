"""Tests that documents can import from both `moot` and its alias `cluster`."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

import pytest

import cluster.examples
from cluster.documents.deploy.bundle import from_path
from cluster.documents.deploy.loader import BundleLoader
from tests.seeds import thinned

pytestmark = pytest.mark.slow

FOLDER = Path(cluster.examples.__file__).parent
EXAMPLES = [
    Path(f"{path.parent if path.stem == '__init__' else path}:{name}")
    for path in sorted(FOLDER.rglob("*.py"))
    for name in re.findall(r"^class (\w+)\(Document", path.read_text(), flags=re.MULTILINE)
]


@pytest.mark.parametrize("path", thinned(EXAMPLES, 7), ids=lambda path: path.name)
def test_an_example_is_the_same_under_both_package_names(path: Path) -> None:
    bundle = from_path(path)
    files = tuple((name, content.replace(b"from moot import", b"from cluster import")) for name, content in bundle.files)
    assert files != bundle.files
    named, other = (BundleLoader().load(each.encode()).schema() for each in (bundle, replace(bundle, files=files)))
    assert named == other
