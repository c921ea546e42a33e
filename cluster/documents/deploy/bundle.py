"""Bundles: what is deployed. A file or a package directory, as canonical bytes that are named by their hash.

Invariant: equal content has equal bytes, and so one `code_hash`, on every machine. Paths are sorted, relative and use `/`.
Modification times and the location of the directory are no part of it. This file does not look into the code: lint.py does.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import sys
import tomllib
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Final

import msgspec

from cluster.decoding import UNDECODABLE
from cluster.documents.deploy import vendoring
from cluster.documents.deploy.project_files import is_authors
from cluster.documents.deploy.vendoring import module_name
from cluster.documents.http.static_files import STATIC, is_static
from cluster.documents.meter import SEMANTICS
from cluster.documents.wasm.packing import MODULE_BYTES_MAX, packed
from cluster.documents.wasm.source_map import BUILD, MAP
from cluster.errors import InvalidBundle, TooLarge
from cluster.text_files import MARKS, text_of, utf8_of

FORMAT: Final = SEMANTICS
"""The format of new bundles. All formats hold the same; the number says under which rules the code runs."""
FORMAT_MIN: Final = 1
FILES_MAX: Final = 1_000
PATH_BYTES_MAX: Final = 512
FILE_BYTES_MAX: Final = 1024 * 1024
"""Of a file beside code in Python. With a manifest, only the bundle is limited: a module may have an interpreter in it."""
BUNDLE_BYTES_MAX: Final = 8 * 1024 * 1024
CODE_HASH_BYTES: Final = 32
MANIFEST: Final = "document.json"
"""The file that makes a folder a document whose handlers are in WebAssembly."""
PACKAGE_JSON: Final = "package.json"

_PYTHON_PATH = re.compile(r"(?:[A-Za-z_][A-Za-z0-9_]*/)*[A-Za-z_][A-Za-z0-9_]*\.py\Z")
_NEVER_BESIDE: Final = sys.stdlib_module_names | {"", "cluster"}
"""Modules that mean Python's own, or ours, whatever lies beside the author's file."""


class _Wire(msgspec.Struct, array_like=True, frozen=True, forbid_unknown_fields=True):
    format: int
    entry: str
    files: list[tuple[str, bytes]]


_DECODER: Final = msgspec.msgpack.Decoder(_Wire)


@dataclass(frozen=True, slots=True)
class Bundle:
    """Files by relative path, and which class is the document.

    entry: `module` or `module:Class`. Without a class it means the only document class of the module. The module may be a
    manifest, `document.json` (see documents/wasm).
    files: sorted by path.
    format: the rules of its code (see meter.py).
    """

    entry: str
    files: tuple[tuple[str, bytes], ...]
    format: int = FORMAT

    def encode(self) -> bytes:
        """The canonical bytes. Raises TooLarge or InvalidBundle; nothing is affected."""
        _check_files(self.files, BUNDLE_BYTES_MAX if self.manifest else FILE_BYTES_MAX)
        data = msgspec.msgpack.encode(_Wire(self.format, self.entry, list(self.files)))
        if len(data) > BUNDLE_BYTES_MAX:
            raise TooLarge(f"the bundle has {len(data)} bytes, at most {BUNDLE_BYTES_MAX} are allowed")
        return data

    @property
    def manifest(self) -> str:
        """The path of the manifest that the entry names; empty for code in Python."""
        name = self.entry.partition(":")[0]
        named = {path for path, _ in self.files} & {f"{name}.json", f"{name}.py", f"{name}/__init__.py"}
        return f"{name}.json" if named == {f"{name}.json"} else ""

    def modules(self) -> Iterator[tuple[str, str, bytes]]:
        """(module name, path, source) of every Python file."""
        for path, content in self.files:
            if path.endswith(".py") and not is_static(path):
                yield module_name(path), path, content


def decode(data: bytes) -> Bundle:
    """The bundle of these bytes. Raises TooLarge or InvalidBundle, also for bytes that are not canonical."""
    if len(data) > BUNDLE_BYTES_MAX:
        raise TooLarge(f"the bundle has {len(data)} bytes, at most {BUNDLE_BYTES_MAX} are allowed")
    try:
        wire = _DECODER.decode(data)
    except UNDECODABLE as error:
        raise InvalidBundle(f"not a bundle: {error}") from None
    if not FORMAT_MIN <= wire.format <= FORMAT:
        raise InvalidBundle(f"bundle format {wire.format} is not known here: a newer release made it")
    bundle = Bundle(wire.entry, tuple(wire.files), wire.format)
    if bundle.encode() != data:
        raise InvalidBundle("the bundle's bytes are not canonical")
    return bundle


def format_of(data: bytes) -> int:
    """The format of a bundle that was accepted. It is the first of three elements."""
    return data[1] if data[:1] == b"\x93" else FORMAT_MIN


def code_hash(data: bytes) -> bytes:
    """BLAKE2b-256 of a bundle's canonical bytes."""
    return hashlib.blake2b(data, digest_size=CODE_HASH_BYTES).digest()


