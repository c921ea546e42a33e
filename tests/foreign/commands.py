"""Runs external programs."""

from __future__ import annotations

import asyncio
import shutil
import subprocess

import pytest


def needs(*programs: str) -> pytest.MarkDecorator:
    missing = [program for program in programs if shutil.which(program) is None]
    return pytest.mark.skipif(bool(missing), reason=f"not installed: {', '.join(missing)}; .ci/run installs them")


async def run(*command: str, timeout_s: float = 60) -> str:
    """Run a program to its end; returns what it printed."""
    done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, timeout=timeout_s, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
