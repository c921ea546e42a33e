"""Tests for `moot dashboard`, and for how `moot up` starts it."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import urllib.request
from pathlib import Path

import psutil
import pytest

from cluster.foundation.command_errors import Exit
from cluster.tools.local.local_cluster import LocalCluster
from tests.cli.terminal import called, environment, until

pytestmark = pytest.mark.slow

TIMEOUT_S = 60


def page(url: str) -> str:
    with urllib.request.urlopen(url, timeout=TIMEOUT_S) as answer:
        return str(answer.read().decode())


def dashboards_of(pid: int) -> list[psutil.Process]:
    """The processes of the dashboard below a process."""
    found = []
    for each in psutil.Process(pid).children(recursive=True):
        with contextlib.suppress(psutil.NoSuchProcess):  # it has just ended
            found += [each] if "dashboard" in each.cmdline() else []
    return found


@pytest.mark.extended
def test_moot_up_starts_the_dashboard_on_first_access(tmp_path: Path) -> None:
    local = LocalCluster.create(tmp_path / ".moot", 1, shards=1)
    command = [sys.executable, "-m", "cluster", "up"]
    with subprocess.Popen(command, cwd=tmp_path, env=environment(), stdout=subprocess.PIPE, text=True) as running:
        assert running.stdout is not None
        url = next(line.split()[1] for line in iter(running.stdout.readline, "") if line.startswith("look"))
        assert dashboards_of(running.pid) == [], "whoever never looks pays for no process"
        assert "<title>moot dashboard</title>" in page(url)
        (first,) = dashboards_of(running.pid)
        first.kill()
        assert "<title>moot dashboard</title>" in page(url), "it is started again"
        (second,) = dashboards_of(running.pid)
        os.kill(running.pid, signal.SIGINT)
        running.communicate(timeout=TIMEOUT_S)
    local.refresh()
    assert (running.returncode, local.kill_all()) == (Exit.DONE, 0)
    until(lambda: second.is_running(), lambda running: not running)


def test_the_dashboard_ends_with_the_process_that_started_it(tmp_path: Path) -> None:
    LocalCluster.create(tmp_path / ".moot", 1, shards=1)
    with socket.create_server(("127.0.0.1", 0)) as listening:
        number = listening.fileno()
        command = [sys.executable, "-m", "cluster", "dashboard", "--socket", str(number)]
        with subprocess.Popen(command, cwd=tmp_path, env=environment(), stdin=subprocess.PIPE, pass_fds=(number,)) as running:
            assert "moot" in page(f"http://127.0.0.1:{listening.getsockname()[1]}/")
            assert running.stdin is not None
            running.stdin.close()
            assert running.wait(timeout=TIMEOUT_S) == Exit.DONE


def test_the_dashboard_prints_its_address_and_runs_until_signalled(tmp_path: Path) -> None:
    LocalCluster.create(tmp_path / ".moot", 1, shards=1)
    command = [sys.executable, "-m", "cluster", "dashboard", "--port", "0", "--json"]
    with subprocess.Popen(
        command, cwd=tmp_path, env=environment(), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as running:
        assert running.stdout is not None
        url = json.loads(running.stdout.readline())["url"]
        assert "moot" in page(url)
        port = url.split(":")[2].strip("/")
        taken = called("dashboard", "--port", port, "--json", cwd=tmp_path)
        assert (taken.code, taken.json["error"]["reason"]) == (Exit.USAGE, "ADDRESS_TAKEN")
        with urllib.request.urlopen(f"{url}api/live", timeout=TIMEOUT_S) as open_page:
            open_page.readline()
            os.kill(running.pid, signal.SIGINT)
            _, complaints = running.communicate(timeout=TIMEOUT_S)
    assert (running.returncode, complaints) == (Exit.DONE, "")
