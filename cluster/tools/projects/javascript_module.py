"""Compiles JavaScript to a single core WebAssembly module.

    python -m cluster.tools.projects.javascript_module WASM-MERGE WASM-OPT COMPILER... -o MODULE

componentize-qjs produces a component, whose instances cannot be reused across calls. This program extracts the component's core
modules and merges them with binaryen:

memory   the interpreter's state after it has loaded the program
runtime  the interpreter
world    the function that documents call, as declared in moot.wit

The rest of the component makes system calls. These are replaced by stubs that trap, as they do in the component.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from cluster.documents.wasm.engine.binary import (
    COMPONENT_IN_COMPONENT,
    CUSTOM,
    EXPORTS,
    IMPORTS,
    MODULE_IN_COMPONENT,
    TYPES,
    core_module,
    encode_leb128,
    number,
    prefix_length,
    sections,
    text,
)
from cluster.documents.wasm.engine.settings import wasmtime

ROLES: Final = {"memory": "__indirect_function_table", "runtime": "wit_dylib_initialize", "world": "handle"}
"""The export that identifies the module of each role."""
FEATURES: Final = (
    *("bulk-memory", "bulk-memory-opt", "mutable-globals", "nontrapping-float-to-int", "sign-ext", "reference-types"),
    *("multivalue", "tail-call", "extended-const", "gc", "multimemory"),
)
"""The last three features are needed only while binaryen merges the modules."""
PASSES: Final = ("--simplify-globals", "--remove-unused-module-elements")
EXPORTED: Final = ("memory", "cabi_realloc", "handle")
OURS: Final = "moot:"
"""The prefix of the imports that the host provides. All other imports are WASI."""
_FUNCTION, _TABLE, _, _GLOBAL = range(4)
"""Import kinds in the binary format."""


def main() -> int:
    """Build a module."""
    merge, optimise, *compile = sys.argv[1:]
    if code := subprocess.run(compile, check=False).returncode:
        return code
    module = Path(compile[-1])
    try:
        with tempfile.TemporaryDirectory() as temporary:
            built = join_parts(parts_of(module.read_bytes()), Path(temporary), merge, optimise, EXPORTED)
    except NotJoined as error:
        print(f"the module is still a component, so calls will be slower: {error}", file=sys.stderr)
        return 0
    module.write_bytes(built)
    return 0


class NotJoined(Exception):
    """A WebAssembly component could not be merged into one core module.

    The typical cause is a build tool with an incompatible version.
    """


def parts_of(component: bytes) -> dict[str, bytes]:
    """Return the core modules of a component by role. Raises NotJoined."""
    found = {}
    for module in _core_modules(component):
        exports = _exports(module)
        found.update({role: module for role, name in ROLES.items() if name in exports})
    if missing := ROLES.keys() - found.keys():
        raise NotJoined(f"the component has no core module for {min(missing)}")
    return found


def _core_modules(component: bytes) -> Iterator[bytes]:
    for kind, content in sections(component):
        if kind == MODULE_IN_COMPONENT:
            yield content
        elif kind == COMPONENT_IN_COMPONENT:
            yield from _core_modules(content)


def join_parts(parts: dict[str, bytes], folder: Path, merge: str, optimise: str, exported: tuple[str, ...]) -> bytes:
    """Merge the parts of a component into one module that exports only `exported`. Raises NotJoined."""
    stubs: dict[str, str] = {}
    (folder / "memory").write_bytes(_without_customs(parts["memory"]))
    for role in ("runtime", "world"):
        (folder / role).write_bytes(_link_imports(role, parts, stubs))
    (folder / "stubs").write_bytes(wasmtime.wat2wasm(f"(module {' '.join(stubs.values())})"))
    modules = [each for role in ("runtime", "memory", "world", "stubs") for each in (str(folder / role), role)]
    features = [f"--enable-{name}" for name in FEATURES]
    whole = folder / "whole"
    small = folder / "small"
    _run(merge, *modules, *features, "--skip-export-conflicts", "-o", str(whole))
    whole.write_bytes(_restrict_exports(whole.read_bytes(), exported))
    _run(optimise, str(whole), *features, *PASSES, "-o", str(small))
    return small.read_bytes()


def _run(*command: str) -> None:
    """Run a binaryen tool. Only the end of its error output is kept, because it prints the whole module on failure."""
    ended = subprocess.run(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, check=False)
    if ended.returncode:
        raise NotJoined(f"{command[0]}: {ended.stderr[-200:].decode(errors='replace').strip()}")


def _link_imports(role: str, parts: dict[str, bytes], stubs: dict[str, str]) -> bytes:
    """Rewrite a module's imports to name the part that provides each. Unresolved functions get a stub in `stubs`."""
    # compiling the code section would take seconds
    heads = core_module(each for each in sections(parts[role]) if each[0] in (TYPES, IMPORTS))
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
        linked.append(prefix_length(found[0].encode()) + prefix_length(found[1].encode()) + rest)

    imports = encode_leb128(len(linked)) + b"".join(linked)
    changed = ((kind, imports if kind == IMPORTS else content) for kind, content in sections(parts[role]))
    return _without_customs(core_module(changed))


def _imports(section: bytes) -> Iterator[tuple[str, str, int, bytes]]:
    """Yield each import's module, name, kind, and the raw bytes of its kind and type."""
    count, at = number(section, 0)
    for _ in range(count):
        module, at = text(section, at)
        name, at = text(section, at)
        begin = at
        kind = section[at]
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
    """Return the encoded kind and index of each export, by name."""
    section = dict(sections(module)).get(EXPORTS, b"\0")
    count, at = number(section, 0)
    found = {}
    for _ in range(count):
        name, begin = text(section, at)
        _, at = number(section, begin + 1)
        found[name] = section[begin:at]
    return found


def _restrict_exports(module: bytes, exported: tuple[str, ...]) -> bytes:
    exports = _exports(module)
    kept = encode_leb128(len(exported)) + b"".join(prefix_length(name.encode()) + exports[name] for name in exported)
    return core_module((kind, kept if kind == EXPORTS else content) for kind, content in sections(module))


def _without_customs(module: bytes) -> bytes:
    """Remove custom sections. They describe how to link the module, which is already done."""
    return core_module((kind, content) for kind, content in sections(module) if kind != CUSTOM)


if __name__ == "__main__":
    sys.exit(main())
