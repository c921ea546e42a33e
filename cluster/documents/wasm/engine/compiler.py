"""The child process in which a node compiles a module. It reads WebAssembly from stdin and writes native code to stdout.

Compiling a few hundred kilobytes can block the Python interpreter for seconds, and a malicious module can take much longer.
Compilation therefore runs in a separate process with low priority and resource limits. The exit code `UNFIT` means that the
module was rejected, and stderr has the reason.
"""

from __future__ import annotations

import os
import resource
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

CPU_SECONDS_MAX: Final = 120
DATA_BYTES_MAX: Final = 1024**3
NICENESS: Final = 10
UNFIT: Final = 4
OOM_SCORE: Final = 1000
"""If memory runs out, Linux kills this process first. It would otherwise choose the largest one, which is usually the node."""


def main() -> int:
    """Compile the module on stdin. The command-line argument is its bundle's format."""
    os.nice(NICENESS)
    with suppress(OSError):  # only Linux has the file
        Path("/proc/self/oom_score_adj").write_text(str(OOM_SCORE), "ascii")
    resource.setrlimit(resource.RLIMIT_CPU, (CPU_SECONDS_MAX, CPU_SECONDS_MAX + 1))
    resource.setrlimit(resource.RLIMIT_DATA, (DATA_BYTES_MAX, DATA_BYTES_MAX))
    from cluster.documents.wasm.engine import settings
    from cluster.documents.wasm.engine.engine import compile_module
    from cluster.documents.wasm.guest import UnfitModule

    settings.caches = False
    try:
        native = compile_module(sys.stdin.buffer.read(), int(sys.argv[1])).native()
    except UnfitModule as error:
        sys.stderr.write(str(error))
        return UNFIT
    sys.stdout.buffer.write(native)
    return 0


if __name__ == "__main__":
    sys.exit(main())
