"""Tests that a runaway handler affects only its own document on real nodes, even with step metering disabled."""

import asyncio
import json
import re
import shlex
import subprocess
import sys
from contextlib import AsyncExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

import grpc
import pytest

from chaos.bench import runaway_document
from chaos.bench.unmetered_runaways import CASES, NEIGHBOUR, SETTINGS, SPACE, Case, prepare, run_away
from chaos.live.processes import PRINCIPAL, LiveCluster, until
from cluster.cli.local.supervisor import start_supervisor, stop_supervisor
from cluster.errors import BudgetExceeded
from cluster.ids import DocumentId
from cluster.replay.verify import replay
from cluster.shard.apply.aborts import ABORTS_TO_FREEZE
from cluster.tools.admin.history import exported_history
from cluster.tools.local.local_cluster import environment_of_children
from cluster.tools.status.status import overview_data
from cluster.v1 import documents_pb2
from cluster.v1.documents_pb2_grpc import DocumentServiceStub
from tests.cli.terminal import called
from tests.seeds import at_both_sizes

SOURCE = Path(runaway_document.__file__).read_text()
LOW_LIMITS = {**SETTINGS, "runaway_cpu_ms": 100, "runaway_memory_bytes": 32 << 20}
ENDINGS = {"handler": {"time", "memory"}, "gate": {"denied"}}
SAMPLE = [Case("spin", "handler"), Case("branch", "handler"), *{case.place: case for case in CASES}.values()]
"""The cases that the stock client calls again, and one in each place."""


def line_of(text):
    return "runaway_document.py:" + str(SOURCE[: SOURCE.index(text)].count("\n") + 1)


def places(live):
    return [live.place(node) for node in live.nodes]


@at_both_sizes
async def test_runaways_crash_no_node_and_halt_no_shard(folder, tmp_path, in_full):
    assert len(set(CASES)) == 50
    cases = CASES if in_full else SAMPLE
    async with LiveCluster(folder, shards=1, settings=LOW_LIMITS | {"watchdog_ms": 60_000}) as live:
        await prepare(live)
        rows = await run_away(live, cases, lambda line: None)
        assert [row for row in rows if row["ended"] not in ENDINGS.get(row["place"], {"hidden"})] == []
        logs = "".join(live.local.log_path(node).read_text() for node in live.nodes)
        assert "halted" not in logs
        assert [case for case in cases if f"{SPACE}/{case.key} is " not in logs] == [], "each is parked, or refused"
        await a_stock_client_without_a_key_gets_the_error(live)
        await a_frozen_document_is_named_and_thawed(live, tmp_path)


async def a_stock_client_without_a_key_gets_the_error(live):
    leader = await live.leader_of(*NEIGHBOUR)
    follower = next(node for node in live.nodes if node is not leader)
    for node in (leader, follower):
        document = documents_pb2.Document(space=SPACE, key=Case("spin" if node is leader else "branch", "handler").key)
        request = documents_pb2.SendRequest(document=document, channel="run", payload=b"{}")
        with (
            grpc.insecure_channel(node.address, [("grpc.enable_http_proxy", 0)]) as channel,
            pytest.raises(grpc.RpcError) as failed,
        ):
            await asyncio.to_thread(
                DocumentServiceStub(channel).Send, request, metadata=[("moot-principal", PRINCIPAL)], timeout=60
            )
        assert "runaway_document.py:" in failed.value.details()


