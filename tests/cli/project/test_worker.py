"""Tests how one process of `moot worker` connects its functions, and in which order it shuts down."""

from __future__ import annotations

import asyncio
import base64
import json
import threading
from concurrent.futures import Future
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace

import pytest

from cluster.cli.cluster_calls import run
from cluster.cli.project import worker
from cluster.foundation.command_errors import WrongUsage
from cluster.tools.local.connections import NamedCluster, by_name
from tests.cli.stub_cluster import returning

MAILER = "mailer@acme"
NO_PROCESS = -1


class Process:
    """A worker with one function, whose parent has exited, so that it stops as soon as it has started. It logs its steps."""

    def __init__(self, monkeypatch, folder):
        self.steps = []
        self.pool_stopped = Future()
        self.pool_loop = None
        self.pool_thread = None
        self._folder = folder
        function = SimpleNamespace(name="mail", principal=MAILER, takes=SimpleNamespace(name="Letter"))
        monkeypatch.setattr(worker, "load", lambda _: SimpleNamespace(functions=[function], spaces=()))
        monkeypatch.setattr(worker, "open_client", self._open_client)
        monkeypatch.setattr(worker, "WorkerPool", lambda *_: self)
        monkeypatch.setattr(worker.queued_output, "install", lambda: None)

    def work(self, proof=by_name):
        access = NamedCluster(["node.invalid:7000"], proof)
        started = partial(self.steps.append, "started")
        run(worker._work(worker._WorkerConfig(self._folder, ("shop",), 1, access, parent=NO_PROCESS, started=started)))

    @asynccontextmanager
    async def _open_client(self, access, who=""):
        def client(name):
            return SimpleNamespace(name=name, admin=returning(None), acting_as=lambda other: client(f"a delegate of {other}"))

        try:
            yield client(who or "the token's subject")
        finally:
            self.steps.append("disconnected")

    def serve(self, client, space, functions, loop):
        self.pool_loop = asyncio.get_running_loop()
        self.pool_thread = threading.current_thread()
        self.steps.append(f"serves {space} as {client.name}")
        assert loop.client is not client, "each event loop needs its own client"

    async def stop(self, grace_s):
        self.steps.append(f"stopped within {grace_s:g} s")
        self.pool_stopped.set_result(None)


@pytest.fixture
def process(monkeypatch, tmp_path):
    return Process(monkeypatch, tmp_path)


def test_the_pool_has_its_own_thread_and_stops_before_its_clients(process, capsys):
    process.work()
    assert process.steps == [f"serves shop as {MAILER}", "started", "stopped within 25 s", "disconnected", "disconnected"]
    assert capsys.readouterr().out == f"mail answers Letter for {MAILER} in shop\n"
    assert (process.pool_thread.is_alive(), process.pool_loop.is_closed()) == (False, True)


def test_the_pool_is_stopped_if_the_start_fails(process, monkeypatch):
    def refuse(*_):
        raise WrongUsage("Node.js is missing")

    monkeypatch.setattr(worker, "typescript_workers", lambda path: path / "workers.ts")
    monkeypatch.setattr(worker, "NodeWorkers", refuse)
    with pytest.raises(WrongUsage):
        process.work()
    assert process.steps[1:] == ["stopped within 25 s", "disconnected", "disconnected"]


@pytest.mark.parametrize(
    ("subject", "acts_as"), [("mailer", "the token's subject"), ("", "the token's subject"), ("ci", f"a delegate of {MAILER}")]
)
@pytest.mark.parametrize("from_command", [False, True])
def test_a_token_of_another_principal_is_used_to_delegate(process, subject, acts_as, from_command):
    claims = base64.urlsafe_b64encode(json.dumps({"sub": subject, "authority": "acme", "iss": "acme"}).encode()).decode()
    token = f"e30.{claims.rstrip('=')}.e30"

    def proof(who):
        if who:
            raise WrongUsage("the token determines the principal")
        return {"token": returning(token) if from_command else token}

    process.work(proof)
    assert process.steps[0] == f"serves shop as {acts_as}"


def test_typescript_functions_are_announced_and_do_not_delay_the_stop_of_the_pool(process, monkeypatch, capsys):
    def node_workers(file, spaces, concurrency, access, announce, report):
        announce({"ship": "shipper@acme"})

        async def run_until(stop):
            assert "ca" not in await access("shipper@acme"), "a plain cluster has no certificate"
            await stop.wait()
            await asyncio.wait_for(asyncio.wrap_future(process.pool_stopped), 10)
            process.steps.append("Node.js has stopped")

        return SimpleNamespace(run=run_until)

    monkeypatch.setattr(worker, "typescript_workers", lambda path: path / "workers.ts")
    monkeypatch.setattr(worker, "NodeWorkers", node_workers)
    process.work()
    assert process.steps.count("started") == process.steps.count("Node.js has stopped") == 1
    assert "ship answers requests for shipper@acme in shop\n" in capsys.readouterr().out
