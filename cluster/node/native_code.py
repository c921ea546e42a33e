"""Compiles the WebAssembly modules of documents, and caches their native code in the data directory.

A child process (`cluster.documents.wasm.engine.compiler`) compiles one module at a time, so the node keeps serving. After a
restart, cached code loads in milliseconds.

Invariant: native code runs unchecked, so it is never accepted from a peer or a client. Each cache file starts with the hash of
its contents, because a crash can leave a partial file.
"""

from __future__ import annotations

import asyncio
import hashlib
import signal
import sys
from asyncio.subprocess import PIPE
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from cluster.documents.deploy.bundle import Bundle
from cluster.documents.deploy.wasm_loading import CompiledManifest, module_of, unfit
from cluster.documents.wasm.compiling import engine
from cluster.documents.wasm.engine.compiler import CPU_SECONDS_MAX, DATA_BYTES_MAX, UNFIT
from cluster.documents.wasm.guest import Guest, Program, UnfitModule

DIGEST_BYTES: Final = 32
FILES_KEPT_MAX: Final = 64
BYTES_KEPT_MAX: Final = 1024**3
"""The cache keeps the most recently used modules within these limits. Evicted modules are recompiled on demand."""
PAUSES_S: Final = (1, 2, 4, 8, 16)
"""The retry delays when the machine is out of resources.

After the last one, the node halts the replicas that need the module.
"""

_HERE: Final = Path(__file__).parents[2]
"""The child's working directory. Python searches it for modules first, and the node's own might hold a package of the same
name.
"""


class NativeCode:
    """A WebAssembly compiler with an on-disk cache of native code.

    folder: the cache directory, which is created on first use, or None to cache nothing.
    """

    def __init__(self, folder: Path | None) -> None:
        self._folder = folder
        self._one = asyncio.Lock()

    async def compile(self, bundle: Bundle, code_hash: bytes) -> CompiledManifest:
        """Compile a manifest's module, unless its native code is cached. Raises InvalidBundle."""
        path, module = await asyncio.to_thread(module_of, bundle)
        if not module:
            return CompiledManifest(bundle, code_hash, None)
        async with self._one:
            try:
                return CompiledManifest(bundle, code_hash, await self._guest(engine(), module, bundle.semantics))
            except UnfitModule as error:
                raise unfit(path, error) from None

    async def _guest(self, runs: Any, module: bytes, format: int) -> Guest | Program:
        """Load a module, compiling it first if it is not cached. Raises UnfitModule."""
        file = self._folder and self._folder / await asyncio.to_thread(runs.native_name, module, format)
        kept = None if file is None else await asyncio.to_thread(_load, runs, module, format, file)
        if kept is not None:
            return kept
        native = await _compile(module, format)
        if file is not None:
            with suppress(OSError):  # if the disk is full, the module is recompiled after a restart
                await asyncio.to_thread(_keep, file, native)
        guest: Guest | Program = await asyncio.to_thread(runs.load_native, module, native, format)
        return guest


class _NoRoom(Exception):
    """Raised when the machine has insufficient resources for the compiler process. The module itself may be valid."""


async def _compile(module: bytes, format: int) -> bytes:
    """Compile a module to native code, retrying while resources are short. Raises UnfitModule."""
    for pause_s in PAUSES_S:
        with suppress(_NoRoom):
            return await _compile_once(module, format)
        await asyncio.sleep(pause_s)
    try:
        return await _compile_once(module, format)
    except _NoRoom as error:
        raise UnfitModule(f"this machine cannot compile it: {error}") from None


async def _compile_once(module: bytes, format: int) -> bytes:
    """Run the compiler process once. Raises UnfitModule or _NoRoom."""
    try:
        child = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "cluster.documents.wasm.engine.compiler", str(format)),
            cwd=_HERE,
            stdin=PIPE,
            stdout=PIPE,
            stderr=PIPE,
        )
    except OSError as error:
        raise _NoRoom(error.strerror) from None

    try:
        native, stderr = await child.communicate(module)
    finally:
        if child.returncode is None:
            child.kill()

    if child.returncode == -signal.SIGKILL:
        raise _NoRoom("the compiler process was killed, probably because the machine is out of memory")
    if child.returncode == UNFIT:
        raise UnfitModule(stderr.decode())
    if child.returncode:
        limits = f"{CPU_SECONDS_MAX} seconds and {DATA_BYTES_MAX >> 20} MiB"
        raise UnfitModule(f"it cannot be compiled within {limits}: {stderr.decode(errors='replace')[-500:]}")
    return native


def _load(runs: Any, module: bytes, format: int, file: Path) -> Guest | Program | None:
    try:
        data = file.read_bytes()
    except FileNotFoundError:
        return None
    native = data[DIGEST_BYTES:]
    if hashlib.blake2b(native, digest_size=DIGEST_BYTES).digest() != data[:DIGEST_BYTES]:
        return None
    try:
        file.touch()
        guest: Guest | Program = runs.load_native(module, native, format)
        return guest
    except ValueError:  # the data directory was moved to a machine with a different CPU
        return None


def _keep(file: Path, native: bytes) -> None:
    file.parent.mkdir(mode=0o700, exist_ok=True)
    file.write_bytes(hashlib.blake2b(native, digest_size=DIGEST_BYTES).digest() + native)
    size = 0
    newest = sorted(file.parent.iterdir(), key=lambda each: each.stat().st_mtime, reverse=True)
    for count, each in enumerate(newest):
        size += each.stat().st_size
        if count and (count >= FILES_KEPT_MAX or size > BYTES_KEPT_MAX):
            each.unlink(missing_ok=True)
