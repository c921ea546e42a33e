"""Builds the interpreter for JavaScript documents (`make interpreter`). Requires Linux, npm and a C compiler.

The build is reproducible and the output is named by its hash, so users can verify what a release runs. The output is committed
so that tests, nodes and authors do not need npm, a compiler or the network.

Each new interpreter is a new file. An old one is kept as long as the bundle formats that use it are supported: see
`INTERPRETERS` in cluster/documents/wasm/engine/interpreter.py.
"""

from __future__ import annotations

import hashlib
import os
import subprocess
import tempfile
from pathlib import Path
from typing import Final

import zstandard

from cluster.tools.projects.javascript_module import EXPORTED, join_parts, parts_of

HERE: Final = Path(__file__).parent
PROGRAMS: Final = HERE / "node_modules" / ".bin"
TO: Final = HERE.parents[1] / "cluster" / "documents" / "wasm" / "engine" / "interpreters"
ENDS_ANSWER: Final = "cabi_post_handle"
"""An export that only the interpreter needs, not the modules that authors build."""


def main() -> None:
    """Build the interpreter and print its path."""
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
    return join_parts(parts_of(component.read_bytes()), folder, merge, optimise, (*EXPORTED, ENDS_ANSWER))


if __name__ == "__main__":
    main()
