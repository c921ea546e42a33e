"""Tests that instances are reused only for modules whose calls change nothing but memory and numeric globals."""

from __future__ import annotations

import random

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

import wasmtime

from cluster.documents.wasm.engine.reusable import GLOBAL, GLOBALS_MAX, MARK, reusable
from tests.documents.wasm import example

HARMLESS = """
  (local $n i32) (local $f f32) (local $d f64) (local $l i64)
  (block $out (block $in (br_table $in $out $in (local.get $n))))
  (drop (block (result i32) (i32.const -100000)))
  (drop (if (result i64) (i32.const 1) (then (i64.const 0x7fffffffffff)) (else (i64.extend_i32_s (i32.const 2)))))
  (local.set $f (f32.const 0x1.26fc08p+0)) (local.set $d (f64.const -1.5e300))
  (local.set $l (i64.trunc_sat_f64_s (local.get $d)))
  (i64.store offset=70000 align=4 (i32.const 0) (local.get $l))
  (drop (select (result i32) (i32.const 1) (i32.const 2) (i32.const 3)))
  (drop (select (i32.const 1) (i32.const 2) (i32.const 3)))
  (drop (call_indirect (param i32) (result i32) (i32.const 0) (i32.const 0)))
  (drop (ref.is_null (table.get (i32.const 0)))) (drop (table.size)) (drop (ref.is_null (ref.func $f)))
  (memory.fill (i32.const 0) (i32.const 38) (i32.const 9)) (memory.copy (i32.const 0) (i32.const 38) (i32.const 9))
  (drop (memory.grow (i32.const 1))) (global.set $a (i32.const 0x26)) (nop)"""
"""0x26 is the code of table.set."""

HARMFUL = {
    "table.set": "(table.set (i32.const 0) (ref.null func))",
    "table.grow": "(drop (table.grow (ref.null func) (i32.const 0)))",
    "table.fill": "(table.fill (i32.const 0) (ref.null func) (i32.const 0))",
    "table.copy": "(table.copy (i32.const 0) (i32.const 0) (i32.const 0))",
    "table.init": "(table.init $e (i32.const 0) (i32.const 0) (i32.const 0))",
    "elem.drop": "(elem.drop $e)",
    "memory.init": "(memory.init $d (i32.const 0) (i32.const 0) (i32.const 0))",
    "data.drop": "(data.drop $d)",
}


def module(body: str, more: str = "") -> bytes:
    return bytes(
        wasmtime.wat2wasm(f"""(module (memory (export "memory") 3) (table 1 funcref) (elem $e func $f) (data $d "x")
          (global i64 (i64.const 0)) (global $a (mut i32) (i32.const 5)) (global $b (mut f64) (f64.const 11)) {more}
          (func $f (export "f") (param i32) (result i32) (i32.const 0))
          (func (export "g") {HARMLESS}) (func {HARMLESS} {body}))""")
    )


def test_mutable_globals_get_an_export_and_code_stays_as_it_is() -> None:
    opened = reusable(module(""))
    assert opened is not None
    exports = wasmtime.Module(wasmtime.Engine(), opened).exports
    assert [each.name for each in exports] == ["memory", "f", "g", f"{GLOBAL}0", f"{GLOBAL}1", MARK]
    assert [str(each.type.content) for each in list(exports)[3:5]] == ["i32", "f64"]


@pytest.mark.parametrize("name", HARMFUL)
def test_modules_that_change_tables_or_segments_are_not_reusable(name: str) -> None:
    assert reusable(module(HARMFUL[name])) is None


@pytest.mark.parametrize(
    "more",
    [
        "(global (mut funcref) (ref.null func))",
        "(global (mut i32) (i32.const 0))" * (GLOBALS_MAX - 1),
        '(export "moot:global:0" (global $a))',
    ],
)
def test_modules_with_globals_that_cannot_be_reset_are_not_reusable(more: str) -> None:
    assert reusable(module("", more)) is None


def test_broken_modules_are_left_to_the_engine() -> None:
    whole, draw, engine = module(""), random.Random(1), wasmtime.Engine()

    def is_valid(content: bytes) -> bool:
        try:
            wasmtime.Module.validate(engine, content)
        except wasmtime.WasmtimeError:
            return False
        return True

    assert is_valid(whole)
    for at in range(8, len(whole)):
        for broken in (whole[:at], whole[:at] + draw.randbytes(1) + whole[at + 1 :]):
            opened = reusable(broken)
            assert opened is None or is_valid(opened) == is_valid(broken)


@pytest.mark.parametrize("name", example.MODULES)
def test_compiler_output_is_reusable(name: str) -> None:
    assert reusable(example.module(name)) is not None
