"""Tests that processes forked from the launcher behave like newly started processes."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from cluster.tools.local import launcher
from cluster.tools.local.launcher import Child, Launcher
from tests.cli.terminal import environment, own_ports, until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux lets copied processes do what they like"),
]


@pytest.fixture(scope="module", name="one")
def one_launcher() -> Iterator[Launcher]:
    made = Launcher()
    yield made
    made.close()


def started(one: Launcher, folder: Path, *arguments: str, **variables: str) -> Child:
    with open(os.devnull) as stdin, (folder / "out").open("w") as out, (folder / "err").open("w") as err:
        return one.start(arguments, folder, environment(**variables), stdin.fileno(), out.fileno(), err.fileno())


def ended(child: Child) -> int:
    return until(child.poll, lambda code: code is not None)


def test_a_fork_has_its_own_directory_files_environment_session_and_exit_code(one: Launcher, tmp_path: Path) -> None:
    (tmp_path / "here.toml").write_text('node_id = "n7"\ndata_dir = "data"\n')
    shown = started(one, tmp_path, "config", "show", "--config", "here.toml", "--json", MOOT_CLIENT_PORT="7555")
    assert os.getsid(shown.pid) == shown.pid
    assert ended(shown) == 0
    assert '"n7"' in (tmp_path / "out").read_text()
    assert "7555" in (tmp_path / "out").read_text()
    assert ended(started(one, tmp_path, "config", "show", "--config", "nowhere.toml")) == 2
    assert "nowhere.toml" in (tmp_path / "err").read_text()


def test_the_launcher_process_has_one_thread_and_is_the_parent(one: Launcher, tmp_path: Path) -> None:
    joins = ["node", "start", "--node-id", "n1", "--data-dir", "data", "--join", "127.0.0.1:9"]
    waiting = started(one, tmp_path, *joins, *own_ports())
    parent = psutil.Process(waiting.pid).parent()
    assert parent is not None
    assert parent.num_threads() == 1
    assert waiting.poll() is None
    os.kill(waiting.pid, signal.SIGKILL)
    assert ended(waiting) == -signal.SIGKILL
    assert waiting.poll() == -signal.SIGKILL, "it is remembered, because the system tells it once"


def test_a_folder_that_does_not_exist_is_an_error(one: Launcher, tmp_path: Path) -> None:
    with open(os.devnull) as file, pytest.raises(FileNotFoundError):
        one.start(["--version"], tmp_path / "none", environment(), file.fileno(), file.fileno(), file.fileno())
    assert ended(started(one, tmp_path, "--version")) == 0


def test_child_processes_survive_the_launcher(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    one = Launcher()
    node = started(
        one, tmp_path, "node", "start", "--node-id", "n1", "--data-dir", "data", "--join", "127.0.0.1:9", *own_ports()
    )
    process = psutil.Process(node.pid)
    parent = process.parent()
    assert parent is not None
    parent.kill()
    with pytest.raises(ConnectionError):
        until(node.poll)
    assert process.is_running()
    process.kill()
    monkeypatch.setattr(launcher, "SUPPORTED", False)
    assert ended(started(one, tmp_path, "--version")) == 0, "a new interpreter does the same"
    assert "moot" in (tmp_path / "out").read_text()
