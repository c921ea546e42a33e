"""Tests that the wheel, built from the files that the image copies, contains the complete packages and nothing else."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tarfile
import textwrap
import zipfile
from email import message_from_bytes
from pathlib import Path

import pytest

from tests.prerequisites import skip_outside_ci

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
PACKAGES = {"cluster": "moot", "chaos": "moot/harness"}
"""Folders of the repository, and what they are called in the wheel."""
RUNTIME_MODULES = {
    "bson",
    "content_types",
    "cryptography",
    "dateutil",
    "google",
    "google_crc32c",
    "grpc",
    "grpc_health",
    "grpc_reflection",
    "grpc_status",
    "h11",
    "hpack",
    "jwt",
    "msgspec",
    "prometheus_client",
    "psutil",
    "rich",
    "rocksdict",
    "sortedcontainers",
    "starlette",
    "typer",
    "uvicorn",
    "uvloop",
    "websockets",
    "zstandard",
}


def wheel_names(wheel: Path) -> list[str]:
    with zipfile.ZipFile(wheel) as archive:
        return archive.namelist()


def test_wheel_holds_every_module_and_file_of_the_packages(wheel: Path) -> None:
    names = set(wheel_names(wheel))
    wanted = {
        f"{name}/{path.relative_to(ROOT / package).as_posix()}"
        for package, name in PACKAGES.items()
        for path in (ROOT / package).rglob("*")
        if path.is_file() and not any(part == "__pycache__" or part.startswith(".") for part in path.relative_to(ROOT).parts)
    }
    assert wanted - names == set()
    assert "moot/py.typed" in names


def test_the_wheel_contains_only_the_package_and_its_alias(wheel: Path) -> None:
    roots = sorted({name.partition("/")[0] for name in wheel_names(wheel)})
    assert [root for root in roots if not root.endswith(".dist-info")] == ["cluster.py", "moot"]
    assert len(roots) == 3


@pytest.fixture(scope="module")
def installed(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the installed wheel."""
    folder = tmp_path_factory.mktemp("installed")
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(folder)
    return folder


def run(folder: Path, *arguments: str) -> str:
    """What Python prints outside of the checkout, where `folder` comes first of all that is installed."""
    command = [sys.executable, *arguments]
    environment = {**os.environ, "PYTHONPATH": str(folder)}
    done = subprocess.run(command, cwd=folder.parent, env=environment, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_both_names_give_the_same_objects(installed: Path) -> None:
    program = """
        import moot, cluster.client, moot.client, cluster.errors
        from cluster import Document
        from moot.errors import Unavailable
        assert moot.__file__.startswith(FOLDER), moot.__file__
        assert cluster is moot and Document is moot.Document and cluster.client is moot.client
        assert cluster.client.__spec__.name == "moot.client" and cluster.errors.Unavailable is Unavailable
        from moot.harness.sim import world
        assert "chaos" not in sys.modules
    """
    run(installed, "-c", f"import sys; FOLDER = {str(installed)!r}\n" + textwrap.dedent(program))


def test_an_installed_moot_works_beside_the_package_that_is_called_cluster(installed: Path) -> None:
    """PyPI has one, and its folder comes before our file of that name."""
    command = [
        sys.executable,
        "-m",
        "pip",
        "install",
        "--quiet",
        "--no-deps",
        "--target",
        str(installed),
        "cluster==1.4.1.post3",
    ]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    if done.returncode and "No matching distribution" in done.stderr:
        skip_outside_ci("no package index answers here")
    assert done.returncode == 0, done.stderr
    program = "import moot; from importlib.util import find_spec; print(find_spec('cluster').origin, moot.Document.__name__)"
    assert run(installed, "-c", program) == f"{installed / 'cluster' / '__init__.py'} Document\n"
    assert "nothing was lost" in run(installed, "-m", "moot", "demo", "--messages", "150")


def test_packages_import_only_what_the_wheel_depends_on() -> None:
    """Development tools are not there when a wheel is installed. Only pytest loads the plugin, only archives their client, and
    only traces OpenTelemetry.
    """
    shown = "moot"  # in an example: what documents in sandboxed Python import
    allowed = {*sys.stdlib_module_names, *PACKAGES, *RUNTIME_MODULES, shown}
    strangers = set()
    for package in PACKAGES:
        for path in (ROOT / package).rglob("*.py"):
            names = re.findall(r"^ *(?:import|from) ([\w.]+)(?: import .*| as \w+)?$", path.read_text(), flags=re.MULTILINE)
            strangers |= {f"{path.relative_to(ROOT)}: {name}" for name in names if name.partition(".")[0] not in allowed}
    store = "cluster/node/archive/object_store.py: obstore"
    traces = {each for each in strangers if ": opentelemetry" in each}
    assert {each.partition(":")[0] for each in traces} == {"cluster/client/traces.py", "cluster/node/telemetry/span_export.py"}
    in_checkout = {f"chaos/detection/generated.py: {name}" for name in ("hypothesis", "pytest")}  # it runs the tests
    assert strangers - traces - in_checkout == {"cluster/pytest_plugin.py: pytest", f"{store}.exceptions", f"{store}.store"}


def test_wheel_names_its_command_license_and_oldest_python(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        read = {Path(name).name: archive.read(name) for name in archive.namelist() if ".dist-info/" in name}
    metadata = message_from_bytes(read["METADATA"])
    assert b"moot = moot.cli.app:main" in read["entry_points.txt"]
    assert metadata["License-Expression"] == "Apache-2.0"
    assert metadata["Requires-Python"] == ">=3.11"
    assert read["LICENSE"] == (ROOT / "LICENSE").read_bytes()


@pytest.mark.extended
def test_the_source_distribution_supports_development(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "hatchling", "build", "-t", "sdist", "--directory", str(tmp_path)]
    subprocess.run(command, cwd=ROOT, check=True, capture_output=True, timeout=120)
    (sdist,) = tmp_path.glob("*.tar.gz")
    with tarfile.open(sdist) as archive:
        names = {name.partition("/")[2] for name in archive.getnames()}
    for needed in (
        "Makefile",
        "requirements.lock",
        "pyproject.toml",
        "deploy/hatch_build.py",
        "deploy/checkout/moot.py",
        "proto/generate.py",
        "tests/conftest.py",
        "docs/index.md",
    ):
        assert needed in names
