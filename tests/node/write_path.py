"""Counts the bytecode instructions of the write path: `python -m tests.node.write_path [PATH...] [--profile] [--update]`.

apply: one of 256 commands in an entry, on a leader (see `tests.shard.benchmark`).
message: a lone message to a room on a single node, from its WebSocket frame to its reply and the deltas of four viewers.
rooms: the same among 1,000 messages per second to many rooms, on three nodes.
All others: one of 256 writes in flight in that workload of `moot bench send`, on three nodes and in the Python client.

The counts depend only on the code and on Python's minor version. `test_write_path.py` holds them to their budgets.
"""

from __future__ import annotations

from tests.virtual_time import VirtualTimeLoop, let_readings_take_time  # isort: split

import argparse
import asyncio
import base64
import itertools
import json
import logging
import os
import random
import re
import tempfile
import time
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

from websockets.frames import Frame, Opcode

from chaos.bench import load
from chaos.bench.send import WORKLOADS
from chaos.live.processes import until
from cluster.client import connect
from cluster.documents.deploy.bundle import from_path
from cluster.documents.fibers import FIBERS
from cluster.foundation.config import InitialNode, NodeConfig
from cluster.node.node import Node
from cluster.node.watchdogs.poison import PageMarker
from cluster.router.http.websocket_sessions import PATH, SUBPROTOCOL
from cluster.tools.local.ports import HOST, choose_ports
from tests.counting import counted_instructions
from tests.pythons import OWN, ROOT
from tests.shard.benchmark import Shard

BUDGETS = Path(__file__).with_name("write_path_budgets.json")
SPACES = {load.SPACE: "cluster/examples/counter.py", "rooms": "chaos/bench/rooms/room.py"}
COMMANDS = 256
DOCUMENTS = 2 * COMMANDS
"""Enough that an entry has one command per document."""
ROUNDS = 4
"""The last two are counted."""
ROOMS = 32
VIEWERS = 4
MOVES_PER_TURN = 4
"""A busy node reads several frames per turn."""
ALERT_S = 6
"""Admission control is on alert for five seconds after a long entry, such as a deployment."""
UNCOUNTED = re.compile(r"^tests/|^chaos/bench/(load|calls|etcd)|/(asyncio/|selectors\.py|contextlib\.py:_Gen\w+\.__exit__)")
"""The harness, and the event loop, for which a node uses uvloop."""


class Player(asyncio.Transport):
    """A page that watches a room and sends moves. It is also the node's transport to that page."""

    def __init__(self, number, sessions, port):
        self._room = f"room-{number // VIEWERS}"
        self.events = {"delta": 0, "reply": 0, "error": 0}
        self._moves = 0
        headers = {
            "host": f"127.0.0.1:{port}",
            "connection": "upgrade",
            "upgrade": "websocket",
            "sec-websocket-version": "13",
            "sec-websocket-key": base64.b64encode(bytes(16)).decode(),
            "sec-websocket-protocol": SUBPROTOCOL,
        }
        encoded = [(name.encode(), value.encode()) for name, value in headers.items()]
        self.connection = sessions.accept(self, {"path": PATH, "client": ("127.0.0.1", 1 + number), "headers": encoded})
        session = {"session": f"{int(time.time() * 1000):012x}70008{number:015x}"}
        watch = {"id": 1, "watch": {}}
        self.connection.data_received(self._frame(watch, open=session, metadata={"moot-principal": f"p{number}@bench"}))

    def move(self):
        """Return a function that delivers the next move to the node."""
        self._moves += 1
        send = {"channel": "move", "payload": {"x": self._moves, "y": -self._moves}}
        frame = self._frame({"id": self._moves + 1, "sequence": self._moves, "acked_through": self._moves - 1, "send": send})
        return partial(self.connection.data_received, frame)

    def _frame(self, operation, **members):
        operations = [{"document": {"space": "rooms", "key": self._room}, **operation}]
        return Frame(Opcode.TEXT, json.dumps({**members, "operations": operations}).encode()).serialize(mask=True)

    def write(self, data):
        for kind in self.events:
            self.events[kind] += data.count(f'"{kind}":'.encode())

    def is_closing(self):
        return False

    def set_write_buffer_limits(self, high=None, low=None):
        """The buffer is unbounded."""

    def close(self):
        self.connection.connection_lost()

    abort = close


def _by_function(counts, share=1):
    """Name the counted functions, and divide their instructions by `share`."""
    named = Counter()
    for code, count in counts.items():
        name = f"{code.co_filename.removeprefix(f'{ROOT}/')}:{code.co_qualname}"
        if not UNCOUNTED.search(name):
            named[name] += count / share
    return named


def _seed_random_sources():
    """Make everything random repeatable, because the end of a turn depends on the next timeout."""
    seed = random.Random.seed
    seeds = itertools.count(1)
    random.Random.seed = lambda source, value=None: seed(source, value or next(seeds))
    os.urandom = random.Random().randbytes


async def _count(write, writes):
    """Count the instructions per write. Each function's lower count of two rounds leaves out periodic work."""
    for _ in range(ROUNDS - 2):
        await write()
    rounds = []
    for _ in range(2):
        with counted_instructions() as counts:
            await write()
        rounds.append(_by_function(counts, writes))
    return rounds[0] & rounds[1]


