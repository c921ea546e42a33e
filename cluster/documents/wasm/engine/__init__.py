"""Runs the WebAssembly modules of documents. Requires the extra `moot[wasm]`.

engine.py            compiles a module of any kind
core_module.py       core modules, as compiled from C, AssemblyScript and Rust
instance_cache.py    calls a core module, and caches its instance between calls
reusable.py          determines whether a module's instances can be reused
instance.py          one instance, accessed through wasmtime's C API
pages.py             resets the dirty pages of an instance's memory
interpreter.py       JavaScript programs, which an interpreter from `interpreters` runs
program_instance.py  an interpreter instance that has evaluated a program
binary.py            reads and writes the sections of a binary
component.py         components: JavaScript or Python with an embedded interpreter. moot.wit defines their export
settings.py          the engine configuration
compiler.py          the child process in which a node compiles a module
moot.py              the guest library for Python

moot.h, moot.ts, moot.rs and moot.js are the guest libraries for other languages. Authors copy these libraries.
"""
