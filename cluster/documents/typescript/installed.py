"""Finds the copy of the npm package `moot-client` that a project has installed."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from cluster.errors import InvalidBundle
from cluster.foundation.text_files import json_of

PACKAGE: Final = Path("node_modules", "moot-client")


def nearest_package(project: Path) -> Path:
    """Return the package that Node.js would find from a directory. Raises InvalidBundle if it is missing."""
    here = project.resolve()
    candidates = (directory / PACKAGE for directory in (here, *here.parents))
    package = next((each for each in candidates if (each / "package.json").is_file()), None)
    if package is None:
        raise InvalidBundle(f"the packages of {project} are not installed: npm install")
    return package


def find_package(project: Path, release_min: tuple[int, int]) -> Path:
    """Like `nearest_package`, but also raises InvalidBundle if the package is too old."""
    package = nearest_package(project)
    version = _read_version(package)
    release = re.match(r"([0-9]+)\.([0-9]+)\.", version)
    if release is None or (int(release[1]), int(release[2])) < release_min:
        raise InvalidBundle(
            f"{package} has version {version}, but {release_min[0]}.{release_min[1]} or later is required: "
            "run `moot npm-package moot-client` in the project, and then `npm install`"
        )
    return package


def _read_version(package: Path) -> str:
    try:
        return str(json_of((package / "package.json").read_bytes())["version"])
    except (OSError, ValueError, LookupError, TypeError):
        return "unknown"
