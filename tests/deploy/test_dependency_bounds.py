"""Tests that the wheel runs a node with its lowest dependencies on the oldest Python, and with its newest on the newest.

`make lock-bounds` pins both sets, so a new release of a dependency cannot change the verdict on a commit.
"""

import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from cluster.foundation.python_support import VERSIONS
from cluster.tools.local.ports import choose_ports
from tests.project.checkout import ROOT
from tests.project.locks import LOWEST_LOCK, NEWEST_LOCK, lock
from tests.pythons import interpreter

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
DECLARED = [
    Requirement(line) for lines in (PROJECT["dependencies"], *PROJECT["optional-dependencies"].values()) for line in lines
]
WARNINGS = "default,ignore::ResourceWarning,ignore:Passing a key that is not a jwt.Key"
"""Shows announced breaks, except that of PyJWT 3, which the wheel does not admit."""
NOT_DEPENDENCIES = {"cluster", "moot", "pytest", *sys.stdlib_module_names}


@pytest.mark.parametrize("requirement", DECLARED, ids=lambda each: each.name)
def test_the_lock_files_have_the_lower_bound_and_an_admitted_version(requirement):
    """A lower bound that cannot be installed beside the others is false. Raise it, and run `make lock-bounds`."""
    (floor,) = [each.version for each in requirement.specifier if each.operator == ">="]
    assert lock(LOWEST_LOCK)[requirement.name] in Requirement(f"{requirement.name}=={floor}").specifier
    assert lock(NEWEST_LOCK)[requirement.name] in requirement.specifier


def test_the_client_wheel_has_the_same_bounds():
    client = tomllib.loads((ROOT / "deploy" / "moot-client" / "pyproject.toml").read_text())["project"]
    assert set(client["dependencies"]) <= set(PROJECT["dependencies"])


def run(*command, **options):
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=500, **options)
    assert done.returncode == 0, done.stdout
    return done.stdout


def create_environment(folder, version, pins):
    """Return the interpreter of a new virtual environment with these packages."""
    python = folder / "bin" / "python"
    run(interpreter("{}.{}".format(*version)), "-m", "venv", "--without-pip", folder)
    if uv := shutil.which("uv", path=f"{Path(sys.executable).parent}:{os.environ['PATH']}"):
        run(uv, "pip", "install", "--python", python, "--no-deps", "-r", pins)
    else:
        run(sys.executable, "-m", "pip", "--python", python, "install", "--no-compile", "--no-deps", "-r", pins)
    return python


def imports_of_dependencies(installed):
    """A program with every statement by which the wheel imports a dependency, since one node reaches only some of them."""
    statement = re.compile(r"^ *(import (\w+)[\w.]*(?: as \w+)?$|from (\w+)[\w.]* import (?:\([^)]*\)|.*))", re.MULTILINE)
    found = {each for path in installed.rglob("*.py") for each in statement.findall(path.read_text())}
    return "\n".join(sorted(text for text, *names in found if "".join(names) not in NOT_DEPENDENCIES))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("version", "pins"),
    [(VERSIONS[0], LOWEST_LOCK), pytest.param(VERSIONS[-1], NEWEST_LOCK, marks=pytest.mark.extended)],
    ids=["lowest", "newest"],
)
def test_a_node_serves_without_warnings(version, pins, installed, tmp_path):
    python = create_environment(tmp_path / "venv", version, pins)
    variables = {"HOME": str(tmp_path), "PYTHONPATH": str(installed), "PYTHONWARNINGS": WARNINGS}
    (ports,) = choose_ports(1, 3)
    printed = run(python, "-c", imports_of_dependencies(installed), cwd=tmp_path, env=variables)
    printed += run(python, "-P", Path(__file__).with_name("tour.py"), *map(str, ports), cwd=tmp_path, env=variables)
    assert not re.search(r"\wWarning: ", printed), printed
