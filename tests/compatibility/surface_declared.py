"""Prints the part of the public surface that can be read from code: Python, the CLI, settings and the npm package.

`surface.probe` runs this module with today's code, or with that of the release to record.
"""

from __future__ import annotations

import enum
import inspect
import json
import pkgutil
import posixpath
import re
import sys
import tempfile
import typing
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import fields
from datetime import timedelta
from functools import cache
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Any, Final

import griffe
from typer.main import get_command

from cluster.cli import app
from cluster.errors import ConfigurationInvalid
from cluster.foundation import config
from cluster.tools.projects import npm_package
from tests.compatibility.surface_taught import Manual

DOCUMENT_CODE: Final = (
    *(".ai.chat_document", ".yjs.ydocument"),
    *(f".examples.{name}" for name in ("assistant", "auction", "cards", "chat", "cursors", "dice", "lobby", "market", "trip")),
)
"""The public modules that users deploy. They have no `__all__`, because any edit changes the code of their spaces."""
REPLAY: Final = "altered_values audit cursor dropped_values file gaps redacted_export roles shadow timeline verify what_if"
MODULES: Final = (
    *("", ".ai", ".chaos", ".client", ".client.editor", ".errors", ".pytest_plugin", ".replay", ".simulate", ".sync"),
    *(".v1", ".workers", ".yjs"),
    *(f".replay.{name}" for name in REPLAY.split()),
    *DOCUMENT_CODE,
)
"""The modules that the manual names, relative to `cluster`, which is also named `moot`.

Without `__all__`, all definitions count.
"""
RETURNED: Final = ("cluster.ids.DocumentId", "cluster.ids.Position")
"""Classes that the client returns but does not export."""
PROTOCOLS: Final = re.compile("__(a?(enter|exit|iter|next)|await|call|contains|len|(get|set|del)item)__")
"""The special methods that count as members."""

Entries = Iterator[tuple[str, list[str]]]


def definitions(module: ModuleType) -> list[str]:
    """The names of the classes and functions that a module defines."""
    members = vars(module).items()
    return [name for name, value in members if callable(value) and getattr(value, "__module__", "") == module.__name__]


def python(others: set[str]) -> Entries:
    """Describe the exports of the public modules. others: further dotted names, which count only outside those modules."""
    modules = [f"cluster{name}" for name in MODULES]
    names = {name for name in others if name.rpartition(".")[0] not in modules}
    for module in map(import_module, modules):
        exported = getattr(module, "__all__", definitions(module))
        names |= {f"{module.__name__}.{name}" for name in exported if not name.startswith(("_", "pytest_"))}
    values = {}
    for name in sorted(names):
        with suppress(ImportError, AttributeError):  # the comparison reports the name as removed
            values[name] = pkgutil.resolve_name(name)
    public = {value for value in values.values() if inspect.isclass(value)}
    for name, value in values.items():
        yield from _described(f"python {name}", value, public)


def manual(root: Path) -> str:
    """The text of the manual in a source tree, without the pages on internals."""
    pages = [root / "README.md", *root.glob("docs/*.md"), *root.glob("docs/authoring/*.md")]
    return "\n".join(map(Path.read_text, pages))


def imported_by(text: str) -> set[str]:
    """The dotted names that the code in a text imports from Moot."""
    imports = re.findall(r"^ *from (?:moot|cluster)([\w.]*) import ([\w, ]+)", text, re.M)
    return {f"cluster{module}.{name.split()[0]}" for module, names in imports for name in names.split(",")}


def _described(subject: str, value: Any, public: set[type]) -> Entries:
    if inspect.isroutine(value):
        yield subject, _signatures(value)
        return
    kind = value if inspect.isclass(value) else type(value)
    own = [base for base in kind.__mro__ if base.__module__.split(".")[0] == "cluster"]
    features = [f"<{base.__name__}" for base in kind.__mro__[1:-1] if base in public or base.__module__ == "builtins"]
    if kind is value and not issubclass(kind, enum.Enum):
        features += _signatures(value)
    for name in sorted({name for base in own for name in (*vars(base), *_attributes(base))}):
        if name.startswith("_"):
            features += [name] if PROTOCOLS.fullmatch(name) else []
        elif inspect.isfunction(member := getattr(value, name, None)) or inspect.ismethod(member):
            if (member.__doc__ or "").startswith("For the "):  # the manual's generator omits it too
                continue
            takes_self = kind is value and inspect.isfunction(inspect.getattr_static(kind, name))
            yield f"{subject}.{name}", _signatures(member, takes_self)
        else:
            features.append(name)
    yield subject, features


@cache
def _parsed(module: str) -> griffe.Module:
    path = Path(inspect.getfile(sys.modules[module]))
    return griffe.visit(module, path, path.read_text())


def _attributes(kind: type) -> list[str]:
    """The members in a class's source, which include the attributes that its constructor assigns."""
    parsed = _parsed(kind.__module__).classes.get(kind.__name__)
    return list(parsed.members) if parsed else []


