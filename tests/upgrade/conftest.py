"""Fixtures that provide the earlier releases to tests that run their code."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.upgrade.release import Release, packed, unpacked


@pytest.fixture(scope="session", params=packed(), ids=lambda release: release.version)
def release(request: pytest.FixtureRequest) -> Release:
    """Each release."""
    found: Release = request.param
    return found


@pytest.fixture(scope="session")
def code(request: pytest.FixtureRequest, release: Release) -> Path:
    """The folder with the code of that release. It is kept between runs."""
    if sys.version_info >= (3, 14):
        pytest.skip(f"release {release.version} does not run on Python 3.14: use `make test-slow PYTHON=python3.13`")
    return unpacked(release, Path(request.config.cache.mkdir("releases")))
