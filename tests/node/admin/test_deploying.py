"""Tests for deployments to a real cluster."""

from __future__ import annotations

import asyncio
import threading
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec import structs

from cluster.client import connect
from cluster.documents.deploy import analysis, bundle
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import CodeMissing, InvalidBundle, PermissionDenied
from cluster.foundation.access import on_behalf_of
from cluster.node import code_analysis
from cluster.node.admin.spaces import deployments
from cluster.simulate.node import SimulatedNode
from cluster.tools.local.examples import deploy_examples, example
from tests.node.admin.overridden_policy import OVERRIDDEN
from tests.node.membership.founding import a_cluster, comes, prepared
from tests.stored_bundles import stored

FIRST = "from cluster import Document, anyone\n\nclass Note(Document, version=1):\n    gate = anyone\n    text: str = ''\n"


async def test_deploying_to_the_space_of_another_project_reports_the_conflict() -> None:
    node = SimulatedNode(0, 1_900_000_000_000, None)
    for space in ("note", "note2"):
        node.deploy(space, bundle.from_source(FIRST, name="note").encode())
    context: Any = SimpleNamespace(core=node.core)
    space = structs.replace(node.core.metadata.space("note"), deployed_by=str(on_behalf_of("n1@node")))
    newest = node.core.programs.get(space.code_hash)

    async def refused(name: str) -> str:
        after = BundleLoader().load(bundle.from_source(FIRST + "    stars: int = 0\n", name=name).encode())
        with pytest.raises(InvalidBundle) as error:
            await deployments._check_follows(context, space, newest, [newest], after, force=False)
        return error.value.message

    assert (await refused("note")).endswith("; write version=2")
    other = " if todo:Note should replace note:Note, which n1@node deployed there; otherwise"
    assert (await refused("todo")).endswith(f"write version=2{other} deploy it under another name, such as note3")


