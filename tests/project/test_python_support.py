"""Tests for the supported Python versions: the runtime check, and the package metadata and Makefile that must match it."""

from __future__ import annotations

import os
import platform
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from cluster.errors import UnsupportedPython
from cluster.foundation import python_support
from cluster.foundation.python_support import VERSIONS, require_supported_python

ROOT = Path(__file__).parents[2]
SUPPORTED = [f"{major}.{minor}" for major, minor in VERSIONS]
OLDEST, NEWEST = SUPPORTED[0], SUPPORTED[-1]
TOO_OLD, TOO_NEW = f"3.{VERSIONS[0][1] - 1}", f"3.{VERSIONS[-1][1] + 1}"


def test_another_version_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(python_support, "VERSIONS", ((3, 1), (3, 2)))
    with pytest.raises(UnsupportedPython, match=r"python3\.2 -m venv") as raised:
        require_supported_python()
    assert raised.value.details == {"running": f"CPython {platform.python_version()}", "supported": "CPython 3.1 to 3.2"}


def test_another_implementation_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(platform, "python_implementation", lambda: "PyPy")
    with pytest.raises(UnsupportedPython, match="this is PyPy 3"):
        require_supported_python()


def test_a_free_threaded_build_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "abiflags", "td")
    with pytest.raises(UnsupportedPython, match="this is free-threaded CPython 3"):
        require_supported_python()


@pytest.mark.parametrize("path", ["pyproject.toml", "deploy/moot-client/pyproject.toml"])
def test_the_packages_have_no_upper_bound(path: str) -> None:
    assert tomllib.loads((ROOT / path).read_text())["project"]["requires-python"] == f">={OLDEST}"


@pytest.mark.parametrize("path", ["pyproject.toml", "requirements.lock", "deploy/requirements.lock", "deploy/demo.lock"])
@pytest.mark.parametrize("package", ["rocksdict", "zstandard"])
def test_node_only_packages_are_installed_exactly_where_nodes_run(path: str, package: str) -> None:
    (line,) = re.findall(rf'^ *"?({package}[>=]=[^"\\]+)', (ROOT / path).read_text(), re.MULTILINE)
    marker = Requirement(line.strip()).marker
    assert marker is not None
    versions = [*SUPPORTED, TOO_NEW]
    installed = [each for each in versions if marker.evaluate({"python_version": each, "python_full_version": f"{each}.0"})]
    assert installed == SUPPORTED


# -- the Makefile ------------------------------------------------------------------------------------------------------------

FAKE_PYTHON = """\
#!/bin/sh
case "$1 $2" in
    -c*) echo {version} ;;
    --version*) echo Python {version}.0 ;;
    "-m venv") rm -rf "$4" && mkdir -p "$4/bin" && cp "$0" "$4/bin/python" ;;
    "-m pip") case "$*" in
        *uv==*) cp downloads/uv "${{0%/*}}" ;;
        *) echo {version} > .venv/installed-with && cp "$0" .venv/bin/moot ;;
    esac ;;
esac
"""
FAKE_UV = """\
#!/bin/sh
for directory; do :; done
mkdir -p "$directory/bin" && cp downloads/python "$directory/bin"
"""


