"""Tests that a node whose disk was full restarts itself with its original inputs, unless it was asked to stop."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from cluster.cli.node.process import _end
from cluster.errors import IdentityFenced, NodeRemoved, StorageDamaged, SyncFailed
from cluster.foundation.command_errors import Exit
from cluster.foundation.import_alias import PACKAGE
from cluster.tools.supervisor.restarts import REMOVED
from tests.cli.terminal import environment

pytestmark = pytest.mark.slow

BEGINS = """
import os, sys
from dataclasses import replace
from cluster.cli.node import process as node_process
from cluster.foundation.config import NodeConfig
from cluster.foundation.security.invitation import Invitation

Invitation.parse = staticmethod(lambda line: type("Parsed", (), {"text": line.strip()}))
asked = NodeConfig(node_id="n1", data_dir=sys.argv[1], invitation="-")
print(node_process._with_invitation(asked).invitation, node_process.READ_INVITATION in os.environ, sys.argv[2:], flush=True)
if sys.argv[2:] != ["again"]:
    os.execv = lambda program, arguments: exec_again(program, [program, __file__, sys.argv[1], "again"])
    node_process._begin_again("secret")
"""


def test_an_invitation_from_stdin_survives_a_restart(tmp_path: Path) -> None:
    program = tmp_path / "begins.py"
    program.write_text("import os\nexec_again = os.execv\n" + BEGINS)
    done = subprocess.run(
        [sys.executable, program, tmp_path], input="secret\n", env=environment(), capture_output=True, text=True, check=False
    )
    assert done.stdout.splitlines() == ["secret False []", "secret False ['again']"], done.stderr


@pytest.mark.parametrize("error", ["StorageFull", "Overloaded"])
def test_a_node_that_was_asked_to_stop_does_not_restart(error: str) -> None:
    code = f"""
import asyncio
from cluster.cli.node.process import _end
from cluster.errors import {error}

async def ends():
    ended = asyncio.get_running_loop().create_future()
    ended.set_exception({error}("full"))
    _end("n1", ended, stop_requested=True)

asyncio.run(ends())
"""
    ended = subprocess.run(
        [sys.executable, "-c", code], env=environment(), capture_output=True, text=True, timeout=60, check=False
    )
    assert (ended.returncode, ended.stderr) == (Exit.DONE, "")


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (KeyError(), Exit.NO),
        (StorageDamaged(""), Exit.NO),
        (IdentityFenced(""), REMOVED),
        (NodeRemoved(""), REMOVED),
        (SyncFailed(""), Exit.OPERATOR),
    ],
)
def test_a_supervised_node_reports_a_crash_only_if_a_restart_can_help(error: Exception, code: Exit) -> None:
    with patch("os._exit") as leave:
        _end("n1", Mock(exception=lambda: error), supervised=True, removed_code=REMOVED)
    leave.assert_called_once_with(code)


def test_a_program_of_the_user_with_the_same_name_is_not_started(tmp_path: Path) -> None:
    (tmp_path / f"{PACKAGE}.py").write_text("raise SystemExit('this is the program of the user')\n")
    program = tmp_path / "bin" / "moot"
    program.parent.mkdir()
    program.write_text(
        "import os, sys\nfrom cluster.cli.node import process as node_process\n"
        "print(sys.argv[1:], flush=True)\n"
        "os.environ.pop('FIRST', None) and node_process._begin_again()\n"
    )
    done = subprocess.run(
        [sys.executable, program, "start"],
        cwd=tmp_path,
        env=environment(FIRST="yes"),
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.stdout.splitlines() == ["['start']"] * 2, done.stderr