def _signatures(function: Any, is_method: bool = False) -> list[str]:
    """The signature of a function or constructor, or those of its overloads, without annotations and spaces."""
    if inspect.isclass(function) and inspect.isfunction(function.__init__):
        function, is_method = function.__init__, True
    found = ["async"] if inspect.iscoroutinefunction(function) else []
    for each in (inspect.isfunction(function) and typing.get_overloads(function)) or [function]:
        with suppress(ValueError):  # the constructors of builtin classes have no signature
            parameters = list(inspect.signature(each).parameters.values())
            if is_method and parameters[0].kind is not inspect.Parameter.VAR_POSITIONAL:
                del parameters[0]
            plain = [one.replace(annotation=one.empty, default=_default(one.default)) for one in parameters]
            found.append(str(inspect.Signature(plain)).replace(", ", ",").replace("=Ellipsis", "=...").replace(" ", r"\x20"))
    return found


def _default(value: Any) -> Any:
    """The default itself if its text is the same in every process, and otherwise a placeholder."""
    return (
        value if value is inspect.Parameter.empty or value is None or type(value) in (bool, int, float, str, timedelta) else ...
    )


def cli() -> Entries:
    """Describe every command, without what `--help` omits."""
    return _commands("cli moot", get_command(app.app))


def _commands(subject: str, command: Any) -> Entries:
    features, position = [], 0
    for parameter in command.params:
        if getattr(parameter, "hidden", False):
            continue
        if parameter.param_type_name == "argument":
            position += 1
            names = [f"#{position}"]
        else:
            names = [name + ("" if parameter.is_flag else "=") for name in (*parameter.opts, *parameter.secondary_opts)]
        features += names
        features += [f"{names[0]}..."] if parameter.multiple or parameter.nargs < 0 else []
        features += [f"{names[0]}{{{choice}}}" for choice in getattr(parameter.type, "choices", ())]
        features += [f"${parameter.envvar}"] if parameter.envvar else []
        features += [f"!{names[0]}"] if parameter.required else []
    yield subject, features
    for name, below in getattr(command, "commands", {}).items():
        if not below.hidden:
            yield from _commands(f"{subject} {name}", below)


class _Environment(dict[str, str]):
    """An environment that has no variables of Moot, and remembers which were looked up."""

    def __init__(self) -> None:
        super().__init__(HOME="/")
        self.read: set[str] = set()

    def __contains__(self, name: Any) -> bool:
        self.read.add(name)
        return False

    def get(self, name: str, default: Any = None) -> Any:
        self.read.add(name)
        return default


def settings() -> Entries:
    """Describe the node settings and the environment variables."""
    legal = {field.name: field.metadata.get("legal") for field in fields(config.NodeConfig)}
    for setting in config.settings():
        yield f"setting {setting.name}", [str(option) for option in getattr(legal[setting.name], "options", ())]
    environment = _Environment()
    with suppress(ConfigurationInvalid):
        config.load(None, environment)
    groups = import_module("docs.generators.settings").VARIABLES
    listed = {name for group in groups.values() for names in group for name in names.split(", ")}
    yield from ((f"variable {name}", []) for name in environment.read | listed)


def npm() -> Entries:
    """Describe the entry points of the npm package."""
    with tempfile.TemporaryDirectory() as folder:
        npm_package.write_package(Path(folder))
        files = {str(path.relative_to(folder)): path.read_text() for path in Path(folder).rglob("*.*")}
    described = json.loads(files["package.json"])
    for entry, targets in described["exports"].items():
        subject = f"npm {described['name']}{entry.removeprefix('.')}"
        yield subject, exports(files[targets["default"].removeprefix("./")])
        yield from _declarations(subject, files, targets["types"].removeprefix("./"))


def exports(script: str) -> list[str]:
    """The names that a JavaScript module or a declaration file exports."""
    keyword = r"(?:declare |abstract |async )*(?:function\*?|class|const|let|interface|type|namespace)"
    names = re.findall(rf"^export (default\b|{keyword} [\w$]+)", script, re.M)
    names += [name for listed in re.findall(r"\bexport ?(?:type )?\{([^}]*)\}", script) for name in listed.split(",")]
    return sorted({name.split()[-1] for name in names if name.strip()})


def _declarations(subject: str, files: dict[str, str], name: str) -> Entries:
    """Describe the exports of a declaration file, and the members of its interfaces and classes."""
    text = re.sub(r"/\*.*?\*/", "", files[name], flags=re.S)
    for other in re.findall(r'^export \* from "(.+)\.js"', text, re.M):
        yield from _declarations(subject, files, posixpath.normpath(f"{posixpath.dirname(name)}/{other}.d.ts"))
    yield from ((f"{subject} {exported}", []) for exported in exports(text))
    for owner, body in re.findall(r"^export (?:declare )?(?:interface|class|const) (\w+)[^;]*?\{\n(.*?)^\}", text, re.M | re.S):
        yield f"{subject} {owner}", re.findall(r"^  (?:readonly |static |get |set )*(\w+)\??[(<:]", body, re.M)


def main() -> None:
    expected = json.load(sys.stdin)
    if expected is None:
        others = imported_by(manual(Path()))
    else:
        subjects = {subject.removeprefix("python ") for subject in expected if subject.startswith("python ")}
        others = {name for name in subjects if name.rpartition(".")[0] not in subjects}
    surface: dict[str, set[str]] = {}
    for subject, features in (*python({*others, *RETURNED}), *cli(), *settings(), *npm()):
        surface.setdefault(subject, set()).update(features)
    found = {subject: sorted(features) for subject, features in surface.items()}
    print(json.dumps(Manual(manual(Path())).taught(found) if expected is None else found))


if __name__ == "__main__":
    main()
