"""Tests for the command that runs TypeScript worker functions. No process is started."""

import asyncio
import json

import pytest

from cluster.documents.typescript.installed import PACKAGE
from cluster.foundation.command_errors import WrongUsage
from cluster.tools.projects import node_workers
from cluster.tools.projects.node_workers import NodeWorkers


class Started(Exception):
    """Raised in place of starting a process, with its command."""


@pytest.fixture
def run(tmp_path, monkeypatch):
    """A function that runs the workers of a project with a version of the package."""

    async def start(*command, **options):
        raise Started(*command)

    async def run_with(version):
        (tmp_path / PACKAGE).mkdir(parents=True)
        (tmp_path / PACKAGE / "package.json").write_text(json.dumps({"version": version}))
        await NodeWorkers(tmp_path / "workers.ts", ["s"], 1, None, None, pytest.fail).run(asyncio.Event())

    monkeypatch.setattr(node_workers.shutil, "which", lambda program: program)
    monkeypatch.setattr(asyncio, "create_subprocess_exec", start)
    return run_with


async def test_the_scripts_of_the_installed_package_run(tmp_path, run):
    with pytest.raises(Started) as started:
        await run("0.8.0")
    scripts = tmp_path.resolve() / PACKAGE / "worker"
    preload = f"--import={(scripts / 'preload.js').as_uri()}"
    assert started.value.args[:-1] == ("node", "--enable-source-maps", preload, str(scripts / "main.js"))


async def test_an_earlier_package_is_rejected_with_the_remedy(run):
    with pytest.raises(WrongUsage, match="moot npm-package"):
        await run("0.7.0")
