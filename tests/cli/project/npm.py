"""Runs npm in a generated project."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.cli.terminal import environment
from tests.tools.devserver.browser import CHROMIUM, TIMEOUT_S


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


@contextmanager
def vite_in(project: Path, **more: str) -> Iterator[str]:
    """Run Vite's development server in a project that `npm_in` has installed, and yield its URL."""
    variables = environment(MOOT=str(project.with_name("moot")), **more)
    command = ["node", "node_modules/.bin/vite", "--host", "127.0.0.1", "--port", "0"]
    with subprocess.Popen(command, cwd=project, env=variables, stdout=subprocess.PIPE, text=True) as vite:
        assert vite.stdout is not None
        try:
            yield next(line.split()[-1] for line in vite.stdout if "Local:" in line)
        finally:
            vite.terminate()
            vite.wait(TIMEOUT_S)