class Checkout:
    """A directory with the Makefile, and a PATH whose only interpreters are fakes. pythons: their versions, by name."""

    def __init__(self, root: Path, pythons: dict[str, str]) -> None:
        self.root = root
        self._path = root / "bin"
        self._path.mkdir()
        for name in ("Makefile", "pyproject.toml", "requirements.lock", "deploy/demo.lock"):
            self.write(name, (ROOT / name).read_text())
        for tool in ("make", "cp", "echo", "mkdir", "rm", "test", "touch"):
            found = shutil.which(tool)
            assert found, f"{tool} is not installed"
            (self._path / tool).symlink_to(found)
        for name, version in pythons.items():
            self.write(f"bin/{name}", FAKE_PYTHON.format(version=version))

    def write(self, name: str, text: str) -> None:
        """Create an executable file. The fakes of pip and uv can fetch only what is in `downloads`."""
        path = self.root / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def setup(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run `make setup`."""
        return self.make("setup", *arguments)

    def make(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command, environment = ["make", *arguments], {"PATH": os.fspath(self._path)}
        return subprocess.run(command, cwd=self.root, env=environment, capture_output=True, text=True, timeout=60, check=False)

    @property
    def installed_with(self) -> str:
        """The version of the interpreter that installed the packages into .venv."""
        return (self.root / ".venv" / "installed-with").read_text().strip()


@pytest.mark.parametrize("version", SUPPORTED)
def test_make_uses_a_supported_python3(version: str, tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, {"python3": version, f"python{NEWEST}": NEWEST})
    assert (checkout.setup().returncode, checkout.installed_with) == (0, version)


@pytest.mark.parametrize("version", [TOO_OLD, TOO_NEW])
@pytest.mark.parametrize("has_uv", [False, True])
def test_make_explains_an_unsupported_python3_if_downloads_fail(version: str, has_uv: bool, tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, {"python3": version})
    if has_uv:
        checkout.write("bin/uv", FAKE_UV)
    done = checkout.setup()
    assert done.returncode != 0
    assert "make PYTHON=" in done.stderr
    assert f"requires CPython {OLDEST} to {NEWEST}, but python3 is Python {version}.0" in done.stderr
    assert not (tmp_path / ".venv").exists()


@pytest.mark.parametrize("target", ["demo", "test"])
@pytest.mark.parametrize("uv", ["bin/uv", "downloads/uv"])
def test_make_obtains_a_supported_python_through_uv_once(target: str, uv: str, tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, {"python3": TOO_NEW})
    checkout.write(uv, FAKE_UV)
    checkout.write("downloads/python", FAKE_PYTHON.format(version=NEWEST))
    assert (checkout.make(target).returncode, checkout.installed_with) == (0, NEWEST)
    shutil.rmtree(tmp_path / "downloads")
    assert checkout.make(target).returncode == 0


@pytest.mark.parametrize(
    ("targets", "steps"),
    [
        (["demo", "demo", "test", "demo"], ["-m venv", "-r deploy/demo.lock", "-r requirements.lock"]),
        (["test", "demo"], ["-m venv", "-r requirements.lock"]),
    ],
)
def test_make_installs_only_what_a_target_lacks(targets: list[str], steps: list[str], tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, {"python3": NEWEST})
    assert re.findall(r"-m venv|-r \S+", "".join(checkout.make(target).stdout for target in targets)) == steps


def test_make_falls_back_to_the_newest_supported_python(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, {"python3": TOO_NEW, **{f"python{each}": each for each in (*SUPPORTED[:2], TOO_NEW)}})
    assert (checkout.setup().returncode, checkout.installed_with) == (0, SUPPORTED[1])


def test_make_replaces_the_venv_only_for_another_supported_version(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, {"python3": OLDEST, "newer": NEWEST, "too-new": TOO_NEW})
    assert (checkout.setup().returncode, checkout.installed_with) == (0, OLDEST)
    assert "Replacing .venv" in checkout.setup("PYTHON=newer").stdout
    assert checkout.installed_with == NEWEST
    for arguments in ([], ["PYTHON=newer"]):
        done = checkout.setup(*arguments)
        assert (done.returncode, "pip" in done.stdout) == (0, False)
    for rejected in ("too-new", "missing"):
        assert f"but {rejected} is" in checkout.setup(f"PYTHON={rejected}").stderr
    assert checkout.installed_with == NEWEST


def test_make_accepts_the_real_interpreter(tmp_path: Path) -> None:
    done = Checkout(tmp_path, {}).setup("--dry-run", f"PYTHON={sys.executable}")
    assert f"{sys.executable} -m venv" in done.stdout
