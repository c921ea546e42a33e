"""Tests that hidden values never affect a viewer of a TypeScript document. See chaos/privacy/."""

from __future__ import annotations

from pathlib import Path

import pytest

from chaos.privacy.matrix import Matrix
from tests.documents.typescript.project import needs_node, with_packages
from tests.seeds import first_seed

pytestmark = [needs_node, pytest.mark.slow]
pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")


def test_every_place_and_rule_keeps_its_secrets(tmp_path: Path) -> None:
    project = with_packages(tmp_path) / "subject"
    project.mkdir()
    matrix = Matrix(first_seed())
    matrix.run_typescript(project, every_episode=False)
    assert matrix.ran
    assert not matrix.failures, str(matrix.failures[0])
