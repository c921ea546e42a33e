"""Builds the interpreter for documents in JavaScript: `make interpreter`. Needs Linux, npm and a C compiler.

The same sources give the same bytes, and the file is named by their hash. So anybody can check what a release runs. The file is
in git, because tests, nodes and authors need it, and should not need npm, a compiler and the network for it.

A new interpreter is a new file. The old ones stay as long as the formats of bundles that run in them: see `INTERPRETERS` in
cluster/wasm/interpreter.py.
"""

from __future__ import annotations

import hashlib
import os
import subprocess
import tempfile
from pathlib import Path
from typing import Final

import zstandard

from cluster.projects.javascript_module import EXPORTED, joined, parts_of

HERE: Final = Path(__file__).parent
PROGRAMS: Final = HERE / "node_modules" / ".bin"
TO: Final = HERE.parents[1] / "cluster" / "wasm" / "interpreters"
ENDS_ANSWER: Final = "cabi_post_handle"
"""An export that modules of authors do not need."""


def main() -> None:
    """Build it, and say where it is."""
    with tempfile.TemporaryDirectory() as temporary:
        module = _built(Path(temporary))
    name = f"quickjs-{hashlib.blake2b(module, digest_size=4).hexdigest()}"
    file = TO / f"{name}.wasm.zst"
    if not file.exists():
        file.write_bytes(zstandard.ZstdCompressor(level=19).compress(module))
    print(file)


def _built(folder: Path) -> bytes:
    steady, component = folder / "steady.so", folder / "component.wasm"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", str(steady), str(HERE / "steady.c")], check=True)
    options = ["--stub-wasi", "--sync", "--opt-size", "--wit", str(HERE / "program.wit"), "--module-root", str(HERE)]
    subprocess.run(
        [str(PROGRAMS / "componentize-qjs"), *options, "--js", str(HERE / "runner.js"), "-o", str(component)],
        env=os.environ | {"LD_PRELOAD": str(steady)},
        check=True,
    )
    merge, optimise = (str(PROGRAMS / name) for name in ("wasm-merge", "wasm-opt"))
    return joined(parts_of(component.read_bytes()), folder, merge, optimise, (*EXPORTED, ENDS_ANSWER))


if __name__ == "__main__":
    main()
