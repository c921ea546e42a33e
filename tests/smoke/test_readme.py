"""Smoke tests of the README's three uses: launch a cluster, call it over gRPC, and run chaos tests."""

from __future__ import annotations

import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from threading import Event
from typing import Any

import pytest

from cluster.sync import Client, connect
from tests.cli.terminal import called, until
from tests.manual.pages import ROOT, blocks
from tests.smoke.shell import TEST_TIMEOUT_S, TIMEOUT_S, CloneShell, require_grpcurl, snippet

pytestmark = pytest.mark.timeout(TEST_TIMEOUT_S)

README = ROOT / "README.md"
LAUNCH = snippet(README, "moot up")
GRPCURL = snippet(README, "grpcurl")
GRPCIO = snippet(README, "grpc_tools.protoc")
SIMULATE = snippet(README, "moot chaos sim")
LIVE = snippet(README, "moot chaos live")
STOP = snippet(README, "moot down")
WRITERS = 4
WRITES_PER_PHASE = 20


@pytest.fixture(scope="module")
def shell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CloneShell]:
    """A shell in which the README's cluster is running. The README's last block must stop all of it."""
    with closing(CloneShell(tmp_path_factory.mktemp("readme"))) as shell:
        launch(shell)
        yield shell
        shell.paste(STOP)
        until(shell.processes, lambda left: not left)


@pytest.fixture
def client(shell: CloneShell) -> Iterator[Client]:
    patience_ms = TIMEOUT_S * 1000
    with connect(context=shell.cluster.context_path, open_timeout_ms=patience_ms, call_timeout_ms=patience_ms) as client:
        yield client


def launch(shell: CloneShell) -> str:
    """Paste the first block, and return its output once the cluster is healthy."""
    done = shell.run(LAUNCH)
    assert " of 3 nodes" in done.out, done.out
    if done.code:  # on a busy machine, `moot status` may find a node slow for a moment
        done = until(lambda: shell.run("moot status"), lambda status: status.code == 0, TIMEOUT_S)
    assert re.search(r"healthy +3 of 3 nodes", done.out), done.out
    return done.out


def total(client: Client) -> int:
    return client.read("counter", "hits").value["total"]


def leader_of(shell: CloneShell, document: str) -> str:
    def ask(*arguments: str) -> Any:
        return called(*arguments, "--json", cwd=shell.directory).json

    inspected = until(lambda: ask("doc", "inspect", document), lambda found: found.get("replicas"))
    shard = max(replica.get("shard", 0) for replica in inspected["replicas"])
    return until(lambda: ask("shards", "show", str(shard)).get("leader"))


def test_every_shell_block_has_a_test() -> None:
    printed = [block.text for block in blocks(README) if block.language == "sh"]
    assert printed == [LAUNCH, GRPCURL, GRPCIO, SIMULATE, LIVE, STOP]


def test_stock_grpcio_stubs_send_a_message(shell: CloneShell, client: Client) -> None:
    assert not re.search(r"(import|from) (moot|cluster)", GRPCIO)
    before = total(client)
    assert f"result: {before + 5}" in shell.paste(GRPCIO)
    assert total(client) == before + 5


@pytest.mark.slow
def test_grpcurl_sends_a_message(shell: CloneShell, client: Client) -> None:
    require_grpcurl()
    before = total(client)
    assert f'"result": "{before + 5}"' in shell.paste(GRPCURL)
    assert total(client) == before + 5


def test_killing_the_leader_loses_no_acknowledged_write(shell: CloneShell, client: Client) -> None:
    before = total(client)
    acknowledged: list[int] = []
    stop = Event()

    def write() -> None:
        while not stop.wait(0.02):  # paced, to leave the CPU to the cluster
            acknowledged.append(client.send("counter", "hits", "add").value)

    def await_writes() -> None:
        wanted = len(acknowledged) + WRITES_PER_PHASE
        until(lambda: len(acknowledged) >= wanted or any(writer.done() for writer in writers), timeout_s=TIMEOUT_S)

    with ThreadPoolExecutor(WRITERS) as pool:
        writers = [pool.submit(write) for _ in range(WRITERS)]
        try:
            await_writes()
            leader = leader_of(shell, "counter/hits")
            assert f"{leader} killed" in shell.paste(f"moot kill {leader}")
            await_writes()
        finally:
            stop.set()
    for writer in writers:
        writer.result()

    # Each write returns the new total, so a lost write would repeat a number and a duplicated one would skip a number.
    assert sorted(acknowledged) == list(range(before + 1, before + len(acknowledged) + 1))
    assert total(client) == before + len(acknowledged)
    assert f"{leader} is back" in shell.paste(f"moot restart {leader}")


@pytest.mark.extended
def test_simulated_clusters_survive_their_faults(shell: CloneShell) -> None:
    output = shell.paste(SIMULATE)
    assert re.search(r"^faults +\d+ \w+", output, re.MULTILINE), output
    assert re.search(r"^0 of \d+ seeds? failed", output, re.MULTILINE), output


@pytest.mark.extended
def test_a_real_cluster_survives_its_faults(shell: CloneShell) -> None:
    output = shell.paste(LIVE)
    assert re.search(r"[1-9]\d* messages, [1-9]\d* faults?", output), output
    assert "all checks passed" in output


@pytest.mark.slow
def test_the_blocks_can_be_pasted_again(shell: CloneShell, client: Client) -> None:
    shell.paste(GRPCIO)
    before = total(client)
    launch(shell)
    assert f"result: {before + 5}" in shell.paste(GRPCIO)
