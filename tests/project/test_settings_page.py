"""Tests that docs/settings.md lists every setting and every environment variable that the source reads."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from cluster.foundation.config import settings
from cluster.node.archive.endpoint import ENDPOINTS
from cluster.node.archive.object_store import KEYS
from docs.generators.settings import GROUPS, VARIABLES, page

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs" / "settings.md"
OWN = {"MOOT_DASHBOARD_KEY", "_MOOT_DEV_SERVER", "_MOOT_READ_INVITATION", "MOOT_CLIENT_PORT", "PATH", "PYTHONPATH"}
"""Variables that `moot` sets for processes of its own, settings, and those that every program has."""


def variables_of(source: Path) -> Iterator[str]:
    """Names of environment variables that a module reads or sets: arguments of `environ.get(...)`, `environment[...]` and the
    like, and `envvar=...` of options.
    """
    text = source.read_text()
    tree = ast.parse(text if "environ" in text or "envvar" in text else "")
    constants = {
        target.id: node.value.value
        for node in ast.walk(tree)
        if isinstance(node, ast.Assign | ast.AnnAssign) and isinstance(node.value, ast.Constant)
        for target in (node.targets if isinstance(node, ast.Assign) else [node.target])
        if isinstance(target, ast.Name)
    }

    def environment(node: ast.AST) -> bool:
        return ast.unparse(node).rpartition(".")[2] in ("environ", "environment")

    for node in ast.walk(tree):
        named: list[ast.expr] = []
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and environment(node.func.value):
            named = node.args[:1]
        elif isinstance(node, ast.Subscript) and environment(node.value):
            named = [node.slice]
        elif isinstance(node, ast.keyword) and node.arg == "envvar":
            named = [node.value]
        for each in named:
            value = constants.get(each.id) if isinstance(each, ast.Name) else getattr(each, "value", None)
            if isinstance(value, str):
                yield value


def test_the_page_is_generated_from_the_settings() -> None:
    assert PAGE.read_text() == page(), "write it anew: python -m docs.generators.settings > docs/settings.md"


def test_every_setting_is_on_the_page_once() -> None:
    shown = [name for names in GROUPS.values() for name in names]
    assert sorted(shown) == sorted(setting.name for setting in settings())


def test_every_variable_that_the_source_asks_for_is_on_the_page() -> None:
    read = {name for source in (ROOT / "cluster").rglob("*.py") for name in variables_of(source)}
    assert {"MOOT_ADDRESS", "MOOT_CONTEXT", "MOOT_CONFIG", "grpc_proxy"} <= read
    read |= {name for ways in (*KEYS.values(), ENDPOINTS.values()) for way in ways for name in way}
    read |= set(re.findall(r'"(OTEL_\w+)"', (ROOT / "cluster" / "foundation" / "environment.py").read_text()))
    shown = {name for group in VARIABLES.values() for names in group for name in names.split(", ")}
    assert shown == read - OWN
