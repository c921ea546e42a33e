"""Generates and loads stubs."""

from __future__ import annotations

import importlib.util
import sys
from pathlib import Path
from types import ModuleType
from typing import Any

from cluster.documents.deploy.bundle import from_path
from cluster.documents.deploy.loader import BundleLoader


def schema_of(path: Path) -> dict[str, Any]:
    return BundleLoader().load(from_path(path).encode()).schema()


def loaded(path: Path) -> ModuleType:
    spec = importlib.util.spec_from_file_location(path.stem, path)
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    sys.modules[path.stem] = module
    spec.loader.exec_module(module)
    return module
