"""Fixtures that build the package's wheel once for all pytest workers, and install it."""

from __future__ import annotations

import fcntl
import os
import re
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="session")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Built as the image builds it: from nothing but what the Dockerfile copies. It needs no network."""
    own = tmp_path_factory.getbasetemp()
    shared = own.parent if "PYTEST_XDIST_WORKER" in os.environ else own
    with (shared / "wheel.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (shared / "wheel").exists():
            context = tmp_path_factory.mktemp("image")
            copy_as_the_image_does(context)
            command = [sys.executable, "-m", "hatchling", "build", "-t", "wheel"]
            subprocess.run(command, cwd=context, check=True, capture_output=True, timeout=120)
            (context / "dist").rename(shared / "wheel")
    (built,) = (shared / "wheel").iterdir()
    return built


@pytest.fixture(scope="module")
def installed(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the installed wheel."""
    folder = tmp_path_factory.mktemp("installed")
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(folder)
    return folder


def copy_as_the_image_does(context: Path) -> None:
    for line in re.findall(r"^COPY (?!--from)(.*)$", (ROOT / "deploy" / "Dockerfile").read_text(), flags=re.MULTILINE):
        *sources, _ = line.split()
        for source in sources:
            if (ROOT / source).is_dir():
                shutil.copytree(ROOT / source, context / source, ignore=shutil.ignore_patterns("__pycache__", ".*"))
            else:
                (context / source).parent.mkdir(exist_ok=True)
                shutil.copy(ROOT / source, context / source)
