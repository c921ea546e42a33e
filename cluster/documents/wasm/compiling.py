"""Compiles modules with the WebAssembly engine.

The engine is an optional extra that is imported by name when the first module is compiled, so installations without WebAssembly
documents neither need nor load it.
"""

from __future__ import annotations

import importlib
from typing import Any

from cluster.documents.meter import SEMANTICS
from cluster.documents.wasm.guest import Guest, Program
from cluster.errors import InvalidBundle


def engine() -> Any:
    """Import cluster.documents.wasm.engine.engine. Raises InvalidBundle if its dependencies are not installed."""
    try:
        return importlib.import_module("cluster.documents.wasm.engine.engine")
    except ImportError as error:
        raise InvalidBundle("WebAssembly support is not installed: pip install 'moot[wasm]'") from error


def compile_module(module: bytes, format: int = SEMANTICS) -> Guest | Program:
    """Compile a module synchronously. format: the bundle's format. Raises UnfitModule or InvalidBundle."""
    compiled: Guest | Program = engine().compile_module(module, format)
    return compiled
