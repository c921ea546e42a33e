"""Tests that a deployment can give no warning without a row in the table, and that the table has no other rows."""

import ast
import re
from pathlib import Path

import pytest

import cluster
from cluster.cli.space.check import say_warnings
from cluster.documents.deploy.warnings.notices import Harmless

ROOT = Path(cluster.__file__).parent
DEPLOYING = [
    *ROOT.glob("cli/project/deploy*.py"),
    ROOT / "cli/space/check.py",
    ROOT / "cli/space/deploy.py",
    ROOT / "cli/space/earlier_code.py",
    ROOT / "node/admin/spaces/deployments.py",
    ROOT / "tools/devserver/deployer.py",
    ROOT / "tools/devserver/save_check.py",
]
"""The modules that write the output of a deployment."""
OTHER_SOURCES = [*ROOT.glob("documents/deploy/**/*.py"), *ROOT.glob("router/grpc/typed/*.py")]

ALERTS = re.compile(r"""['"]yellow['"]|(?i:['"]warning:)|\b(say_effects|warn|warning)\(|['"]warnings['"]:""")
"""The ways to alert a user with a plain string."""
OUTLETS = {
    "check.py": {"say_effects", "say_warnings", "compare_code", "print_differences"},
    "deploy.py": {"deploy", "say_dropped"},
    "deploy_check.py": {"check_plans"},
    "deployments.py": {"prepare_deployment"},
}
"""The functions that pass on notices, or effects that need consent. A new warning is a `Notice`, and needs no entry here."""


def test_only_the_known_outlets_alert_with_plain_strings():
    found = {}
    for path in DEPLOYING:
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and ALERTS.search(ast.unparse(node)):
                found.setdefault(path.name, set()).add(node.name)
    assert found == OUTLETS


def test_a_warning_without_a_row_cannot_be_printed():
    with pytest.raises(AttributeError):
        say_warnings(["anyone may read this"])


def test_every_row_has_a_source():
    code = "".join(path.read_text() for path in (*DEPLOYING, *OTHER_SOURCES))
    assert set(re.findall(r"Notice\(\s*Harmless\.(\w+)", code)) == Harmless.__members__.keys()
