"""Tests that the recorded surface covers every module that the manual names."""

from __future__ import annotations

import re
from importlib import import_module

import pytest

from cluster import errors
from tests.compatibility.surface import ROOT
from tests.compatibility.surface_declared import DOCUMENT_CODE, MODULES, definitions, imported_by, manual

MANUAL = manual(ROOT)
NOT_IMPORTS = re.compile(r"python -m (moot|cluster)\S*|^INFO +\S+|^Spans have the attributes.*", re.M)
"""Commands, the loggers in sample output, and the attributes of traces."""


def module_of(name):
    """The longest prefix of a dotted name that is a module. All names are relative to the package."""
    path = ROOT / f"cluster{name}".replace(".", "/")
    return name if (path / "__init__.py").is_file() or path.with_suffix(".py").is_file() else module_of(name.rpartition(".")[0])


def named_modules(text):
    return set(map(module_of, re.findall(r"(?<![\w./-])(?:moot|cluster)((?:\.\w+)+)", NOT_IMPORTS.sub("", text))))


def test_modules_are_found_in_code_and_in_prose():
    text = "from moot.sync import connect\n`cluster.node.node.Node` reads moot.toml. Run `python -m moot.health`."
    assert named_modules(text) == {".sync", ".node.node", ""}


def test_every_module_that_the_manual_names_is_recorded():
    assert named_modules(MANUAL) - set(MODULES) == set(), "add the module to MODULES, or do not name it in the manual"


@pytest.mark.parametrize("name", sorted({*MODULES} - {*DOCUMENT_CODE}))
def test_a_public_module_lists_its_exports(name):
    assert import_module(f"cluster{name}").__all__


def test_the_manual_imports_only_exported_names():
    for name in imported_by(MANUAL):
        path, _, member = name.rpartition(".")
        module = import_module(path)
        if hasattr(module, member):  # the library for WebAssembly documents is also named `moot`
            assert member in getattr(module, "__all__", definitions(module)), f"the recorded surface would lack {name}"


def test_every_error_is_exported():
    assert {name for name in definitions(errors) if not name.startswith("_")} <= set(errors.__all__)
