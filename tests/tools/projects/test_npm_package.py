"""Tests that the npm package can be packed, installed without a registry, and imported."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

import cluster
from cluster.tools.projects.npm_package import NAME, semantic, write_package

pytestmark = pytest.mark.slow

needs_npm = pytest.mark.skipif(shutil.which("npm") is None, reason="npm is not installed")


@needs_npm
def test_the_package_is_packed_and_imported(tmp_path: Path) -> None:
    write_package(tmp_path / "made")
    command = ["npm", "pack", "--offline", "--json", "--pack-destination", str(tmp_path)]
    environment = {"PATH": str(Path(shutil.which("npm") or "").parent) + ":/usr/bin:/bin", "HOME": str(tmp_path)}
    packed = subprocess.run(command, cwd=tmp_path / "made", capture_output=True, text=True, check=True, env=environment)
    assert f"{NAME}-{semantic(cluster.__version__)}.tgz" in packed.stdout
    subprocess.run(["tar", "-xzf", next(tmp_path.glob("*.tgz"))], cwd=tmp_path, check=True)
    (tmp_path / "node_modules").mkdir()
    (tmp_path / "package").rename(tmp_path / "node_modules" / NAME)
    (tmp_path / "page.mjs").write_text(f'import * as moot from "{NAME}"; console.log(JSON.stringify(Object.keys(moot)));')
    told = subprocess.run(["node", "page.mjs"], cwd=tmp_path, capture_output=True, text=True, check=True)
    assert {"connect", "bindText", "newBlob", "Refused"} <= set(json.loads(told.stdout))
    entries = json.loads((tmp_path / "node_modules" / NAME / "package.json").read_text())["exports"]
    assert entries.keys() == {
        ".",
        "./vite",
        "./react",
        "./document",
        "./test",
        "./worker",
        "./ai",
        "./ai/document",
        "./ai/react",
        "./ai/worker",
        "./backend",
        "./yjs/backend",
        "./yjs/worker",
        "./yjs",
        "./yjs/document",
    }
    for file in (file for entry in entries.values() for file in entry.values()):
        assert (tmp_path / "node_modules" / NAME / file).is_file()


@needs_npm
def test_vite_proxies_only_its_own_pages_as_moot_dev_pages(tmp_path: Path) -> None:
    """Whoever `moot dev` takes for its own page can act as anybody."""
    write_package(tmp_path / "made")
    plugin = json.loads((tmp_path / "made" / "package.json").read_text())["exports"]["./vite"]["default"]
    program = tmp_path / "moot"
    program.write_text("""#!/bin/sh\necho '{"url": "http://127.0.0.1:7480/?as=alice"}'\n""")
    program.chmod(0o700)
    others = ["http://localhost:8000", "https://other.example", "null"]
    script = Path(__file__).with_name("vite_origins.mjs")
    command = ["node", str(script), (tmp_path / "made" / plugin).as_uri(), "http://localhost:5173", *others]
    told = subprocess.run(command, env={**os.environ, "MOOT": str(program)}, capture_output=True, text=True, check=True)
    seen = json.loads(told.stdout.splitlines()[-1])
    assert seen["origins"] == 2 * [["http://127.0.0.1:7480", *others]]
    assert seen["printed"] == ["EMFILE", "ECONNREFUSED"], "all but the ends of its own sockets"
    assert seen["led"] == ["/dev/main/", "/dev/main/?as=ben", "/main.ts?t=1"]


def test_versions_use_the_npm_format() -> None:
    assert [semantic(each) for each in ("0.1.0", "0.2.0rc1", "1.0.0.dev3")] == ["0.1.0", "0.2.0-rc.1", "1.0.0-dev.3"]
