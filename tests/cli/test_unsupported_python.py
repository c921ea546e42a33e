"""Tests that an unsupported Python can run client commands, and that commands that run nodes or documents fail early."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.foundation.command_errors import Exit
from tests.cli.scripted import scripted
from tests.cli.status.healthy_cluster import well
from tests.cli.terminal import environment

pytestmark = pytest.mark.slow

UNSUPPORTED = """
import sys
from cluster.foundation import python_support
python_support.VERSIONS = ((3, 1), (3, 2))
sys.modules["rocksdict"] = sys.modules["zstandard"] = None
"""
"""Makes a process look like an installation on a newer Python, which does not have the node-only packages."""
MOOT = "from cluster.cli.app import main; main()"
DOCUMENT = "from moot import Document, anyone\n\nclass Note(Document, version=1):\n    gate = anyone\n"


def run(program: str, *arguments: str, cwd: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-B", "-c", UNSUPPORTED + program, *arguments]
    return subprocess.run(command, cwd=cwd, env=environment(), capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.parametrize(
    "command",
    ["node start --init --node-id n1 --data-dir data", "up", "demo", "play", "dev note.py", "testkit note.py", "chaos sim"],
)
@pytest.mark.extended
def test_a_command_that_runs_documents_fails_with_a_message(command: str, tmp_path: Path) -> None:
    (tmp_path / "note.py").write_text(DOCUMENT)
    done = run(MOOT, *command.split(), cwd=tmp_path)
    assert done.returncode == Exit.USAGE, done.stderr
    assert done.stderr.startswith("error: nodes and documents require CPython 3.1 to 3.2, but this is CPython 3.")
    assert "UNSUPPORTED_PYTHON" in done.stderr
    assert [path.name for path in tmp_path.iterdir()] == ["note.py"]


def test_the_simulator_raises_the_typed_error(tmp_path: Path) -> None:
    (tmp_path / "note.py").write_text(DOCUMENT)
    done = run("from note import Note; Note.simulate()", cwd=tmp_path)
    assert done.stderr.splitlines()[-1].startswith("cluster.errors.UnsupportedPython: ")


def test_every_command_can_be_imported(tmp_path: Path) -> None:
    """The help of a group imports all its commands, including those that cannot run."""
    program = """
from typer.main import get_command
from cluster.cli.app import app
for name, command in get_command(app).commands.items():
    print(name, *dict(getattr(command, "commands", {})))
"""
    done = run(program, cwd=tmp_path)
    assert done.returncode == 0, done.stderr
    assert "node init start invite" in done.stdout


async def test_a_client_command_works(tmp_path: Path) -> None:
    async with scripted("n1") as nodes:
        well(nodes)
        done = await asyncio.to_thread(run, MOOT, "status", "--json", "--address", nodes[0].address, cwd=tmp_path)
    assert done.returncode == Exit.DONE, done.stderr
    assert json.loads(done.stdout)["state"] == "healthy"
