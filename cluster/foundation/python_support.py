"""The Python interpreters on which Moot runs nodes and documents.

Replicas must compute identical results, so documents run only on interpreters that have been compared with each other.
Clients have no such constraint and run on newer interpreters too.

The Makefile and the dependency markers in pyproject.toml repeat this range; tests/project/test_python_support.py checks them.
"""

from __future__ import annotations

import platform
import sys
from typing import Final

from cluster.errors import UnsupportedPython

IMPLEMENTATION: Final = "CPython"
VERSIONS: Final = ((3, 11), (3, 12), (3, 13), (3, 14))
"""The supported (major, minor) versions, oldest first."""


def require_supported_python() -> None:
    """Raise UnsupportedPython unless this interpreter may run nodes and documents.

    Call it before importing rocksdict or zstandard, which are not installed on newer interpreters.
    """
    implementation = platform.python_implementation()
    if "t" in sys.abiflags:  # fibers need greenlet, which is experimental there
        implementation = f"free-threaded {implementation}"
    if implementation == IMPLEMENTATION and sys.version_info[:2] in VERSIONS:
        return
    running = f"{implementation} {platform.python_version()}"
    oldest, newest = (f"{major}.{minor}" for major, minor in (VERSIONS[0], VERSIONS[-1]))
    supported = f"{IMPLEMENTATION} {oldest} to {newest}"
    raise UnsupportedPython(
        f"nodes and documents require {supported}, but this is {running}: "
        f"install Moot in a virtual environment of a supported version (python{newest} -m venv DIR)",
        running=running,
        supported=supported,
    )
