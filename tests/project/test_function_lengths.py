"""Tests that no function grows beyond the length that a reader can keep in mind.

If your code fails this test, split the function. Remove a function from `LONGER` once it fits, and never add one.
"""

import ast

import pytest

from tests.project.checkout import ROOT, TRACKED

CLUSTER = ROOT / "cluster"
LINES_MAX = 70
"""The limit from `def` to the last line, including the docstring and blank lines."""
WITHOUT_EXCEPTIONS = ("shard/", "node/core/")
LONGER = {
    "cli/backup/commands.py:restore": 128,
    "cli/bench/commands.py:runaways": 82,
    "cli/chaos/live.py:live": 90,
    "cli/chaos/privacy.py:privacy": 85,
    "cli/chaos/sim.py:sim": 119,
    "cli/chaos/sim.py:shrink": 78,
    "cli/doc/fork.py:fork": 93,
    "cli/doc/repair.py:repair": 89,
    "cli/node/start.py:start": 87,
    "cli/security/authority.py:add": 191,
    "cli/security/token.py:create": 93,
    "cli/shards/recover.py:recover": 138,
    "cli/space/deploy.py:deploy": 91,
    "cli/space/restore.py:restore": 105,
    "cli/space/importing.py:import_": 113,
    "client/connection/driver.py:Connection.__init__": 79,
    "documents/declaration/class_reader.py:_ClassReader.read": 73,
    "documents/deploy/analysis.py:analyse": 89,
    "node/admin/spaces/documents.py:read_history": 75,
    "node/admin/status.py:get_status": 97,
    "node/assembly/gateway.py:build_gateway": 84,
    "node/assembly/network.py:build_network": 133,
    "raft/state.py:State.__init__": 84,
    "router/http/app.py:HttpEdge.steps": 83,
    "router/sessions/session.py:Session.take": 75,
    "simulate/kit.py:TestKit._do": 84,
}
"""The exceptions, with their exact lengths, so that a function that has shrunk cannot grow back."""


def long_functions(node, scope=""):
    """Yield the qualified name and the length of each function that exceeds the limit."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.expr):
            continue
        name = scope
        if isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            name = f"{scope}.{child.name}".removeprefix(".")
        if isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef) and child.end_lineno - child.lineno >= LINES_MAX:
            yield name, child.end_lineno - child.lineno + 1
        yield from long_functions(child, name)


@pytest.mark.slow
def test_only_the_listed_functions_exceed_the_limit():
    found = {}
    for path in TRACKED:
        if path.suffix == ".py" and path.is_relative_to(CLUSTER) and not path.is_relative_to(CLUSTER / "v1"):
            for name, lines in long_functions(ast.parse(path.read_text())):
                found[f"{path.relative_to(CLUSTER).as_posix()}:{name}"] = lines
    assert found == LONGER


def test_the_core_has_no_exceptions():
    assert [name for name in LONGER if name.startswith(WITHOUT_EXCEPTIONS)] == []


@pytest.mark.parametrize("keyword", ["def", "async def"])
@pytest.mark.parametrize(("lines", "found"), [(LINES_MAX, []), (LINES_MAX + 1, [("Outer.inner", LINES_MAX + 1)])])
def test_a_function_is_measured_wherever_it_is_defined(keyword, lines, found):
    source = f"class Outer:\n if True:\n  {keyword} inner():\n" + "   step()\n" * (lines - 1)
    assert list(long_functions(ast.parse(source))) == found
