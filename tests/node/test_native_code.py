"""Tests that nodes compile WebAssembly modules in a separate process and cache the native code."""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

from cluster.cli.space.deploy import deploy_with_retries
from cluster.client import connect
from cluster.documents.deploy.bundle import FORMAT, code_hash, decode
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.wasm.guest import UnfitModule
from cluster.errors import InvalidBundle
from cluster.node import native_code
from cluster.node.native_code import NativeCode
from cluster.shard.system.chunked_deploy import PART_BYTES_MAX
from tests.documents.wasm import example
from tests.documents.wasm.auctions import bundle
from tests.documents.wasm.program_bundles import PROGRAM
from tests.documents.wasm.program_bundles import bundle as program
from tests.node.membership.founding import a_cluster

pytestmark = pytest.mark.slow


def padding(size: int) -> bytes:
    """A custom section of WebAssembly, which says nothing."""
    length = bytes((size >> at & 127) | (128 if at < 21 else 0) for at in (0, 7, 14, 21))
    return b"\0" + length + b"\0" + bytes(size - 1)


@pytest.mark.extended
async def test_a_document_in_c_is_deployed_and_used(tmp_path: Path) -> None:
    """It is as large as code with an interpreter in it, so it comes in parts."""
    files = [{"path": "document.json", "content": example.block("json").encode()}]
    files.append({"path": "auction.wasm", "content": example.module("auction") + padding(2 * PART_BYTES_MAX)})
    async with (
        a_cluster(tmp_path, placement="off") as (node, _),
        connect(f"127.0.0.1:{node.config.client_port}", principal="ann@acme", call_timeout_ms=60_000) as client,
    ):
        answer = await deploy_with_retries(client, space="auction", files=files)
        assert answer.changed
        stored = await client.admin("GetBundle", code_hash=answer.space.code_hash)
        assert len(stored.bundle) == answer.space.bundle_bytes > 2 * PART_BYTES_MAX
        await client.create("auction", "vase", {"title": "A vase"})
        await client.send("auction", "vase", "bid", {"cents": 500})
        assert (await client.read("auction", "vase")).value["highest"] == 500
        broken = [files[0], {"path": "auction.wasm", "content": b"\0asm\x01\0\0\0"}]
        with pytest.raises(InvalidBundle, match="module: the module must export memory"):
            await deploy_with_retries(client, space="broken", files=broken)


def files_of(text: str) -> list[dict[str, object]]:
    """Those of a document whose module is a program."""
    return [{"path": path, "content": content} for path, content in program(text).files]


def native_files(folder: Path) -> list[Path]:
    """What a node keeps in its data directory."""
    return list(folder.rglob("native/*"))


async def test_programs_in_javascript_need_no_compiling_of_their_own(tmp_path: Path) -> None:
    async with (
        a_cluster(tmp_path, placement="off") as (node, _),
        connect(f"127.0.0.1:{node.config.client_port}", principal="ann@acme", call_timeout_ms=60_000) as client,
    ):
        for space, text in (("first", PROGRAM), ("second", f"{PROGRAM}  // another one")):
            assert (await deploy_with_retries(client, space=space, files=files_of(text))).changed
            await client.create(space, "one", {})
            await client.send(space, "one", "open", {"cents": 500})
            assert (await client.read(space, "one")).value["sum"] == 500
        assert len(native_files(tmp_path)) == 1, "they share the interpreter"
        with pytest.raises(InvalidBundle, match="failed to start: SyntaxError"):
            await deploy_with_retries(client, space="broken", files=files_of("const"))


async def test_native_code_is_kept_and_damaged_files_are_not_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    data, folder, compiled = bundle(), tmp_path / "native", []

    async def compile_here(module: bytes, format: int) -> bytes:
        compiled.append(module)
        return native_code.engine().compile_module(module, format).native()

    monkeypatch.setattr(native_code, "_compile", compile_here)

    async def loads() -> int:
        """How often the module was compiled until now."""
        found = await NativeCode(folder).compile(decode(data), code_hash(data))
        assert BundleLoader().load(found).schema()["document"] == "Auction"
        return len(compiled)

    assert [await loads(), await loads()] == [1, 1]
    (file,) = folder.iterdir()
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 1
    file.write_bytes(content)
    assert [await loads(), await loads()] == [2, 2]
    monkeypatch.setattr(native_code, "_keep", fail)
    file.unlink()
    assert [await loads(), await loads()] == [3, 4], "without room on the disk it is compiled each time"


async def test_the_compiler_is_not_shadowed_by_files_in_the_working_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "cluster.py").write_text("raise SystemExit('a program of the user')\n")
    monkeypatch.chdir(tmp_path)
    module = example.module("auction")
    native_code.engine().load_native(module, await native_code._compile(module, FORMAT))


async def test_a_machine_without_capacity_for_the_compiler_tries_again(monkeypatch: pytest.MonkeyPatch) -> None:
    ended = [-signal.SIGKILL, OSError(12, "Cannot allocate memory"), 0]

    async def start(*given: object, **more: object) -> Mock:
        outcome = ended.pop(0)
        if isinstance(outcome, OSError):
            raise outcome
        return Mock(returncode=outcome, communicate=AsyncMock(return_value=(b"native", b"")))

    monkeypatch.setattr(native_code.asyncio, "create_subprocess_exec", start)
    monkeypatch.setattr(native_code, "PAUSES_S", (0, 0))
    assert await native_code._compile(b"module", FORMAT) == b"native"
    ended += [-signal.SIGKILL] * 3
    with pytest.raises(UnfitModule, match="this machine cannot compile it"):
        await native_code._compile(b"module", FORMAT)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has an OOM score")
def test_the_kernel_kills_the_compiler_before_the_node() -> None:
    program = "from cluster.documents.wasm.engine.compiler import main; main(); print(open('/proc/self/oom_score_adj').read())"
    done = subprocess.run([sys.executable, "-c", program, str(FORMAT)], input=b"", capture_output=True, timeout=120)
    assert done.stdout.split() == [b"1000"], done.stderr


def fail(*given: object) -> None:
    raise OSError("no space left on device")
