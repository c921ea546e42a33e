"""Stand-ins for a gateway's node, clients and clock, for tests that decide the order of every event and need no socket."""

from __future__ import annotations

import asyncio
import json
from types import SimpleNamespace

from google.rpc import error_details_pb2, status_pb2

from cluster.errors import ClusterError
from cluster.foundation.http2.headers import CREDENTIALS
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX
from cluster.router.auth.identity import InsecureHeader
from cluster.router.limits import Limits
from cluster.router.port_state import PortState
from cluster.router.sessions.session import Dependencies
from tests.router.serving import ALICE, NOW_MS

PEER = "ipv4:127.0.0.1:4711"
CLIENT = ("127.0.0.1", 4711)


async def advance(ms=0):
    """Move the clock of this test's event loop, which then stands still, and run everything that has become ready."""
    loop = asyncio.get_running_loop()
    now_s = loop.time() + ms / 1000 + 1e-7  # the excess outweighs rounding errors
    loop.time = lambda: now_s
    for _ in range(12):
        await asyncio.sleep(0)


async def expect_after(ms, condition):
    """Assert that a condition becomes true after exactly this time."""
    await advance()
    await advance(ms - 1)
    assert not condition(), "too early"
    await advance(1)
    assert condition(), "too late"


def attempt(function, *args, **options):
    """Return the result of a call, or the reason of its error."""
    try:
        return function(*args, **options)
    except ClusterError as error:
        return error.reason


def read_audit_log(caplog):
    return [json.loads(record.getMessage()) for record in caplog.records if record.name == "cluster.audit"]


class Backend:
    """A node that records what it is sent, and responds only when the test tells it to."""

    parts, ready, protocol = (1, 2), True, PROTOCOL_VERSION_MAX

    def __init__(self):
        self.streams, self.seen, self.orders, self.grants, self.parents = [], [], [], [], {}

    def open(self, deliver, principal=""):
        stream = SimpleNamespace(deliver=deliver, submit=self.seen.extend, follow=self.parents.update, closed=False)
        stream.submit_to = lambda part, operation: self.orders.append((part, operation.id, json.loads(operation.payload)))
        stream.grant = lambda *grant: self.grants.append(grant)
        stream.connection = lambda principal, watch: f"{principal}#{watch}"
        stream.close = lambda: setattr(stream, "closed", True)
        self.streams.append(stream)
        return stream

    def deliver(self, *events):
        """Deliver events on the newest stream."""
        self.streams[-1].deliver(list(events))


def build_port(backend, identity=None, dependencies=None, **limits):
    known = dependencies or Dependencies(gateways=["other:1"], leader_gateway=lambda space, key: f"{space}-{key}:1")
    return PortState(backend, identity or InsecureHeader("127.0.0.1"), Limits(**limits), lambda: NOW_MS, lambda: known)


class Call:
    """A gRPC call. Its client reads responses only while `reading` is set."""

    remaining_ms, unsent_bytes, outcome, is_proven, expects_silence = None, 1 << 30, None, False, False

    def __init__(self, *requests, metadata=ALICE):
        self.metadata, self.written, self.requests, self.reading = metadata, [], asyncio.Queue(), asyncio.Event()
        self.reading.set()
        for request in requests:
            self.requests.put_nowait(request)

    @property
    def credentials(self):
        return [(name, value) for name, value in self.metadata if name.encode() in CREDENTIALS]

    @property
    def headers(self):
        return {name.encode(): value.encode() for name, value in reversed(self.metadata)}

    def peer(self):
        return PEER

    def expect_silence(self):
        self.expects_silence = True

    async def send(self, request):
        self.requests.put_nowait(request)
        await advance()

    async def read(self):
        return await self.requests.get()

    async def write(self, message):
        self.written.append(message)
        await self.reading.wait()

    def answer(self, message):
        self.written.append(message)

    def go_on(self, rest):
        self.task = asyncio.ensure_future(rest)

    def prove(self):
        self.is_proven = True

    def finish(self, code, details="", metadata=()):
        self.details = status_pb2.Status.FromString(metadata[0][1]).details if metadata else ()
        self.outcome = error_details_pb2.ErrorInfo.FromString(self.details[0].value).reason if metadata else code.name


class Transport(asyncio.Transport):
    """A connection that records its output and its state."""

    def __init__(self):
        super().__init__({"peername": CLIENT, "sockname": ("127.0.0.1", 80)})
        self.written, self.state, self.is_reading, self.unsent = [], "open", True, 0

    def write(self, data):
        self.written.append(bytes(data))

    def close(self):
        self.state = "closed"

    def abort(self):
        self.state = "aborted"

    def is_closing(self):
        return self.state != "open"

    def pause_reading(self):
        self.is_reading = False

    def resume_reading(self):
        self.is_reading = True

    def get_write_buffer_size(self):
        return self.unsent

    def set_write_buffer_limits(self, high=None, low=None):
        pass


class Exchange:
    """An ASGI request and its response. Unless `ends` is set, the client stalls after the given parts of the body."""

    def __init__(self, target="/text/a/", method="GET", parts=(b"",), ends=True, **headers):
        path, _, query = target.partition("?")
        named = [(name.replace("_", "-").encode(), value.encode()) for name, value in ({"host": "localhost"} | headers).items()]
        self.scope = {"type": "http", "method": method, "path": path, "raw_path": path.encode(), "client": CLIENT}
        self.scope |= {"query_string": query.encode(), "headers": named}
        self.incoming, self.sent, self.reading = asyncio.Queue(), [], asyncio.Event()
        self.reading.set()
        for number, part in enumerate(parts, 1):
            self.incoming.put_nowait({"type": "http.request", "body": part, "more_body": number < len(parts) or not ends})

    async def send(self, message):
        self.sent.append(message)
        await self.reading.wait()

    async def start(self, app):
        self.task = asyncio.ensure_future(app(self.scope, self.incoming.get, self.send))
        await advance()
        return self

    @property
    def status(self):
        return self.sent[0]["status"] if self.sent else None

    @property
    def headers(self):
        return {name.decode(): value.decode() for name, value in self.sent[0]["headers"]}

    @property
    def body(self):
        return b"".join(message["body"] for message in self.sent[1:])

    @property
    def is_complete(self):
        return len(self.sent) > 1 and not self.sent[-1].get("more_body")
