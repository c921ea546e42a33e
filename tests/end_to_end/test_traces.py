"""Tests that a collector receives traces that continue from applications through a real cluster to workers."""

from __future__ import annotations

import asyncio
import http.client
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from chaos.live.processes import LiveCluster, until
from cluster.client.worker_runner import WorkerPool
from cluster.workers import worker

pytest.importorskip("opentelemetry.sdk", reason="`make setup` installs the extra `traces`")

from opentelemetry import trace
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

SHOP = """
from datetime import timedelta
from cluster import Command, Document, Maybe, Principal, anyone, field, on

class Shop(Document, on_missing="create"):
    gate = anyone
    paid: int = field.public(0)

    @on.message
    def buy(self, ctx: Command, cents: int) -> None:
        ctx.ask(Principal("payments", "acme"), cents, self.charged, timedelta(minutes=1))

    @on.answer
    def charged(self, ctx: Command, paid: Maybe[int]) -> None:
        self.paid += paid.get(0)

    @on.http("/paid")
    def hook(self, ctx: Command) -> int:
        return self.paid
"""


class Collector:
    """Takes what nodes export, on a port of its own. spans: by their trace."""

    def __init__(self) -> None:
        self.spans: dict[str, list[Span]] = {}
        collector = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                assert self.path == "/v1/traces"
                request = ExportTraceServiceRequest.FromString(self.rfile.read(int(self.headers["content-length"])))
                for resource in request.resource_spans:
                    for scope in resource.scope_spans:
                        for span in scope.spans:
                            collector.spans.setdefault(span.trace_id.hex(), []).append(span)
                self.send_response(200)
                self.send_header("content-length", "0")
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()


@pytest.fixture
def collector() -> Iterator[Collector]:
    running = Collector()
    yield running
    running.server.shutdown()
    running.server.server_close()


@pytest.mark.extended
async def test_traces_of_applications_go_through_the_cluster_to_workers_and_back(collector: Collector, tmp_path: Path) -> None:
    """The application, its worker and all nodes have their spans in one trace."""
    (tmp_path / "shop.py").write_text(SHOP)
    own = InMemorySpanExporter()
    provider = TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(own))
    trace.set_tracer_provider(provider)
    tracer = provider.get_tracer("shop")

    @worker("payments@acme")
    async def charge(cents: int) -> int:
        with tracer.start_as_current_span("charge"):
            return cents

    settings = {"traces": f"http://127.0.0.1:{collector.server.server_port}", "traces_permille": 0}
    async with LiveCluster(tmp_path / "cluster", shards=1, settings=settings) as live:
        await live.deploy("shop", tmp_path / "shop.py")
        async with live.client(principal="ann@acme") as ann, live.client(principal="payments@acme") as payments:
            working = WorkerPool(1, print)
            working.serve(payments, "shop", [charge])
            with tracer.start_as_current_span("checkout") as checkout:
                await ann.send("shop", "a", "buy", {"cents": 5})

            async def paid() -> bool:
                return bool((await ann.read("shop", "a")).value["paid"] == 5)

            await until(paid, "the answer")
            await working.stop(5)
            for node in live.nodes:  # by gRPC, and by HTTP
                at_gateway = "11" * 15 + node.node_id[1:].zfill(2)
                answer = await asyncio.to_thread(ask_over_http, node.address, f"00-{at_gateway}-{'22' * 8}-01")
                assert answer == b"5"
                await until(lambda at=at_gateway: has(collector, at, "moot.call", 1), "the trace of the request")
            id = f"{checkout.get_span_context().trace_id:032x}"
            await until(lambda: has(collector, id, "moot.apply", 6), "all replicas have exported the message and the answer")

    spans = collector.spans[id]
    ids = {span.span_id for span in spans}
    assert len(ids) == len(spans)
    local = {span.name: span for span in own.get_finished_spans() if f"{span.context.trace_id:032x}" == id}
    assert set(local) == {"checkout", "moot.work", "charge"}
    assert local["moot.work"].parent.span_id.to_bytes(8, "big") in {span.span_id for span in spans if span.name == "moot.apply"}
    assert local["charge"].parent.span_id == local["moot.work"].context.span_id
    above = {span.parent_span_id for span in spans} - ids
    assert above == {local[name].context.span_id.to_bytes(8, "big") for name in ("checkout", "moot.work")}


async def has(collector: Collector, id: str, name: str, count: int) -> bool:
    """Whether a trace has so many spans of a name."""
    return [span.name for span in collector.spans.get(id, ())].count(name) == count


def ask_over_http(address: str, traceparent: str) -> bytes:
    connection = http.client.HTTPConnection(address, timeout=30)
    try:
        connection.request("POST", "/shop/a/paid?as=ann@acme", headers={"traceparent": traceparent})
        return connection.getresponse().read()
    finally:
        connection.close()
