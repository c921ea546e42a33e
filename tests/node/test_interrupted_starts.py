"""A start that fails or is cancelled at any point leaves the process as it found it, and exits with the documented code."""

import asyncio
import gc
import itertools
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Coroutine

import pytest
import uvloop

from cluster.errors import Unavailable
from cluster.foundation.command_errors import Exit
from cluster.foundation.config import load
from cluster.node.node import Node
from cluster.node.router.node import RouterNode
from cluster.tools.local.ports import choose_ports
from tests.cli.terminal import environment

pytestmark = pytest.mark.slow

HOST = "127.0.0.1"
ROUTER_PORTS = ("client_port", "shared_client_port", "peer_port", "http_port", "metrics_port")
NODE_PORTS = (*ROUTER_PORTS, "gossip_port")
KINDS = ("node", "secure", "router")


def choose(names):
    return dict(zip(names, choose_ports(1, len(names))[0], strict=True))


def start_command(settings):
    flags = [f"--{name.replace('_', '-')}={value}" for name, value in settings.items()]
    return [sys.executable, "-m", "cluster", "node", "start", *flags]


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    """The peer address of a node for routers to join. It has its own process, so that its resources are not counted."""
    ports = choose(("client_port", "peer_port", "gossip_port"))
    settings = {"node_id": "n1", "data_dir": tmp_path_factory.mktemp("member"), "shard_count": 1, **ports}
    with subprocess.Popen([*start_command(settings), "--init"], env=environment(), stdin=subprocess.DEVNULL) as process:
        yield f"{HOST}:{ports['peer_port']}"
        process.kill()


@pytest.fixture
def settings(request, kind, tmp_path):
    """The settings of a node or router that has every listener."""
    if kind == "router":
        return {"node_id": "r1", "role": "gateway", "join": request.getfixturevalue("member"), **choose(ROUTER_PORTS)}
    own = {"node_id": "n1", "data_dir": str(tmp_path / "n1"), "init": "secure" if kind == "secure" else "on"}
    return {**own, "shard_count": 1, "disk_free_bytes_min": 0, **choose(NODE_PORTS)}


@pytest.fixture(params=[asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def run(request):
    """A function that runs a coroutine on an event loop of each kind."""
    with asyncio.Runner(loop_factory=request.param) as runner:
        yield runner.run


def create(settings):
    config = load(None, {}, settings)
    return (RouterNode if config.is_router else Node)(config, owns_process=True)


async def start_and_stop(settings):
    server = create(settings)
    await server.start()
    await server.stop()


def list_resources():
    timers = getattr(asyncio.get_running_loop(), "_scheduled", ())  # uvloop does not expose its timers
    return {
        *[("descriptor", name) for name in os.listdir("/dev/fd")],
        *[thread for thread in threading.enumerate() if not thread.name.startswith("asyncio_")],
        *asyncio.all_tasks(),
        *[repr(timer) for timer in timers if not timer.cancelled()],
        *[("timer", timer) for timer in (signal.ITIMER_VIRTUAL, signal.ITIMER_PROF) if any(signal.getitimer(timer))],
        *[(number, signal.getsignal(number)) for number in (signal.SIGVTALRM, signal.SIGPROF)],
        ("collects garbage", gc.isenabled()),
    }


async def check_released(before):
    for _ in range(500):  # threads and cancelled tasks end a moment later
        if not (left := list_resources() - before):
            return
        await asyncio.sleep(0.01)
    pytest.fail(f"the start left {left}")


class Interrupted(Coroutine):
    """A coroutine that cancels its task at one point. Each suspension has two: before and after its result arrives."""

    def __init__(self, work, point):
        self._work = work
        self._suspensions_left, self._is_late = divmod(point, 2)
        self.was_cancelled = False

    def send(self, value):
        awaited = self._work.send(value)
        if self._suspensions_left == 0:
            self.was_cancelled = True
            task = asyncio.current_task()
            if self._is_late and awaited is not None:
                awaited.add_done_callback(lambda _: task.cancel())  # runs before the task resumes
            else:
                task.cancel()
        self._suspensions_left -= 1
        return awaited

    def throw(self, *error):
        return self._work.throw(*error)

    def __await__(self):
        raise TypeError("only a task can run this coroutine")


@pytest.mark.parametrize("kind", [*KINDS, "new"])
def test_a_start_that_is_cancelled_at_any_point_releases_everything(run, kind, settings, tmp_path):
    async def cancel_everywhere():
        await start_and_stop(settings)  # libraries open some files once
        before = list_resources()
        for point in itertools.count():
            if kind == "new":
                settings["data_dir"] = str(tmp_path / str(point))
            server = create(settings)
            start = Interrupted(server.start(), point)
            (outcome,) = await asyncio.gather(asyncio.create_task(start), return_exceptions=True)
            if not start.was_cancelled:
                await server.stop()
                assert outcome is None, "the ports and the directory are free again"
                assert point > 2
                return
            assert isinstance(outcome, asyncio.CancelledError)
            await check_released(before)

    run(cancel_everywhere())


def list_addresses(settings):
    """Each listener's port and socket type."""
    listeners = [*[(name, socket.SOCK_STREAM) for name in NODE_PORTS], ("gossip_port", socket.SOCK_DGRAM)]
    return [(settings[name], socket_type) for name, socket_type in listeners if name in settings]


def take(port, socket_type):
    if socket_type == socket.SOCK_STREAM:
        return socket.create_server((HOST, port))
    taken = socket.socket(type=socket_type)
    taken.bind((HOST, port))
    return taken


@pytest.mark.parametrize("kind", KINDS)
def test_a_start_that_finds_any_port_taken_releases_everything(run, settings):
    async def take_each():
        await start_and_stop(settings)  # a new node would check its ports before it opens anything
        before = list_resources()
        for address in list_addresses(settings):
            server = create(settings)
            with take(*address), pytest.raises((OSError, Unavailable), match="ddress already in use"):
                await server.start()
            await check_released(before)
        await start_and_stop(settings)

    run(take_each())


@pytest.mark.parametrize("kind", ["node", "router"])
def test_a_process_whose_port_is_taken_exits_with_the_documented_code(settings):
    asyncio.run(start_and_stop(settings))
    settings.pop("init", None)
    with take(settings["client_port"], socket.SOCK_STREAM):
        # A timer that is left running kills only an interpreter that shuts down, which a forked command does not.
        command = start_command({**settings, "watchdog_ms": 120_000})
        refused = subprocess.run(command, env=environment(), capture_output=True, timeout=60, check=False)
    assert refused.returncode == Exit.UNREACHABLE, refused
