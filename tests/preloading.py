"""Builds the libraries with which tests intercept a process's calls to the C library."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest


def preload_library(folder: Path, code: str) -> Path:
    """Compile C code into a library for LD_PRELOAD. Skips the test without Linux or a compiler."""
    compiler = shutil.which("cc") or shutil.which("gcc")
    if compiler is None or sys.platform != "linux":
        pytest.skip("needs Linux and a C compiler, to inject disk faults")
    source, library = folder / "preload.c", folder / "preload.so"
    source.write_text(code)
    subprocess.run([compiler, "-shared", "-fPIC", "-O1", "-o", library, source, "-ldl"], check=True, timeout=60)
    return library
