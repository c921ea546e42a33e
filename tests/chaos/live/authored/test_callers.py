"""Tests for finding the process that has dialled a connection."""

from __future__ import annotations

import os
import socket

import pytest

from chaos.live.authored import callers
from cluster.tools.local.ports import HOST


@pytest.mark.parametrize("has_sock_diag", [True, False])
def test_a_connection_belongs_to_the_process_that_holds_it_open(monkeypatch, has_sock_diag):
    if not has_sock_diag:
        monkeypatch.setattr(callers, "_find_inode", lambda *ports: None)
    pids = {"parent": os.getppid(), "this": os.getpid()}
    with socket.create_server((HOST, 0)) as listener:
        with socket.create_connection(listener.getsockname()) as connection:
            ports = connection.getsockname()[1], connection.getpeername()[1]
            assert callers.find_caller(pids, *ports) == "this"
        assert callers.find_caller(pids, *ports) is None
