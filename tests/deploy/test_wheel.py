"""Tests that the wheel, built from the files that the image copies, contains the packages without the developer tools."""

from __future__ import annotations

import json
import os
import re
import runpy
import subprocess
import sys
import tarfile
import textwrap
import zipfile
from email import message_from_bytes
from itertools import filterfalse
from pathlib import Path

import pytest

from tests.prerequisites import skip_outside_ci

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
HOOK = runpy.run_path(str(ROOT / "deploy" / "hatch_build.py"))
TOOLS = [ROOT / tool for tool in HOOK["DEVELOPER_TOOLS"]]
PACKAGES = {"cluster": "moot", "chaos": "moot/harness"}
"""Folders of the repository, and what they are called in the wheel."""
RUNTIME_MODULES = {
    "aiohappyeyeballs",
    "bson",
    "content_types",
    "cryptography",
    "dateutil",
    "google",
    "google_crc32c",
    "greenlet",
    "grpc",
    "grpc_health",
    "grpc_reflection",
    "grpc_status",
    "h11",
    "hpack",
    "httpx2",
    "jwt",
    "msgspec",
    "prometheus_client",
    "psutil",
    "rich",
    "rocksdict",
    "sortedcontainers",
    "starlette",
    "tomli_w",
    "typer",
    "uvicorn",
    "uvloop",
    "websockets",
    "zstandard",
}


def wheel_names(wheel: Path) -> list[str]:
    with zipfile.ZipFile(wheel) as archive:
        return archive.namelist()


def is_tool(path: Path) -> bool:
    return any(map(path.is_relative_to, TOOLS))


def test_the_wheel_has_every_file_of_the_packages_except_the_developer_tools(wheel: Path) -> None:
    names = {name for name in wheel_names(wheel) if name.startswith("moot/")}
    wanted = {
        f"{name}/{path.relative_to(ROOT / package).as_posix()}"
        for package, name in PACKAGES.items()
        for path in (ROOT / package).rglob("*")
        if not is_tool(path)
        if path.is_file() and not any(part == "__pycache__" or part.startswith(".") for part in path.relative_to(ROOT).parts)
    }
    assert names == wanted | {f"moot/proto/cluster/v1/{name}.proto" for name in ("admin", "documents")}
    assert "moot/py.typed" in names


def test_nothing_in_the_wheel_imports_a_developer_tool() -> None:
    """A string that is a module's name counts too, because it may be imported lazily or run with `python -m`."""
    assert [tool for tool in TOOLS if not tool.exists()] == []
    files = {module: HOOK["file_of"](module) for module in HOOK["modules_of"](ROOT)}
    tools = {module for module, file in files.items() if is_tool(file)}
    used = {}
    for module in files.keys() - tools:
        source = files[module].read_text()
        used[module] = set(re.findall(r'(?:import |")((?:chaos|cluster)\.[\w.]+)', source))
        for package, names in re.findall(r"from ([\w.]+) import (\([^)]*|.*)", source):
            used[module] |= {package, *(f"{package}.{name}" for name in re.findall(r"\w+", names))}
    assert "chaos.sim.world" in set().union(*used.values())
    assert {module: names & tools for module, names in used.items() if names & tools} == {}


def test_the_wheel_contains_only_the_package(wheel: Path) -> None:
    roots = sorted({name.partition("/")[0] for name in wheel_names(wheel)})
    assert [root for root in roots if not root.endswith(".dist-info")] == ["moot"]
    assert len(roots) == 2


def run(folder: Path, *arguments: str) -> str:
    """What Python prints outside of the checkout, where `folder` comes first of all that is installed."""
    command = [sys.executable, *arguments]
    environment = {**os.environ, "PYTHONPATH": str(folder)}
    done = subprocess.run(command, cwd=folder.parent, env=environment, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_the_wheel_loads_documents_that_import_from_cluster(installed: Path, tmp_path: Path) -> None:
    """Stored bundles do. The checkout's package of that name is hidden, as it is from users."""
    source = """
        from cluster import anyone
        from cluster.ai.chat_document import ChatDocument

        class Talk(ChatDocument):
            gate = anyone
    """
    (tmp_path / "talk.py").write_text(textwrap.dedent(source))
    program = """
        import sys
        sys.modules["cluster"] = sys.modules["chaos"] = None
        import moot
        from moot.harness.sim import world
        from moot.simulate import load
        print(moot.__file__, load(sys.argv[1]).simulate().replay().equal)
    """
    printed = run(installed, "-c", textwrap.dedent(program), str(tmp_path / "talk.py"))
    assert printed == f"{installed / 'moot' / '__init__.py'} True\n"


def test_no_module_is_run_or_imported_by_a_name_that_the_build_leaves_unchanged() -> None:
    """Such code must use `import_alias.PACKAGE`."""
    unchanged = re.compile(
        r'"-m",\s+"(cluster|chaos)"|(import_module|files)\((f"(cluster|chaos)\.|"(cluster|chaos)")|"(cluster|chaos)\."'
    )
    paths = [path for package in PACKAGES for path in (ROOT / package).rglob("*.py") if not is_tool(path)]
    assert [path for path in paths if unchanged.search(path.read_text())] == []


def test_every_command_loads(installed: Path) -> None:
    """Commands are imported by name, and the build rewrites strings that are the names of modules."""
    program = """
        from typer.main import get_command
        from moot.cli.app import app
        commands = [get_command(app)]
        for command in commands:
            commands += [command.commands[name] for name in getattr(command, "commands", ())]
            print(command.name)
    """
    assert {"sim", "up"} <= set(run(installed, "-c", textwrap.dedent(program)).split())


def test_the_wheel_writes_the_npm_package(installed: Path, tmp_path: Path) -> None:
    run(installed, "-m", "moot", "npm-package", str(tmp_path / "client"))
    files = json.loads((tmp_path / "client" / "package.json").read_text())["files"]
    assert "moot.js" in files
    assert [file for file in files if not (tmp_path / "client" / file).is_file()] == []


def test_an_installed_moot_works_beside_the_package_that_is_called_cluster(installed: Path) -> None:
    """PyPI has one."""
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
    """Development tools are not there when a wheel is installed. Only pytest loads the plugin, only archives their client,
    only traces OpenTelemetry, and only `moot.yjs` pycrdt.
    """
    shown = "moot"  # in an example: what documents in sandboxed Python import
    allowed = {*sys.stdlib_module_names, *PACKAGES, *RUNTIME_MODULES, shown}
    strangers = set()
    for package in PACKAGES:
        for path in filterfalse(is_tool, (ROOT / package).rglob("*.py")):
            names = re.findall(r"^ *(?:import|from) ([\w.]+)(?: import .*| as \w+)?$", path.read_text(), flags=re.MULTILINE)
            strangers |= {f"{path.relative_to(ROOT)}: {name}" for name in names if name.partition(".")[0] not in allowed}
    store = "cluster/node/archive/object_store.py: obstore"
    traces = {each for each in strangers if ": opentelemetry" in each}
    assert {each.partition(":")[0] for each in traces} == {"cluster/client/traces.py", "cluster/node/telemetry/span_export.py"}
    yjs = {each for each in strangers if each.startswith("cluster/yjs/") and each.endswith(": pycrdt")}
    assert strangers - traces - yjs == {"cluster/pytest_plugin.py: pytest", f"{store}.exceptions", f"{store}.store"}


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