def from_source(source: str, *, name: str = "document", entry: str = "") -> Bundle:
    """A bundle of one module."""
    return Bundle(entry or name, ((f"{name}.py", source.encode()),))


def from_path(path: Path, *, entry: str = "") -> Bundle:
    """The bundle of a Python file, of a package directory, or of a project directory. `game.py:Lobby` names one of several
    document classes.

    A Python file brings the modules beside it that it imports, and a manifest the module of WebAssembly that it names. A
    package directory gives everything in it except hidden files, caches, tests and modules with workers, and the dependencies
    that its pyproject.toml names (see vendoring.py); its __init__.py stands for the package. A project directory gives the file
    or package that its pyproject.toml names under [tool.moot] document, perhaps with a class too.

    Raises InvalidBundle or TooLarge, and OSError when the files cannot be read.
    """
    path, cls = document_and_class(path)
    if path.is_file():
        kind = path.suffix.lower()
        if kind == ".ts":
            raise InvalidBundle(f"a document in TypeScript is named by the folder with its package.json: write {path.parent}")
        if kind not in (".py", ".json"):
            raise InvalidBundle(f"{path} is no Python file by its name: call it {path.stem.partition('.')[0]}.py")
        found = _with_module(path) if kind == ".json" else _with_helpers(path)
        return Bundle(entry or f"{path.stem}{cls}", tuple(sorted(found.items())))
    found = _files(path, PurePosixPath(path.name))
    found |= vendoring.vendored(vendoring.requirements(path), found)
    return Bundle(entry or f"{path.name}{cls}", tuple(sorted(found.items())))


def split_class(path: Path) -> tuple[Path, str]:
    """`game.py:Lobby` in two parts: `game.py` and `:Lobby`. The second is empty if the path names no class."""
    before, colon, name = str(path).rpartition(":")
    return (Path(before), colon + name) if colon and name.isidentifier() and not path.exists() else (path, "")


@contextmanager
def classes_as_typed(path: Path) -> Iterator[None]:
    """Findings name classes by their place in the bundle, which knows no folder around it. Let them name the path instead that
    was typed: `tests/game.py:Lobby` can be typed again.
    """
    try:
        yield
    except InvalidBundle as error:
        typed, _ = split_class(path)
        inside = re.escape(document_path(typed).name)
        error.message = re.sub(rf"(?<= ){inside}:(?=[^\W\d])", lambda _: f"{typed}:", error.message)
        error.args = (error.message,)
        raise


def _with_module(manifest: Path) -> dict[str, bytes]:
    """A manifest, the module that it names, the source maps of both, and the files in `static/` if it names a page. What else
    it says is checked when it is loaded.
    """
    content = _read(manifest)
    found = {f"{manifest.stem}.json": content}
    try:
        members = json.loads(text_of(content))
        named = members["module"]
        plain = not {"", ".", ".."} & set(named.split("/"))
    except (ValueError, RecursionError, LookupError, TypeError, AttributeError):
        return found
    if plain and (manifest.parent / named).is_file():
        found[named] = packed(_read(manifest.parent / named, MODULE_BYTES_MAX))
    if members.get("page"):
        found |= _files(manifest.parent / STATIC, PurePosixPath(manifest.stem, STATIC))
    for path in (named, manifest.name):
        if (map := manifest.parent / f"{path}{MAP}").is_file():
            found[f"{path}{MAP}"] = _read(map)
    return found


def _files(folder: Path, place: PurePosixPath) -> dict[str, bytes]:
    """Everything in a folder that belongs to a document. place: of the folder in the bundle.

    Links are left out, because they may lead to anything on the machine. But Kubernetes and Bazel make packages of links alone.
    """
    found = {}
    of_links = (folder / "__init__.py").is_symlink()
    for here, folders, names in os.walk(folder, followlinks=of_links):
        folders[:] = sorted(filter(is_authors, folders))
        for file in [Path(here, name) for name in sorted(names) if is_authors(name)]:
            if file.is_file() and (of_links or not file.is_symlink()):
                content = _read(file)
                if file.suffix.lower() != ".py" or not has_workers(content):
                    found[_named(place.joinpath(*file.relative_to(folder).parts))] = content
    return found


def _with_helpers(file: Path) -> dict[str, bytes]:
    """A Python file, and the modules beside it that it imports, directly or through others."""
    found: dict[str, bytes] = {}
    waiting = [file]
    while waiting:
        source = waiting.pop()
        path = _named(PurePosixPath(source.relative_to(file.parent)))
        if path in found:
            continue
        found[path] = _read(source)
        package = source.name == "__init__.py"
        for name in vendoring.imported(found[path], module_name(path), package=package):
            parts = name.split(".")
            if parts[0] in _NEVER_BESIDE:
                continue
            for count in range(1, len(parts) + 1):
                place = file.parent.joinpath(*parts[:count])
                modules = (place.parent / f"{place.name}.py", place / "__init__.py")
                waiting += [module for module in modules if module.is_file()]
    return found


def document_path(path: Path) -> Path:
    """The file or package to bundle: `path` itself, or what its pyproject.toml names. Raises InvalidBundle."""
    return document_and_class(path)[0]


