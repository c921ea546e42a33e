"""Fixtures for the HTTP/2 tests: the event loop and a TLS certificate."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path

import pytest

from tests.idle_time import IdleTimeLoop


def pytest_asyncio_loop_factories() -> Mapping[str, Callable[[], asyncio.AbstractEventLoop]]:
    """These tests set short timeouts, which a busy machine must not use up."""
    return {"asyncio": IdleTimeLoop}


@pytest.fixture(scope="module")
def certificate(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, bytes]:
    """Key and certificate for localhost in one file, and the certificate alone."""
    path = tmp_path_factory.mktemp("tls") / "both.pem"
    asked = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", "/CN=localhost"]
    asked += ["-addext", "subjectAltName=DNS:localhost", "-keyout", str(path), "-out", str(path) + ".crt"]
    subprocess.run(asked, check=True, capture_output=True, timeout=60)
    alone = Path(str(path) + ".crt").read_bytes()
    path.write_bytes(path.read_bytes() + alone)
    return path, alone
