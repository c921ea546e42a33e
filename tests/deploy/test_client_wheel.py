"""Tests that the `moot-client` wheel contains the client of `moot` and works without a node's dependencies."""

from __future__ import annotations

import asyncio
import os
import re
import runpy
import subprocess
import sys
import textwrap
import zipfile
from collections.abc import Iterator
from email import message_from_bytes
from importlib import import_module
from pathlib import Path

import pytest

from tests.client.cluster_of_gateways import gateways

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
HOOK = runpy.run_path(str(ROOT / "deploy" / "hatch_build.py"))
MODULES = {"googleapis-common-protos": "google", "protobuf": "google"}
"""What the packages are called that have another name than their module."""
ONLY_ON_UNIX = {"fcntl", "grp", "pty", "pwd", "resource", "syslog", "termios", "tty", "uvloop"}


@pytest.fixture(scope="module")
def alone(tmp_path_factory: pytest.TempPathFactory) -> Iterator[zipfile.ZipFile]:
    """The wheel of the client."""
    dist = tmp_path_factory.mktemp("dist")
    command = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "--directory", str(dist)]
    subprocess.run(command, cwd=ROOT / "deploy" / "moot-client", check=True, capture_output=True, timeout=120)
    with zipfile.ZipFile(*dist.glob("moot_client-*")) as opened:
        yield opened


def metadata(wheel: zipfile.ZipFile) -> tuple[str, set[str]]:
    """The version, and what it depends on."""
    (name,) = (name for name in wheel.namelist() if name.endswith("/METADATA"))
    read = message_from_bytes(wheel.read(name))
    return read["Version"], set(read.get_all("Requires-Dist", []))


@pytest.fixture(scope="module")
def installed(alone: zipfile.ZipFile, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the wheel of the client and what it depends on, and nothing else."""
    folder = tmp_path_factory.mktemp("installed")
    alone.extractall(folder)
    packages = {re.split(r"[<>=]", name)[0] for name in metadata(alone)[1]}
    for name in {MODULES.get(package, package) for package in packages}:
        (folder / name).symlink_to(next(iter(import_module(name).__path__)))
    return folder


async def run(installed: Path, program: str) -> str:
    """What a program prints that sees this folder and Python's own library."""
    environment = {**os.environ, "PYTHONPATH": str(installed)}
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-S", "-c", textwrap.dedent(program), cwd=installed, env=environment, stdout=-1, stderr=-2
    )
    told, _ = await asyncio.wait_for(process.communicate(), 60)
    assert process.returncode == 0, told.decode()
    return told.decode()


def test_the_client_wheel_has_the_files_and_version_of_the_full_package(alone: zipfile.ZipFile, wheel: Path) -> None:
    files = [name for name in alone.namelist() if ".dist-info/" not in name]
    assert len(files) > 50
    with zipfile.ZipFile(wheel) as whole:
        assert [name for name in files if alone.read(name) != whole.read(name)] == []
        (version, needs), (same, more) = metadata(alone), metadata(whole)
    assert version == same
    assert needs < more


def test_the_sdist_builds_the_same_wheel(alone: zipfile.ZipFile, tmp_path: Path) -> None:
    build = [sys.executable, "-m", "hatchling", "build", "--directory", str(tmp_path), "-t"]
    subprocess.run([*build, "sdist"], cwd=ROOT / "deploy" / "moot-client", check=True, timeout=120)
    (sdist,) = tmp_path.glob("*.tar.gz")
    subprocess.run(["tar", "xf", sdist], cwd=tmp_path, check=True)
    subprocess.run([*build, "wheel"], cwd=str(sdist).removesuffix(".tar.gz"), check=True, timeout=120)
    with zipfile.ZipFile(*tmp_path.glob("*.whl")) as rebuilt:
        assert sorted(rebuilt.namelist()) == sorted(alone.namelist())
        assert [name for name in alone.namelist() if alone.read(name) != rebuilt.read(name) and "RECORD" not in name] == []


async def test_the_client_wheel_sends_and_reads(installed: Path) -> None:
    async with gateways() as cluster:
        told = await run(
            installed,
            f"""
            from moot.sync import connect

            with connect({cluster.addresses[0]!r}, principal="ann@acme") as client:
                client.create("text", "a")
                print(client.acting_as("ben@acme").send("text", "a", "echo", b"1").position.index)
                print(client.read("text", "a").value["count"])
            """,
        )
    assert told == "2\n1\n"


async def test_importing_document_names_the_package_to_install(installed: Path) -> None:
    told = await run(installed, "try:\n    from moot import Document\nexcept ImportError as error:\n    print(error)")
    assert told == "Document is needed only to write documents and is not in `moot-client`: install `moot` instead\n"


def test_the_client_wheel_runs_on_other_systems() -> None:
    """Its modules import nothing that Windows or macOS lacks."""
    modules = frozenset(HOOK["modules_of"](ROOT))
    client = HOOK["needed"](["cluster.sync"], modules)
    assert len(client) > 50
    imported = {
        (module, name)
        for module in client
        for name in re.findall(r"^ *(?:import|from) (\w+)", HOOK["file_of"](module).read_text(), flags=re.MULTILINE)
    }
    assert {(module, name) for module, name in imported if name in ONLY_ON_UNIX} == set()
