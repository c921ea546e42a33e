"""Tests the import paths and `python -m` commands that released manuals name.

tests/deploy/test_wheel.py runs `python -m moot.gateway.npm_package`.
"""

import pkgutil
import socket
import subprocess
import sys

import pytest

from tests.compatibility.surface_declared import MODULES


@pytest.mark.parametrize("name", MODULES)
def test_a_released_import_path_works_under_both_names(name: str) -> None:
    assert pkgutil.resolve_name(f"moot{name}") is pkgutil.resolve_name(f"cluster{name}")


def run(module: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, "-m", module, *arguments], capture_output=True, text=True, check=False)


@pytest.mark.slow
@pytest.mark.parametrize(("module", "text"), [("errors_page", "NOT_LEADER"), ("metrics_page", "moot_")])
def test_a_released_generator_prints_its_page(module: str, text: str) -> None:
    assert text in run(f"cluster.cli.{module}").stdout


def test_the_usage_of_the_npm_command_names_the_released_path() -> None:
    assert run("moot.gateway.npm_package", "--help").stderr == "usage: python -m moot.gateway.npm_package FOLDER\n"


@pytest.mark.parametrize("package", ["moot", "cluster"])
def test_the_health_check_runs_under_both_names(package: str) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        done = run(f"{package}.health", address)
    assert done.returncode == 1
    assert done.stderr.startswith(f"{address}: ")
