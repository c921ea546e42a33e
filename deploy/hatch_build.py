"""The Hatch build hook for the wheels. The installed package is named `moot`, because `cluster` is taken on PyPI.

The hook maps `cluster/` to `moot` and `chaos/` to `moot.harness`. It rewrites only imports and string literals that are exactly
a module name, so line numbers match the repository. `DEVELOPER_TOOLS` are left out. The .proto files are copied to
`moot/proto`.

The `moot-client` wheel contains only the modules listed under `only` in its pyproject.toml, and their imports. Its sdist cannot
refer to the repository, so it contains the same renamed modules and a pyproject.toml that needs no hook.

Editable installs (`pip install -e .`) are not rewritten.
"""

from __future__ import annotations

import ast
import shutil
import tempfile
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Any, Final

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

ROOT: Final = Path(__file__).resolve().parents[1]
FOLDERS: Final = {"cluster": "moot", "chaos": "moot/harness"}
CACHES: Final = ("__pycache__", "node_modules")
DEVELOPER_TOOLS: Final = (
    "chaos/bench/codec.py",
    "chaos/bench/frames.py",
    "chaos/demo/make_recording.py",
    "chaos/model",
    "chaos/programs",
    "chaos/runaways/__main__.py",
    "cluster/client/make_sync.py",
)
"""What no `moot` command needs. These run only in a checkout."""
SDIST_TABLES: Final = """\
[tool.hatch.version]
path = "moot/__init__.py"

[tool.hatch.build]
only-include = ["moot"]
"""


class RenamedPackage(BuildHookInterface[Any]):
    """A build hook that generates the renamed package in a temporary directory and adds it to the distribution."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Generate the package before Hatch collects the files."""
        if version == "editable":
            return
        self._made = Path(tempfile.mkdtemp())
        write_package(self._made, self.config.get("only", ()))
        if self.target_name == "sdist":
            project = Path(self.root, "pyproject.toml")
            del build_data["force_include"][str(project)]
            metadata = project.read_text("utf-8").partition("[tool.hatch.")[0]
            (self._made / project.name).write_text(metadata + SDIST_TABLES, "utf-8")
        for path in self._made.iterdir():
            build_data["force_include"][str(path)] = path.name

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Remove the temporary directory once the distribution is built."""
        if version != "editable":
            shutil.rmtree(self._made)


def write_package(target: Path, only: Collection[str]) -> None:
    """Write the wheel's contents. If `only` is not empty, include only those modules and their imports."""
    modules = frozenset(modules_of(ROOT))
    kept = {*map(file_of, needed(only, modules))} if only else None
    for folder, name in FOLDERS.items():
        for path in (ROOT / folder).rglob("*"):
            if not path.is_file() or is_left_out(path.relative_to(ROOT)):
                continue
            if kept is None or path.with_suffix(".py") in kept or path.name in ("py.typed", "snapshot.js"):
                place = target / name / path.relative_to(ROOT / folder)
                place.parent.mkdir(parents=True, exist_ok=True)
                if path.suffix in (".py", ".pyi"):
                    place.write_text(renamed(path.read_text("utf-8"), modules), "utf-8")
                else:
                    shutil.copyfile(path, place)
    shutil.copytree(ROOT / "proto" / "cluster", target / "moot" / "proto" / "cluster")


def is_left_out(path: Path) -> bool:
    """Return whether no wheel contains this file, whose path is relative to the repository."""
    return any(part in CACHES for part in path.parts) or any(map(path.is_relative_to, DEVELOPER_TOOLS))


def modules_of(root: Path) -> Iterator[str]:
    """Yield the names of all modules and packages."""
    for folder in FOLDERS:
        for path in (root / folder).rglob("*.py"):
            parts = path.relative_to(root).with_suffix("").parts
            yield ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


def file_of(module: str) -> Path:
    """Return the source file of a module or package."""
    place = ROOT.joinpath(*module.split("."))
    return place / "__init__.py" if place.is_dir() else place.with_suffix(".py")


def needed(roots: Iterable[str], modules: frozenset[str]) -> set[str]:
    """Return the given modules and their transitive imports, including function-level imports.

    The top-level package's own imports are skipped, because they only re-export the API for document authors.
    """
    found: set[str] = set()
    waiting = [*roots]
    while waiting:
        module = waiting.pop()
        if module in modules and module not in found:
            found.add(module)
            waiting.append(module.rpartition(".")[0])
            if "." in module:
                waiting += _imports(ast.parse(file_of(module).read_text("utf-8")))
    return found


def _imports(node: ast.AST) -> Iterator[str]:
    """Yield the names that the code may import at run time."""
    if isinstance(node, ast.If) and isinstance(node.test, ast.Name) and node.test.id == "TYPE_CHECKING":
        return
    if isinstance(node, ast.ImportFrom):
        yield node.module or ""
        yield from (f"{node.module}.{name.name}" for name in node.names)
    for child in ast.iter_child_nodes(node):
        yield from _imports(child)


def renamed(source: str, modules: frozenset[str]) -> str:
    """Return the source with module names rewritten in imports and in string literals that are exactly a module name."""
    lines = source.encode().splitlines(keepends=True)
    for line, start, end, new in sorted(_changes(ast.parse(source), lines, modules), reverse=True):
        lines[line] = lines[line][:start] + new.encode() + lines[line][end:]
    return b"".join(lines).decode()


def _changes(tree: ast.Module, lines: list[bytes], modules: frozenset[str]) -> Iterator[tuple[int, int, int, str]]:
    """Yield each edit as (line, start byte, exclusive end byte, replacement)."""
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom) and node.level == 0 and _is_ours(node.module or ""):
            start = lines[node.lineno - 1].index(b"from ", node.col_offset) + len("from ")
            yield node.lineno - 1, start, start + len(node.module or ""), _new(node.module or "")
        elif isinstance(node, ast.Import):
            for name in node.names:
                if _is_ours(name.name):
                    if "." in name.name and not name.asname:
                        raise ValueError(f"write `from ... import` for {name.name}, so that its uses keep their names")
                    kept = "" if name.asname else f" as {name.name}"
                    yield name.lineno - 1, name.col_offset, name.col_offset + len(name.name), _new(name.name) + kept
        elif isinstance(node, ast.Constant) and node.value in modules and "." in str(node.value):
            assert node.end_col_offset is not None, "it was parsed"
            yield node.lineno - 1, node.col_offset, node.end_col_offset, f'"{_new(str(node.value))}"'


def _is_ours(module: str) -> bool:
    return module.partition(".")[0] in FOLDERS


def _new(module: str) -> str:
    first, dot, rest = module.partition(".")
    return FOLDERS[first].replace("/", ".") + dot + rest
