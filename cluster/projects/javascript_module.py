"""Builds JavaScript as one core module.

    python -m cluster.projects.javascript_module WASM-MERGE WASM-OPT COMPILER... -o MODULE

componentize-qjs makes a component, whose instances cannot be kept for the next call. This takes out its core modules, and
programs of binaryen join them:

memory   has the state of the interpreter after it has read the program
runtime  the interpreter
world    the function that documents call, as moot.wit says

Everything else of a component asks the machine for something. Here that ends the call, as it does in the component.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from cluster.wasm.binary import (
    COMPONENT_IN_COMPONENT,
    CUSTOM,
    EXPORTS,
    IMPORTS,
    MODULE_IN_COMPONENT,
    TYPES,
    core_module,
    number,
    sections,
    sized,
    text,
    written,
)
from cluster.wasm.settings import wasmtime

ROLES: Final = {"memory": "__indirect_function_table", "runtime": "wit_dylib_initialize", "world": "handle"}
"""An export that only the module of this role has."""
FEATURES: Final = (
    *("bulk-memory", "bulk-memory-opt", "mutable-globals", "nontrapping-float-to-int", "sign-ext", "reference-types"),
    *("multivalue", "tail-call", "extended-const", "gc", "multimemory"),
)
"""The last three only while binaryen joins them: nothing needs them afterwards."""
PASSES: Final = ("--simplify-globals", "--remove-unused-module-elements")
EXPORTED: Final = ("memory", "cabi_realloc", "handle")
OURS: Final = "moot:"
"""Begins the names of what the host gives. Other imports are those of WASI."""
_FUNCTION, _TABLE, _, _GLOBAL = range(4)
"""Kinds of imports."""


def main() -> int:
    """Build a module."""
    merge, optimise, *compile = sys.argv[1:]
    if code := subprocess.run(compile, check=False).returncode:
        return code
    module = Path(compile[-1])
    try:
        with tempfile.TemporaryDirectory() as temporary:
            built = joined(parts_of(module.read_bytes()), Path(temporary), merge, optimise, EXPORTED)
    except NotJoined as error:
        print(f"calls will take longer, because the module is still a component: {error}", file=sys.stderr)
        return 0
    module.write_bytes(built)
    return 0


class NotJoined(Exception):
    """Another release of one of the programs makes or takes something else."""


def parts_of(component: bytes) -> dict[str, bytes]:
    """The modules of a component by their role. Raises NotJoined."""
    found = {}
    for module in _core_modules(component):
        exports = _exports(module)
        found.update({role: module for role, name in ROLES.items() if name in exports})
    if missing := ROLES.keys() - found.keys():
        raise NotJoined(f"it has no module for {min(missing)}")
    return found


def _core_modules(component: bytes) -> Iterator[bytes]:
    for kind, content in sections(component):
        if kind == MODULE_IN_COMPONENT:
            yield content
        elif kind == COMPONENT_IN_COMPONENT:
            yield from _core_modules(content)


def joined(parts: dict[str, bytes], folder: Path, merge: str, optimise: str, exported: tuple[str, ...]) -> bytes:
    """One module of the parts of a component, which exports these names. Raises NotJoined."""
    stubs: dict[str, str] = {}
    (folder / "memory").write_bytes(_without_customs(parts["memory"]))
    for role in ("runtime", "world"):
        (folder / role).write_bytes(_linked(role, parts, stubs))
    (folder / "stubs").write_bytes(wasmtime.wat2wasm(f"(module {' '.join(stubs.values())})"))
    modules = [each for role in ("runtime", "memory", "world", "stubs") for each in (str(folder / role), role)]
    features = [f"--enable-{name}" for name in FEATURES]
    whole, small = folder / "whole", folder / "small"
    _run(merge, *modules, *features, "--skip-export-conflicts", "-o", str(whole))
    whole.write_bytes(_closed(whole.read_bytes(), exported))
    _run(optimise, str(whole), *features, *PASSES, "-o", str(small))
    return small.read_bytes()


def _run(*command: str) -> None:
    """Binaryen tells of errors by printing the whole module."""
    ended = subprocess.run(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, check=False)
    if ended.returncode:
        raise NotJoined(f"{command[0]}: {ended.stderr[-200:].decode(errors='replace').strip()}")


def _linked(role: str, parts: dict[str, bytes], stubs: dict[str, str]) -> bytes:
    """A module whose imports name the part that has them. stubs: gets a function for each that none has."""
    heads = core_module(each for each in sections(parts[role]) if each[0] in (TYPES, IMPORTS))  # code takes seconds to compile
    types = {(each.module, each.name): each.type for each in wasmtime.Module(wasmtime.Engine(), heads).imports}
    bases = [name.partition(":")[0] for name in _exports(parts["memory"]) if name.endswith(":memory_base")]
    own = next(name for name in bases if name.startswith("wit-dylib") is (role == "world"))
    functions = _exports(parts["runtime"]) if role == "world" else {}
    linked = []
    for module, name, kind, rest in _imports(dict(sections(parts[role]))[IMPORTS]):
        if kind != _FUNCTION:
            found = "memory", f"{own}:{name.strip('_')}" if name in ("__memory_base", "__table_base") else name
        elif name in functions:
            found = "runtime", name
        elif module.startswith(OURS):
            found = module, name
        else:
            found = "stubs", f"{module}/{name}"
            given = "".join(f"(param {each})" for each in types[module, name].params)
            result = "".join(f"(result {each})" for each in types[module, name].results)
            stubs[found[1]] = f'(func (export "{found[1]}") {given} {result} unreachable)'
        linked.append(sized(found[0].encode()) + sized(found[1].encode()) + rest)
    imports = written(len(linked)) + b"".join(linked)
    changed = ((kind, imports if kind == IMPORTS else content) for kind, content in sections(parts[role]))
    return _without_customs(core_module(changed))


def _imports(section: bytes) -> Iterator[tuple[str, str, int, bytes]]:
    """Module, name, kind, and the kind with its type as they stand."""
    count, at = number(section, 0)
    for _ in range(count):
        module, at = text(section, at)
        name, at = text(section, at)
        begin, kind = at, section[at]
        if kind == _FUNCTION:
            _, at = number(section, at + 1)
        elif kind == _GLOBAL:
            at += 3
        else:
            at += 2 if kind == _TABLE else 1
            has_most = section[at] & 1
            _, at = number(section, at + 1)
            if has_most:
                _, at = number(section, at)
        yield module, name, kind, section[begin:at]


def _exports(module: bytes) -> dict[str, bytes]:
    """What a module exports: the kind and index by name."""
    section = dict(sections(module)).get(EXPORTS, b"\0")
    count, at = number(section, 0)
    found = {}
    for _ in range(count):
        name, begin = text(section, at)
        _, at = number(section, begin + 1)
        found[name] = section[begin:at]
    return found


def _closed(module: bytes, exported: tuple[str, ...]) -> bytes:
    """The module with only these exports."""
    exports = _exports(module)
    kept = written(len(exported)) + b"".join(sized(name.encode()) + exports[name] for name in exported)
    return core_module((kind, kept if kind == EXPORTS else content) for kind, content in sections(module))


def _without_customs(module: bytes) -> bytes:
    """They say how the module is to be linked, which is done."""
    return core_module((kind, content) for kind, content in sections(module) if kind != CUSTOM)


if __name__ == "__main__":
    sys.exit(main())
