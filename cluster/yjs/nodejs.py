"""Runs Yjs itself, in a Node.js child process, with the `yjs` package of the project."""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections.abc import Sequence
from os.path import dirname, isdir
from pathlib import Path
from types import ModuleType
from typing import Final

from cluster.errors import ConfigurationInvalid

TIMEOUT_S: Final = 300
MAIN: Final = """
const Y = (await import("node:module")).createRequire(process.argv[1])(process.argv[1]);
const lines = (await (await import("node:stream/consumers")).text(process.stdin)).split("\\n");
const [stored, ...later] = lines.map((line) => new Uint8Array(Buffer.from(line, "hex")));
process.stdout.write(snapshotOf(Y, stored, later, { gc: process.argv[2] === "True" }));
"""


def merge_with_yjs(updates: Sequence[bytes], *, gc: bool = True) -> bytes:
    """Merge a snapshot and the updates that follow it. Raises ConfigurationInvalid if Yjs is missing or fails."""
    node = shutil.which("node")
    package = _package()
    if node is None or package is None:
        raise ConfigurationInvalid("install Node.js 20 or later, and run `npm install yjs` in the project's directory")
    program = (Path(__file__).parent / "js" / "snapshot.js").read_text("utf-8") + MAIN
    command = [node, "--input-type=module", "--eval", program, str(package), str(gc)]
    try:
        lines = "\n".join(update.hex() for update in updates).encode()
        done = subprocess.run(command, input=lines, capture_output=True, timeout=TIMEOUT_S, check=False)
    except subprocess.TimeoutExpired:
        raise ConfigurationInvalid(f"{package} did not finish within {TIMEOUT_S} seconds") from None
    if done.returncode:
        raise ConfigurationInvalid(f"{node} failed to run {package}: {done.stderr[-1000:].decode(errors='replace')}")
    return done.stdout


def _package() -> Path | None:
    """Find `yjs` as Node.js would from the working directory, or from a directory that holds the program's Python code."""
    packages = [sys.modules.get(name) for name in [*sys.modules] if "." not in name]
    files = [file for package in packages if type(package) is ModuleType and (file := vars(package).get("__file__"))]
    starts = [Path(start).absolute() for start in ("", *sys.path, *map(dirname, files))]
    folders = dict.fromkeys(folder for start in starts for folder in (start, *start.parents))
    return next((found for folder in folders if isdir(found := folder / "node_modules" / "yjs")), None)