async def a_frozen_document_is_named_and_thawed(live, tmp_path):
    case = Case("spin", "alarm")
    async with live.client() as client:
        await client.create(SPACE, case.key, case._asdict())

    async def advice():
        findings = (await overview_data(places(live))).get("findings", ())
        return [each["next"] for each in findings if each["about"] == "frozen" and case.key in each["text"]]

    await until(advice, "the status names the frozen document")
    fixed = tmp_path / "runaway_document.py"
    fixed.write_text(SOURCE.replace('self.reach("alarm")', "pass"))
    await live.deploy(SPACE, fixed)
    await live.kill(await live.leader_of(*NEIGHBOUR))
    live.start_all()
    await live.healthy()
    (told,) = await until(advice, "the next leader names it too")
    command = shlex.split(re.search(r"moot (doc repair .*)", told)[1])
    done = await asyncio.to_thread(called, *command, "--address", live.addresses[0], cwd=live.local.folder)
    assert done.code == 0, done.err
    await live.converged(SPACE, case.key, ABORTS_TO_FREEZE + 4)
    history = await exported_history(places(live), DocumentId(SPACE, case.key))
    ran = [(row["kind"], row["code"]) for row in history["commands"][1:]]
    assert ran == [("alarm", "BUDGET")] * ABORTS_TO_FREEZE + [("repair", "OK"), ("upgrade", "OK"), ("alarm", "OK")]
    assert (replay(history).chain, await advice()) == ("verified", [])


async def test_the_cluster_recovers_from_a_call_that_is_stuck_in_c(folder):
    case = Case("stick_in_c", "handler")
    async with LiveCluster(folder, shards=1, settings=SETTINGS | {"watchdog_ms": 500}) as live:
        await prepare(live)
        first = {node.pid for node in live.local.nodes}
        start_supervisor(live.local)
        async with AsyncExitStack() as stack, live.client() as client:
            stack.callback(stop_supervisor, live.local)
            await client.create(SPACE, case.key, case._asdict())
            with pytest.raises(BudgetExceeded) as aborted:
                await client.send(SPACE, case.key, "run", {})
            assert aborted.value.details == {"limit": "crash", "where": line_of("0.5 in range")}
            assert (await client.send(*NEIGHBOUR, "add", {"amount": 1})).value == 1

            async def is_healthy():
                live.local.refresh()  # the supervisor has started the new processes
                status = await overview_data(places(live))
                return status["reachable"] and (status["nodes_alive"], status["halted"]) == (3, [])

            await until(is_healthy, "the cluster is whole")
            await live.converged(SPACE, case.key, 2)
        assert {node.pid for node in live.local.nodes} != first
        assert replay(await exported_history(places(live), DocumentId(SPACE, case.key))).chain == "verified"


DEV_WITHOUT_CHARGES = """
from cluster.cli import app
from cluster.node import meter_hook
from cluster.node.watchdogs import runaway_guard as guard
meter_hook.switch_off_charges()
original = guard.RunawayGuard
guard.RunawayGuard = lambda time_ms, memory_bytes, stuck_ms: original(time_ms, memory_bytes, 1_000)
app.main()
"""


@pytest.mark.extended
def test_moot_dev_names_the_line_of_a_runaway_and_recovers_after_a_stuck_call(tmp_path):
    (tmp_path / "runaway_document.py").write_text(SOURCE)
    command = [sys.executable, "-c", DEV_WITHOUT_CHARGES, "dev", "runaway_document.py", "--port", "0", "--json"]
    with subprocess.Popen(command, cwd=tmp_path, env=environment_of_children(), stdout=subprocess.PIPE, text=True) as dev:

        def printed(name):
            return next(line[name] for line in map(json.loads, dev.stdout) if name in line)

        def post(key, **call):
            with closing(HTTPConnection(urlsplit(url).netloc, timeout=60)) as page:
                body = json.dumps({"as": "ann", "key": key, **call})
                page.request("POST", "/api/send", body, {"content-type": "application/json"})
                return page.getresponse().read().decode()

        try:
            url = printed("url")
            assert "position" in post("a", kind="create", parameters={"name": "forget_to_remove", "place": "handler"})
            answer = post("a", kind="send", channel="run")
            assert "BUDGET_EXCEEDED" in answer
            assert line_of("while len(bug.rows") in answer or line_of("pass\n\n\ndef scan_again") in answer

            assert "position" in post("b", kind="create", parameters={"name": "stick_in_c", "place": "handler"})
            with pytest.raises(ConnectionError):
                post("b", kind="send", channel="run")
            assert printed("stuck") == line_of("0.5 in range")
            assert printed("url") == url
            assert "position" in post("b", kind="create", parameters={"name": "stick_in_c", "place": "handler"})
        finally:
            dev.kill()
        dev.stdout.read()  # ends when the server has stopped too
