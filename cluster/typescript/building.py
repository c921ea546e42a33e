"""Builds documents in TypeScript, with Node.js and the library that their project has installed."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from typing import Final

from cluster.documents.deploy.bundle import source_in_typescript
from cluster.errors import InvalidBundle

SCRIPT: Final = Path("node_modules", "moot-client", "document", "build.js")


def is_typescript(path: Path) -> bool:
    """Whether a path is that of a project in TypeScript."""
    return source_in_typescript(path) is not None


def build_command(project: Path) -> list[str]:
    """The command that builds a project. Raises InvalidBundle if something is not installed."""
    if shutil.which("node") is None:
        raise InvalidBundle("documents in TypeScript need Node.js 20, and there is no `node`")
    here = project.resolve()
    script = next((place / SCRIPT for place in (here, *here.parents) if (place / SCRIPT).is_file()), None)
    if script is None:
        raise InvalidBundle(f"the packages of {project} are not installed: npm install")
    return ["node", str(script), str(project)]


def build(path: Path) -> None:
    """Build the project at a path, if it is one in TypeScript. Raises InvalidBundle with everything that is wrong."""
    if not is_typescript(path):
        return
    done = subprocess.run(build_command(path), stdin=subprocess.DEVNULL, capture_output=True, check=False)
    if done.returncode:  # Node.js writes UTF-8 in every locale, but esbuild quotes lines as they are
        raise InvalidBundle(done.stderr.decode(errors="replace").strip() or f"the build ended with {done.returncode}")