def document_and_class(path: Path) -> tuple[Path, str]:
    """The file or package to bundle, and `:Lobby` if the path or its pyproject.toml names a class. Raises InvalidBundle."""
    path, cls = split_class(path)
    if path.name == "__init__.py":
        path = path.parent
    if path.is_file():
        return path, cls
    if (path / "__init__.py").is_file():
        return path if path.name not in ("", "..") else path.resolve(), cls  # the folder's name is that of the package
    found, named = document_and_class(_named_document(path))
    return found, cls or named


def source_in_typescript(folder: Path) -> Path | None:
    """The document that the package.json of a project names. None if it names none."""
    try:
        return folder / str(json.loads(text_of((folder / PACKAGE_JSON).read_bytes()))["moot"]["document"])
    except (OSError, ValueError, RecursionError, LookupError, TypeError):
        return None


def _named_document(folder: Path) -> Path:
    """The document that the pyproject.toml of a project names, perhaps with a class, or else its manifest, which a build of
    TypeScript writes. Raises InvalidBundle.
    """
    if source_in_typescript(folder) is not None:
        if not (folder / BUILD / MANIFEST).is_file():
            raise InvalidBundle(f"{folder} is not built: moot wasm build {folder}")
        return folder / BUILD / MANIFEST
    named: object = None
    file = folder / "pyproject.toml"
    if file.is_file():
        try:
            named = tomllib.loads(text_of(file.read_bytes())).get("tool", {}).get("moot", {}).get("document")
        except (tomllib.TOMLDecodeError, UnicodeDecodeError, AttributeError) as error:
            raise InvalidBundle(f"{file} cannot be read: {error}") from None
    if named is None and (folder / MANIFEST).is_file():
        return folder / MANIFEST
    if not folder.exists():
        raise InvalidBundle(f"there is no {folder}")
    if named is None:
        _check_json(folder / PACKAGE_JSON)
        raise InvalidBundle(
            f"{folder} is neither a Python file nor a package with an __init__.py, and has no pyproject.toml that names one: "
            '[tool.moot] document = "FILE.py"'
        )
    found = folder / str(named)
    plain = isinstance(named, str) and all(part not in ("", ".", "..") for part in named.split("/"))
    place, _ = split_class(found)
    if not plain or not (place.is_file() or any((place / name).is_file() for name in (MANIFEST, "__init__.py"))):
        raise InvalidBundle(f"{file}: [tool.moot] document is a Python file or a package in {folder}, not {named!r}")
    return found


def _check_json(file: Path) -> None:
    """Raises InvalidBundle if a file is there and is no JSON."""
    try:
        with suppress(FileNotFoundError):
            json.loads(text_of(file.read_bytes()))
    except (ValueError, RecursionError) as error:
        raise InvalidBundle(f"{file} cannot be read: {error}") from None


def origins(data: bytes, root: Path) -> dict[str, str]:
    """The author's own code below `root`, by path in the bundle. Only files whose content is that of the bundle."""
    found = {}
    bundle = decode(data)
    sources = {bundle.manifest, *(path for _, path, _ in bundle.modules())}
    for path, content in bundle.files:
        file = root / path
        if path in sources and file.is_file() and _read(file) == content:
            found[path] = str(file)
    return found


def has_workers(source: bytes) -> bool:
    """Whether a module has functions that answer documents. Those run outside of documents."""
    return b"workers" in source and not {"moot.workers", "cluster.workers"}.isdisjoint(
        vendoring.imported(source, "", package=False)
    )


def _read(file: Path, bytes_max: int = FILE_BYTES_MAX) -> bytes:
    if file.stat().st_size > bytes_max:
        raise TooLarge(f"{file} has more than {bytes_max} bytes")
    content = file.read_bytes()
    if file.suffix.lower() == ".py" and content.startswith(MARKS):
        with suppress(UnicodeDecodeError):  # then it is refused with its place when the bundle is checked
            return utf8_of(content)
    return content


def _named(path: PurePosixPath) -> str:
    """The path in the bundle. Some systems write `GAME.PY` for what Python imports as `GAME`."""
    return str(path.with_suffix(".py") if path.suffix.lower() == ".py" else path)


def _check_files(files: Iterable[tuple[str, bytes]], bytes_max: int) -> None:
    before = ""
    count = 0
    for path, content in files:
        count += 1
        parts = path.split("/")
        if path <= before or "\\" in path or any(part in ("", ".", "..") for part in parts):
            raise InvalidBundle(f"path {path!r} is out of order, or not a plain relative path")
        if path.endswith(".py") and not _PYTHON_PATH.match(path):
            raise InvalidBundle(f"path {path!r} cannot be imported: its parts must be identifiers")
        if len(path.encode()) > PATH_BYTES_MAX or len(content) > bytes_max:
            raise TooLarge(f"file {path!r} exceeds {bytes_max} bytes, or its path {PATH_BYTES_MAX}")
        before = path
    if not 1 <= count <= FILES_MAX:
        raise TooLarge(f"a bundle has 1 to {FILES_MAX} files, this one has {count}")
