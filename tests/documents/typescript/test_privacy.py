"""Tests that hidden values never affect a viewer of a TypeScript document. See chaos/privacy/."""

from __future__ import annotations

from itertools import islice
from pathlib import Path

import pytest

from chaos.privacy import typescript
from chaos.privacy.matrix import Matrix
from tests.documents.typescript.project import needs_node, with_packages
from tests.seeds import at_both_sizes, first_seed, stride

pytestmark = [needs_node, pytest.mark.slow]
pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")


@at_both_sizes
def test_every_place_and_rule_keeps_its_secrets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_full: bool) -> None:
    """CI runs one in six of the pairs of a place and a rule, which reaches every exit."""
    shapes, one_in = typescript.shapes, 1 if in_full else stride(6)
    monkeypatch.setattr(typescript, "shapes", lambda chance: islice(shapes(chance), 0, None, one_in))
    project = with_packages(tmp_path) / "subject"
    project.mkdir()
    matrix = Matrix(first_seed())
    matrix.run_typescript(project, every_episode=False)
    assert matrix.ran
    assert not matrix.failures, str(matrix.failures[0])
