"""Tests for the command that runs TypeScript worker functions. No process is started."""

import asyncio

import pytest

from cluster.tools.projects import node_workers
from cluster.tools.projects.node_workers import SCRIPT, NodeWorkers


class Started(Exception):
    """Raised in place of starting a process, with its command."""


@pytest.mark.parametrize("has_preload", [False, True])
async def test_the_preload_script_is_imported_only_if_the_package_has_one(tmp_path, monkeypatch, has_preload):
    async def start(*command, **options):
        raise Started(*command)

    script = tmp_path.resolve() / SCRIPT
    script.parent.mkdir(parents=True)
    script.touch()
    preload = script.with_name("preload.js")
    if has_preload:
        preload.touch()
    monkeypatch.setattr(node_workers.shutil, "which", lambda program: program)
    monkeypatch.setattr(asyncio, "create_subprocess_exec", start)
    with pytest.raises(Started) as started:
        await NodeWorkers(tmp_path / "workers.ts", ["s"], 1, None, None, pytest.fail).run(asyncio.Event())
    imports = [f"--import={preload.as_uri()}"] * has_preload
    assert list(started.value.args[:-1]) == ["node", "--enable-source-maps", *imports, str(script)]
