"""Tests that the engine reproduces the recorded outcomes of calls. If a new release does not, see docs/internals/engine.md."""

from __future__ import annotations

import json

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.documents.wasm.engine import settings
from cluster.documents.wasm.engine.core_module import NAME, CoreModule
from tests.documents.wasm.engine.recorded import CALLS, found

pytestmark = pytest.mark.slow


def test_recorded_calls_end_as_they_did() -> None:
    assert found() == json.loads(CALLS.read_text())


def test_releases_with_equal_call_outcomes_share_a_name_but_not_native_code() -> None:
    assert settings.RELEASE in settings.ALIKE
    assert settings.ALIKE[0] in NAME
    assert settings.RELEASE in CoreModule.cache_key
