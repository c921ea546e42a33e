"""The HTTP interface to documents in front of a node whose outcomes the test lists in advance."""

from __future__ import annotations

import json

from msgspec.structs import replace

from cluster.documents.http.requests import decode_request
from cluster.foundation.session.operations import Failure, Reply
from cluster.router.auth.identity import InsecureHeader
from cluster.router.http.app import HttpEdge
from cluster.router.http.watch import SseWatches
from cluster.router.limits import Limits
from tests.router.scripted import Backend, Exchange

ANN = "ann@acme"


def build_page(text="hello", media_type="text/plain", status=200):
    plain = {"status": status, "text": text, "media_type": media_type, "headers": {"etag": '"v1"'}}
    return Reply(0, 3, 7, json.dumps(plain).encode())


def build_failure(reason, **details):
    return Failure(reason, "scripted", False, "no", details=details)


def read_reason(exchange):
    return json.loads(exchange.body)["error"]["reason"]


class Edge(Backend):
    """An `HttpEdge` and its node. `seen` has the operations of the last request."""

    def __init__(self, identity=None, **options):
        super().__init__()
        self.app = HttpEdge(self, identity or InsecureHeader("127.0.0.1"), SseWatches(self, Limits()), **options)

    def traceparent_of(self, metadata):
        return dict(metadata).get(b"traceparent", b"").decode()

    async def run(self, operation, remaining_ms, parent=""):
        self.seen.append(replace(operation))
        self.parent = parent
        return self.outcomes.pop(0)

    async def serve(self, exchange, *outcomes):
        """Serve a request, which must use up exactly these outcomes."""
        self.seen.clear()
        self.outcomes = list(outcomes)
        await self.app(exchange.scope, exchange.incoming.get, exchange.send)
        assert (len(self.seen), self.outcomes) == (len(outcomes), []), exchange.body
        return exchange

    async def ask(self, line, *outcomes, body=b"", who=ANN, **headers):
        method, target = line.split()
        return await self.serve(
            Exchange(target, method, (body,), **headers, **{"moot_principal": who} if who else {}), *outcomes
        )

    @property
    def requests(self):
        return [decode_request(operation.payload) for operation in self.seen]
