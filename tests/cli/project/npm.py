"""Runs npm in a generated project."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from tests.cli.terminal import environment
from tests.tools.devserver.browser import CHROMIUM


def npm_in(project: Path) -> Callable[..., str]:
    """Runs npm in a project that finds this Moot. Returns what it prints."""
    program = project.with_name("moot")
    program.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m cluster "$@"\n')
    program.chmod(0o755)
    variables = environment(MOOT=str(program), CHROME=CHROMIUM or "")

    def npm(*arguments: str) -> str:
        done = subprocess.run(["npm", *arguments], cwd=project, env=variables, capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return npm
