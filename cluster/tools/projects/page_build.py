"""Builds a project's pages with the `build` script of its package.json."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path
from typing import Final

from cluster.documents.deploy.bundle import PACKAGE_JSON
from cluster.foundation.command_errors import WrongUsage
from cluster.foundation.text_files import text_of

STDERR: Final = 2
"""The script writes to this descriptor, because stdout is reserved for the --json result."""


def build_pages(project: Path) -> None:
    """Run `npm run build` if the project has that script. Raises WrongUsage if it fails."""
    try:
        if "build" not in json.loads(text_of((project / PACKAGE_JSON).read_bytes()))["scripts"]:
            return
    except (FileNotFoundError, NotADirectoryError, LookupError, TypeError):
        return
    except (OSError, ValueError, RecursionError) as error:
        raise _failed(f"cannot read {project / PACKAGE_JSON}: {error}", "correct the file") from None
    if shutil.which("npm") is None:
        raise _failed("the project has a build script, but `npm` was not found", "install Node.js")
    if subprocess.run(["npm", "run", "build"], cwd=project, stdin=subprocess.DEVNULL, stdout=STDERR, check=False).returncode:
        raise _failed("npm run build failed", "fix the errors above" if (project / "node_modules").is_dir() else "npm install")


def _failed(what: str, next_step: str) -> WrongUsage:
    return WrongUsage(what, state="nothing was deployed", next_step=next_step)