@pytest.mark.slow
async def test_heartbeats_continue_while_a_node_compiles_code(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Compiling 50 kB of code takes seconds, long enough for peers to presume the node dead."""
    async with a_cluster(tmp_path, placement="off") as (n1, address):
        n2 = prepared(tmp_path / "n2", join=(address,))
        await n2.start()
        try:
            await comes(lambda: n2.node in n1.core.connected and n1.core.liveness.repeatable is not None)
            load, heard = BundleLoader.load, []

            def repeated() -> int:
                return n1.loop.stall_heartbeats.repeated + n2.loop.stall_heartbeats.repeated

            def load_slowly(loader: BundleLoader, code: bytes) -> Any:
                before, until_s = repeated(), time.monotonic() + 10
                while repeated() == before and time.monotonic() < until_s:
                    time.sleep(0.01)
                heard.append(repeated() > before)
                return load(loader, code)

            monkeypatch.setattr(BundleLoader, "load", load_slowly)
            async with connect(f"127.0.0.1:{n1.config.client_port}", principal="ann@acme", call_timeout_ms=60_000) as client:
                files = [{"path": "note.py", "content": FIRST.encode()}]
                assert (await client.admin("DeploySpace", space="note", files=files)).changed
            assert heard
            assert all(heard)
        finally:
            await n2.stop()


class _Held:
    """An analysis of code that ends when the test says so."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.began, self.released = threading.Event(), threading.Event()
        monkeypatch.setattr(code_analysis, "analyse", self._analyse)

    def _analyse(self, code: bytes) -> analysis.Analysis:
        self.began.set()
        assert self.released.wait(60)
        return analysis.analyse(code)


@pytest.mark.slow
async def test_a_deployment_whose_code_takes_long_to_compile_can_be_repeated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with a_cluster(tmp_path, placement="off") as (node, _):
        held = _Held(monkeypatch)
        monkeypatch.setattr(code_analysis, "PATIENCE_S", 0.05)
        files = [{"path": "late.py", "content": FIRST.replace("Note", "Late").encode()}]
        address = f"127.0.0.1:{node.config.client_port}"
        async with connect(address, principal="ann@acme", call_timeout_ms=60_000) as client:
            with pytest.raises(CodeMissing, match="is being compiled"):
                await client.admin("DeploySpace", space="late", files=files)
        held.released.set()
        monkeypatch.undo()
        async with connect(address, principal="ann@acme", call_timeout_ms=60_000) as client:
            assert (await client.admin("DeploySpace", space="late", files=files)).changed


@pytest.mark.slow
async def test_other_documents_are_served_while_code_is_analysed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Even a medium-sized app takes long enough to delay other requests."""
    async with (
        a_cluster(tmp_path, placement="off") as (node, _),
        connect(f"127.0.0.1:{node.config.client_port}", principal="ann@acme", call_timeout_ms=60_000) as client,
    ):
        await client.admin("DeploySpace", space="note", files=[{"path": "note.py", "content": FIRST.encode()}])
        await client.create("note", "a")
        held = _Held(monkeypatch)
        large = FIRST.replace("Note", "Large") + "".join(f"    field_{number}: int = 0\n" for number in range(200))
        files = [{"path": "large.py", "content": large.encode()}]
        deployment = asyncio.create_task(client.admin("DeploySpace", space="large", files=files))
        await comes(held.began.is_set)
        await client.read("note", "a")
        assert not deployment.done()
        held.released.set()
        assert (await deployment).changed
        await client.create("large", "a")


@pytest.mark.slow
async def test_an_ignored_override_is_reported_until_the_same_source_is_deployed_again(tmp_path: Path) -> None:
    code = bundle.from_source(OVERRIDDEN, name="board", entry="board:Board")
    async with (
        a_cluster(tmp_path, placement="off") as (node, _),
        connect(f"127.0.0.1:{node.config.client_port}", principal="ann@acme", call_timeout_ms=60_000) as client,
    ):

        async def exposures() -> list[tuple[str, str]]:
            return [(each.space, each.what) for each in (await client.admin("ListSpaces", with_exposures=True)).exposures]

        await client.admin("DeploySpace", space="board", bundle=stored(code, 3, pinned=False).encode(), as_stored=True)
        assert ("board", "allow= of quote ignores the override of is_reader") in await exposures()

        assert (await client.admin("DeploySpace", space="board", bundle=code.encode())).changed
        assert await exposures() == []
        board = client.document("board", "one")
        await board.create()
        with pytest.raises(PermissionDenied):
            await board.send("quote")


@pytest.mark.slow
async def test_only_an_unused_example_gives_way_to_other_code(tmp_path: Path) -> None:
    first, other = (bundle.from_source(FIRST + more).encode() for more in ("", "    stars: int = 0\n"))
    async with (
        a_cluster(tmp_path) as (node, _),
        connect(f"127.0.0.1:{node.config.client_port}", principal="ann@acme") as client,
    ):
        await deploy_examples(client, ("assistant", "counter"))
        await client.admin("DeploySpace", space="assistant", bundle=first)
        assert [each.version for each in (await client.admin("GetSpace", space="assistant")).timeline] == [1]
        with pytest.raises(InvalidBundle, match="write version=2"):
            await client.admin("DeploySpace", space="assistant", bundle=other)

        await client.document("counter", "mine").create()
        with pytest.raises(InvalidBundle, match="replace the example and take over its documents"):
            await client.admin("DeploySpace", space="counter", bundle=first)


@pytest.mark.slow
async def test_an_unmarked_example_of_an_earlier_release_gives_way_but_a_copy_does_not(tmp_path: Path) -> None:
    released = stored(bundle.from_path(example("counter")), 5, pinned=False).encode()  # the source is that of release 0.5.0
    project = bundle.from_source(FIRST).encode()
    async with (
        a_cluster(tmp_path) as (node, _),
        connect(f"127.0.0.1:{node.config.client_port}", principal="ann@acme") as client,
    ):
        for space in ("counter", "copy"):
            await client.admin("DeploySpace", space=space, bundle=released, as_stored=True)

        assert (await client.admin("DeploySpace", space="counter", bundle=project)).changed
        with pytest.raises(InvalidBundle, match="write version=2"):
            await client.admin("DeploySpace", space="copy", bundle=project)
