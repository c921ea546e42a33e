"""Finds the code of all spaces of a project, for `moot dev` and `moot deploy`.

Next to `document`, a project may list the paths of further document types under `spaces`: in the member `moot` of its
package.json, or in `[tool.moot]` of its pyproject.toml. Each path may be in any language.
"""

from __future__ import annotations

import json
import tomllib
from collections.abc import Iterable
from pathlib import Path

from cluster.documents.deploy.bundle import PACKAGE_JSON, source_in_typescript, split_class
from cluster.errors import InvalidBundle
from cluster.foundation.text_files import text_of


def space_paths(project: Path) -> list[Path]:
    """Return `project`, followed by the paths that it lists. Raises InvalidBundle if the list is invalid."""
    is_typescript = source_in_typescript(project) is not None
    file = project / (PACKAGE_JSON if is_typescript else "pyproject.toml")
    try:
        text = text_of(file.read_bytes())
        listed = (json.loads(text) if is_typescript else tomllib.loads(text)["tool"])["moot"]["spaces"]
    except (OSError, ValueError, RecursionError, LookupError, TypeError):
        return [project]  # bundling the project reports a file that cannot be read
    if not isinstance(listed, list) or not all(isinstance(name, str) for name in listed):
        raise InvalidBundle(f'{file}: spaces must be a list of paths, such as ["people", "scores.py"]')
    for name in listed:
        path = Path(name)
        if path.is_absolute() or not path.parts or ".." in path.parts or not split_class(project / path)[0].exists():
            raise InvalidBundle(f"{file}: spaces lists {name!r}, which is not a file or directory inside the project")
    return [project, *(project / name for name in listed)]


def check_distinct(spaces: Iterable[tuple[str, Path]]) -> None:
    """Raise InvalidBundle if a space occurs twice. Each is given with the path of its code."""
    seen: dict[str, Path] = {}
    for space, path in spaces:
        if space in seen:
            raise InvalidBundle(
                f"the space {space} is defined twice, by {seen[space]} and by {path}: "
                "declare another space in one of them, or select a single class with FILE.py:Class"
            )
        seen[space] = path
