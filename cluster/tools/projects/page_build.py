"""Builds a project's pages with the `build` script of its package.json."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from typing import Final

from cluster.documents.deploy.project import has_build_script
from cluster.errors import InvalidBundle
from cluster.foundation.command_errors import WrongUsage

STDERR: Final = 2
"""The script writes to this descriptor, because stdout is reserved for the --json result."""


def build_pages(project: Path) -> None:
    """Run `npm run build` if the project has that script. Raises WrongUsage if it fails."""
    try:
        if not has_build_script(project):
            return
    except InvalidBundle as error:
        raise _build_error(error.message, "correct the file") from None
    if shutil.which("npm") is None:
        raise _build_error("the project has a build script, but `npm` was not found", "install Node.js")
    if subprocess.run(["npm", "run", "build"], cwd=project, stdin=subprocess.DEVNULL, stdout=STDERR, check=False).returncode:
        next_step = "fix the errors above" if (project / "node_modules").is_dir() else "npm install"
        raise _build_error("npm run build failed", next_step)


def _build_error(what: str, next_step: str) -> WrongUsage:
    return WrongUsage(what, state="nothing was deployed", next_step=next_step)