@asynccontextmanager
async def _cluster(folder, ports):
    """Run a cluster of one shard in this process, with the spaces deployed. Yields the shard's leader."""
    places = tuple(InitialNode(f"n{number}", HOST, *each) for number, each in enumerate(ports, 1))
    shared = {
        "initial_nodes": places,
        "shard_count": 1,
        "replication_factor": len(places),
        "disk_free_bytes_min": 0,
        "fsync_mode": "inline",
    }
    nodes = {}
    async with AsyncExitStack() as stack:
        for place in places:
            own = {name: getattr(place, name) for name in ("node_id", "client_port", "peer_port", "gossip_port")}
            nodes[place.node_id] = Node(NodeConfig(data_dir=str(folder / place.node_id), **own, **shared))
            stack.push_async_callback(nodes[place.node_id].stop)
        await asyncio.gather(*(node.start() for node in nodes.values()))
        await asyncio.sleep(3)

        async with connect(f"{HOST}:{places[0].client_port}", principal=load.PRINCIPAL) as client:
            for space, source in SPACES.items():
                await until(partial(client.admin, "DeploySpace", space=space, bundle=from_path(ROOT / source).encode()), space)
            await asyncio.sleep(1)
            where = await client.admin("Where", document={"space": load.SPACE, "key": "any"})
        yield nodes[where.shard.leader]


async def count_workload(name, leader):
    """The instructions of a write in a workload of `moot bench send`, by function."""
    (job,) = WORKLOADS[name].jobs([COMMANDS], DOCUMENTS, 0)
    job.addresses = [f"{HOST}:{leader.config.client_port}"]
    keys = itertools.cycle(job.keys)
    async with load.open_target(job) as target:

        async def write():
            await target.write(itertools.islice(keys, COMMANDS))
            await asyncio.sleep(load.SETTLE_S)

        before = await target.applied()
        counts = await _count(write, COMMANDS)
        assert await target.applied() == before + ROUNDS * COMMANDS
    return counts


async def count_rooms(rooms, leader):
    """The instructions of a room message, by function. In a round, one player of each room moves."""
    sessions = (await leader.gateways.client._http._load_protocols()).live
    players = [Player(number, sessions, leader.config.client_port) for number in range(rooms * VIEWERS)]
    await asyncio.sleep(ALERT_S)
    moves = iter([player.move() for _ in range(ROUNDS) for player in players[::VIEWERS]])

    async def write():
        for _ in range(0, rooms, MOVES_PER_TURN):
            for move in itertools.islice(moves, min(rooms, MOVES_PER_TURN)):
                move()
            await asyncio.sleep(0.001 * min(rooms, MOVES_PER_TURN))
        if rooms > 1:  # a single node has no followers to wait for
            await asyncio.sleep(load.SETTLE_S)

    counts = await _count(write, rooms)
    for number, player in enumerate(players):
        assert player.events == {"delta": 1 + ROUNDS, "reply": 1 if number % VIEWERS else 1 + ROUNDS, "error": 0}, player.events
        player.close()
    return counts


def count_apply(folder):
    """The instructions of applying one command, by function."""
    shard = Shard(PageMarker(folder))
    shard.apply([shard.entry(COMMANDS, 1)], COMMANDS, leads=True)
    return _by_function(shard.instructions(shard.entry(COMMANDS, 1), COMMANDS, leads=True), COMMANDS)


CLUSTERS = {
    1: {"message": partial(count_rooms, 1)},
    3: {name: partial(count_workload, name) for name in WORKLOADS if name != "lone"} | {"rooms": partial(count_rooms, ROOMS)},
}
"""The paths that are counted on a cluster of each size."""
PATHS = ("apply", *itertools.chain(*CLUSTERS.values()))


async def count_paths(folder, wanted):
    """The instructions of each wanted path, by function."""
    ports = {size: choose_ports(size, 3) for size in CLUSTERS}
    _seed_random_sources()
    found = {"apply": count_apply(folder)} if "apply" in wanted else {}
    let_readings_take_time()
    FIBERS.enabled = True  # as on a node that owns its process
    for size, paths in CLUSTERS.items():
        if counters := {name: count for name, count in paths.items() if name in wanted}:
            async with asyncio.timeout(600), _cluster(folder / str(size), ports[size]) as leader:
                for name, count in counters.items():
                    found[name] = await count(leader)
    return found


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("paths", nargs="*", default=PATHS, help=f"some of {', '.join(PATHS)}")
    parser.add_argument("--profile", action="store_true", help="list the functions by name, for diff or sort")
    parser.add_argument("--update", action="store_true", help="rewrite the budgets of this Python")
    options = parser.parse_args()
    if set(options.paths) - set(PATHS) or (options.update and options.paths != PATHS):
        parser.error(f"choose from {', '.join(PATHS)}, or use --update without paths")

    logging.disable(logging.WARNING)
    with tempfile.TemporaryDirectory() as folder, asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        found = runner.run(count_paths(Path(folder), options.paths))
    totals = {path: round(counts.total()) for path, counts in found.items()}
    for path, counts in found.items():
        print(f"{totals[path]:7} {path}")
        for function, count in sorted(counts.items()) if options.profile else ():
            if round(count):
                print(f"{count:7.0f}   {function}")
    if options.update:
        BUDGETS.write_text(json.dumps(json.loads(BUDGETS.read_text()) | {OWN: totals}, indent=2) + "\n")


if __name__ == "__main__":
    main()
