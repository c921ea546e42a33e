"""Tests for what binaryen is given when the parts of a JavaScript component are joined."""

from pathlib import Path

from cluster.documents.wasm.engine.settings import wasmtime
from cluster.tools.projects import javascript_module

PARTS = {
    "memory": """(module (memory (export "memory") 1)
        (global (export "engine:memory_base") i32 (i32.const 0))
        (global (export "wit-dylib:memory_base") i32 (i32.const 8)))""",
    "runtime": """(module (import "env" "memory" (memory 1)) (import "env" "__memory_base" (global i32))
        (import "wasi" "clock" (func (param i32) (result i64))) (func (export "allocate")))""",
    "world": """(module (import "env" "__memory_base" (global i32)) (import "env" "allocate" (func))
        (import "moot:host" "print" (func)) (func (export "internal")) (func (export "handle")))""",
}


def test_imports_name_their_providers_and_only_the_given_exports_remain(tmp_path, monkeypatch):
    def binaryen(program, first, *arguments):
        """Stand in for both programs. A merge yields the part `world`, and nothing is optimized."""
        source = tmp_path / "world" if program == "merge" else Path(first)
        Path(arguments[-1]).write_bytes(source.read_bytes())

    def imports(module):
        return [(each.module, each.name) for each in module.imports]

    monkeypatch.setattr(javascript_module, "_run", binaryen)
    parts = {role: bytes(wasmtime.wat2wasm(text)) for role, text in PARTS.items()}
    engine = wasmtime.Engine()
    joined = wasmtime.Module(engine, javascript_module.join_parts(parts, tmp_path, "merge", "optimise", ("handle",)))
    runtime = wasmtime.Module(engine, (tmp_path / "runtime").read_bytes())
    assert imports(runtime) == [("memory", "memory"), ("memory", "engine:memory_base"), ("stubs", "wasi/clock")]
    assert imports(joined) == [("memory", "wit-dylib:memory_base"), ("runtime", "allocate"), ("moot:host", "print")]
    assert [each.name for each in joined.exports] == ["handle"]
