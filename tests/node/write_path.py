"""Counts the bytecode instructions of the write path: `python -m tests.node.write_path [--json]`.

message: a lone message to a room on a single node, from its WebSocket frame to its reply and the deltas of four viewers.
apply: one of 256 commands in an entry, on a leader (see `tests.shard.benchmark`).

The counts depend only on the code and on Python's minor version. `test_write_path.py` holds them to their budgets.
"""

from __future__ import annotations

from tests.virtual_time import VirtualTimeLoop  # isort: split

import asyncio
import base64
import json
import random
import re
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

from websockets.frames import Frame, Opcode

from cluster.documents.deploy.bundle import from_path
from cluster.foundation.config import NodeConfig
from cluster.node.node import Node
from cluster.node.watchdogs.poison import PageMarker
from cluster.router.grpc.admin import to_dict
from cluster.router.http.websocket_sessions import PATH, SUBPROTOCOL
from cluster.shard.system.program import OPERATOR
from cluster.tools.local.ports import choose_ports
from cluster.v1.admin_pb2 import DeploySpaceRequest
from tests.counting import counted_instructions
from tests.shard.benchmark import Shard

ROOT = Path(__file__).parents[2]
VIEWERS = 4
WARM_UP_MESSAGES = 8
COUNTED_MESSAGES = 9
"""The median of these is reported, because a few turns also do periodic work."""
SETTLE_S = 6
"""Admission control is on alert for five seconds after a long entry, such as a deployment."""
COMMANDS = 256
UNCOUNTED = re.compile(r"^tests/|/(asyncio/|selectors\.py|contextlib\.py:_GeneratorContextManager\.__exit__)")
"""The harness, and the event loop, for which a node uses uvloop."""


class Player(asyncio.Transport):
    """A page that watches the room and sends moves. It is also the node's transport to that page."""

    def __init__(self, number, sessions, port):
        self._events = asyncio.Queue()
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
        self.connection = sessions.accept(self, {"path": PATH, "client": ("127.0.0.1", number), "headers": encoded})
        session = {"session": f"{int(time.time() * 1000):012x}70008{number:015x}"}
        watch = {"id": 1, "watch": {}}
        self.connection.data_received(_frame(watch, open=session, metadata={"moot-principal": f"p{number}@bench"}))

    def move(self):
        """Return the frame of the next move."""
        self._moves += 1
        send = {"channel": "move", "payload": {"x": self._moves, "y": -self._moves}}
        return _frame({"id": self._moves + 1, "sequence": self._moves, "acked_through": self._moves - 1, "send": send})

    async def expect(self, *kinds):
        """Wait for a frame of events, and check that it has these kinds and no error."""
        text = await self._events.get()
        assert tuple(re.findall(r'"(delta|reply|error)":', text)) == kinds, text

    def write(self, data):
        if b'{"events":' in data or b'{"error":' in data:
            self._events.put_nowait(data.decode("latin-1"))

    def is_closing(self):
        return False

    def set_write_buffer_limits(self, high=None, low=None):
        """The buffer is unbounded."""

    def close(self):
        self.connection.connection_lost()

    abort = close


def _frame(operation, **members):
    operations = [{"document": {"space": "rooms", "key": "room"}, **operation}]
    return Frame(Opcode.TEXT, json.dumps({**members, "operations": operations}).encode()).serialize(mask=True)


def _by_function(counts, share=1):
    """Name the counted functions, and divide their instructions by `share`."""
    named = Counter()
    for code, count in counts.items():
        name = f"{code.co_filename.removeprefix(f'{ROOT}/')}:{code.co_qualname}"
        if not UNCOUNTED.search(name):
            named[name] += count / share
    return named


def _seed_random_sources():
    """Give new sources a fixed default seed. The node's timeouts are random, and the end of a turn depends on the next one."""
    seed = random.Random.seed
    random.Random.seed = lambda source, value=None: seed(source, value or 0)


async def _count_move(mover, others):
    frame = mover.move()
    with counted_instructions() as counts:
        mover.connection.data_received(frame)
        await asyncio.sleep(0.001)
    await mover.expect("delta", "reply")
    for other in others:
        await other.expect("delta")
    return _by_function(counts)


async def count_message(folder):
    """The instructions of a lone room message, by function."""
    client, peer, gossip = choose_ports(1, 3)[0]
    ports = {"client_port": client, "peer_port": peer, "gossip_port": gossip}
    _seed_random_sources()
    node = Node(NodeConfig(node_id="n1", data_dir=str(folder / "n1"), init="on", disk_free_bytes_min=0, **ports))
    try:
        async with asyncio.timeout(60):
            await node.start()
            await asyncio.sleep(1)
            sessions = (await node.gateways.client._http._load_protocols()).live
            bundle = from_path(ROOT / "chaos/bench/rooms/room.py").encode()
            await sessions.backend.admin(
                "DeploySpace", to_dict(DeploySpaceRequest(space="rooms", bundle=bundle)), str(OPERATOR)
            )
            players = [Player(number, sessions, client) for number in range(VIEWERS)]
            for player in players:
                await player.expect("delta", "reply")
            await asyncio.sleep(SETTLE_S)
            moves = [await _count_move(players[0], players[1:]) for _ in range(WARM_UP_MESSAGES + COUNTED_MESSAGES)]
            for player in players:
                player.close()
    finally:
        await node.stop()
    return sorted(moves[WARM_UP_MESSAGES:], key=Counter.total)[COUNTED_MESSAGES // 2]


def count_apply(folder):
    """The instructions of applying one command, by function."""
    shard = Shard(PageMarker(folder))
    shard.apply([shard.entry(COMMANDS, 1)], COMMANDS, leads=True)
    return _by_function(shard.instructions(shard.entry(COMMANDS, 1), COMMANDS, leads=True), COMMANDS)


def main():
    with tempfile.TemporaryDirectory() as folder, asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        paths = {"apply": count_apply(Path(folder)), "message": runner.run(count_message(Path(folder)))}
    if "--json" in sys.argv:
        print(json.dumps({path: round(counts.total()) for path, counts in paths.items()}))
        return
    for path, counts in paths.items():
        print(f"{counts.total():7.0f} {path}")
        for function, count in sorted(counts.items()):
            if round(count):
                print(f"{count:7.0f}   {function}")


if __name__ == "__main__":
    main()
