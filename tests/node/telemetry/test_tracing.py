"""Tests that one trace covers a message from its client to its recipients, including all follow-up work."""

from __future__ import annotations

import random
import time
from collections import Counter
from typing import Any

import pytest

from cluster.foundation.config import NodeConfig
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.foundation.session.trace_context import parent_of
from cluster.ids import NodeId
from cluster.node.loop import monotonic_ms
from cluster.node.monitoring.call_latency import LatencyHistogram
from cluster.shard.accounting.traces import CALL, Span
from tests.node.core.alarm_cluster import Worker, clocks
from tests.node.core.world import World

pytest.importorskip("opentelemetry.sdk", reason="`make setup` installs the extra `traces`")

from opentelemetry.sdk.trace import ReadableSpan
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from cluster.node.telemetry.span_export import SpanExport
from cluster.node.telemetry.tracing import Sampler, TracedCalls, Tracing

SHOP = """
from datetime import timedelta
from cluster import Command, Document, Maybe, Principal, anyone, field, on

class Shop(Document, on_missing="create"):
    gate = anyone
    done: list[str] = field.public()

    @on.message
    def buy(self, ctx: Command, what: str) -> None:
        self.done.append(what)

    @on.message
    def fail(self, ctx: Command) -> None:
        raise ValueError("of Ann")

    @on.message
    def order(self, ctx: Command, other: str) -> None:
        ctx.send(Shop.buy, other, "tea", then=self.ordered)

    @on.answer
    def ordered(self, ctx: Command, answer: Maybe[None]) -> None:
        self.done.append("ordered")

    @on.message
    def later(self, ctx: Command) -> None:
        ctx.after(timedelta(seconds=1), self.ring)

    @on.alarm
    def ring(self, ctx: Command) -> None:
        self.done.append("rung")

    @on.message
    def repeat(self, ctx: Command) -> None:
        ctx.every(timedelta(seconds=1), self.ring)

    @on.message
    def check(self, ctx: Command) -> None:
        ctx.start(self.wait)

    async def wait(self, ctx: Command) -> None:
        await ctx.sleep(timedelta(seconds=1))
        answer = await ctx.ask(Principal("bob", "acme"), "price", int, within=timedelta(seconds=60))
        self.done.append(str(answer.get(0)))
"""
TRACE = "11" * 16
CALLER = "22" * 8


class Shops:
    """Three nodes that export to one place, and a client at a gateway."""

    def __init__(self, gateway: str = "n1", **settings: Any) -> None:
        self.world, self.client = clocks(SHOP, shards=1)
        self.exporter = InMemorySpanExporter()
        self.settings = settings
        self.tracings: dict[str, Tracing] = {}
        for name in self.world.nodes:
            self.trace(name)
        self.at(gateway)
        self.send("a", "buy", what="nothing", parent="")
        self.spans()

    def trace(self, name: str) -> None:
        """Begin to export the traces of a node."""
        config = NodeConfig(node_id=name, data_dir="d", **{"traces_permille": 0, **self.settings})
        traces = self.world.nodes[NodeId(name)].core.context.traces
        traces.since_ms = self.world.wall_ms
        self.tracings[name] = Tracing(
            config, traces, random.Random(name), SpanExport(config, SimpleSpanProcessor(self.exporter))
        )

    def at(self, gateway: str) -> None:
        """Go on at another gateway."""
        self.client = self.world.client(gateway)
        self.calls = TracedCalls(LatencyHistogram(), self.tracings[gateway], (NodeId(gateway), self.client.number))

    def send(self, key: str, channel: str, *, parent: str = f"00-{TRACE}-{CALLER}-01", **parameters: Any) -> Reply:
        return self.call(self.client.operation(Kind.SEND, key, channel, parameters, space="clock"), parent)

    def call(self, operation: Operation, parent: str) -> Reply:
        """Run an operation whose caller has a trace."""
        self.calls.follow({operation.id: parent} if parent else {})
        self.calls.record_calls([operation], self.world.now_ms)
        self.client.submit_all(operation)
        self.world.run_until(lambda: operation.id in self.client.replies)
        (reply,) = self.client.replies[operation.id]
        self.calls.record_replies([reply], self.world.now_ms)
        return reply

    def spans(self) -> list[ReadableSpan]:
        """What was exported since the last call."""
        self.world.run(100)
        for name, tracing in self.tracings.items():
            if self.world.nodes[NodeId(name)].up:
                tracing.flush()
        found = self.exporter.get_finished_spans()
        self.exporter.clear()
        return list(found)


def tree(spans: list[ReadableSpan]) -> dict[str, Counter[str]]:
    """How many spans of each name and node are below those of each name. All belong to one trace, and are below known ones."""
    names = {span.context.span_id: span.name for span in spans}
    assert len(names) == len(spans), "no span is exported twice"
    assert {f"{span.context.trace_id:032x}" for span in spans} == {TRACE}
    names[int(CALLER, 16)] = "caller"
    found: dict[str, Counter[str]] = {}
    for span in spans:
        found.setdefault(names[span.parent.span_id], Counter())[f"{span.name} {span.attributes['moot.node']}"] += 1
    return found


def test_a_message_over_three_nodes_is_one_tree():
    shops = Shops()
    leader = shops.world.leader_of(1).name
    gateway, other = [name for name in ("n1", "n2", "n3") if name != leader]
    shops.at(gateway)
    viewer = shops.world.client(other)
    viewer.insist(Kind.WATCH, "a", space="clock", credit=1 << 20)
    assert shops.send("a", "buy", what="tea").failure is None
    spans = shops.spans()
    assert tree(spans) == {
        "caller": {f"moot.call {gateway}": 1},
        "moot.call": {f"moot.forward {gateway}": 1},
        "moot.forward": {
            f"moot.queue {leader}": 1,
            f"moot.append {leader}": 1,
            f"moot.replicate {leader}": 2,
            **{f"moot.apply {name}": 1 for name in ("n1", "n2", "n3")},
        },
        "moot.apply": {f"moot.push {leader}": 1},
    }
    by_name = {span.name: span for span in spans}
    about = dict(by_name["moot.apply"].attributes)
    assert about.pop("moot.role") in ("leader", "follower")
    assert about.pop("moot.node") in ("n1", "n2", "n3")
    assert about == {"moot.shard": 1, "moot.space": "clock", "moot.channel": "buy"}, "no key, and nothing of the message"
    call = by_name["moot.call"]
    assert all(call.start_time <= span.end_time for span in spans)
    assert "tea" not in "".join(span.to_json() for span in spans)


def test_at_the_leaders_own_gateway_nothing_is_forwarded():
    shops = Shops(traces_keys="on")
    leader = shops.world.leader_of(1).name
    shops.at(leader)
    shops.send("a", "buy", what="tea")
    spans = shops.spans()
    assert "moot.forward" not in {span.name for span in spans}
    assert tree(spans)["moot.call"][f"moot.apply {leader}"] == 1
    assert {span.attributes.get("moot.key") for span in spans if span.name in ("moot.call", "moot.apply")} == {"a"}


def logged(leader: str, *, queued: bool = False) -> dict[str, int]:
    """The spans of one command that three replicas log and run."""
    steps = {f"moot.append {leader}": 1, f"moot.replicate {leader}": 2}
    steps |= {f"moot.apply {name}": 1 for name in ("n1", "n2", "n3")}
    return steps | {f"moot.queue {leader}": 1} if queued else steps


def test_an_ask_of_a_flow_belongs_to_the_trace_and_so_does_its_answer():
    """The flow sleeps, and then asks. Its worker gets the context of the command that asked."""
    shops = Shops()
    leader = shops.world.leader_of(1).name
    shops.send("a", "check")
    shops.world.run(1_500)
    assert tree(shops.spans())["moot.apply"] == logged(leader), "the alarm"
    (work,) = Worker(shops.world, shops.client).taken(5)
    parent = parent_of(work["traceparent"])
    assert parent is not None
    assert (parent.context[:16].hex(), parent.sampled) == (TRACE, True)
    answer = {"ask": work["ask"], "value": 5}
    shops.call(shops.client.operation(Kind.ANSWER, "a", "", answer, space="clock", principal="bob@acme"), "")
    answered = shops.spans()
    assert Counter(f"{span.name} {span.attributes['moot.node']}" for span in answered) == logged(leader)
    assert {span.parent.span_id.to_bytes(8, "big") for span in answered} == {parent.context[16:]}


def test_what_a_document_sends_to_another_one_belongs_to_the_trace():
    shops = Shops()
    leader = shops.world.leader_of(1).name
    shops.send("a", "order", other="b")
    shops.world.run(500)
    spans = shops.spans()
    delivered, concluded = Counter(logged(leader, queued=True)), Counter(logged(leader))
    assert tree(spans)["moot.apply"] == delivered + concluded
    channels = Counter(span.attributes["moot.channel"] for span in spans if span.name == "moot.apply")
    assert channels == {"order": 3, "-deliver": 3, "-sent": 3}


def test_an_alarm_joins_the_trace_and_a_repeating_alarm_only_once():
    shops = Shops()
    leader = shops.world.leader_of(1).name
    for channel in ("later", "repeat"):
        shops.send("a", channel)
        shops.world.run(3_500)
        assert tree(shops.spans())["moot.apply"] == logged(leader)


@pytest.mark.slow
@pytest.mark.parametrize("crashes", [False, True])
def test_the_next_leader_continues_the_trace(crashes):
    """And a node that starts again exports nothing that it has exported before."""
    shops = Shops()
    world, before = shops.world, shops.world.leader_of(1)
    shops.at(next(name for name in world.nodes if name != before.name))
    shops.send("a", "later")
    first = tree(shops.spans())
    assert first["moot.forward"] == logged(before.name, queued=True)
    before.crash()
    world.run_until(lambda: world.settled_without(before))
    leader = world.leader_of(1).name
    if crashes:
        before.boot()
        shops.trace(before.name)
    world.run(3_000)
    spans = shops.spans()
    alarm = Counter(f"{span.name} {span.attributes['moot.node']}" for span in spans)
    expected = logged(leader)
    if not crashes:
        expected |= {f"moot.replicate {leader}": 1}
        del expected[f"moot.apply {before.name}"]
    assert alarm == expected
    assert {f"{span.context.trace_id:032x}" for span in spans} == {TRACE}


def test_without_a_trace_nothing_is_recorded():
    shops = Shops()
    shops.send("a", "order", other="b", parent="")
    shops.send("a", "later", parent=f"00-{TRACE}-{CALLER}-00")
    shops.world.run(1_500)
    assert shops.spans() == []
    for node in shops.world.nodes.values():
        traces = node.core.context.traces
        assert not any((traces.busy, traces.forwarded, traces.logged, traces.shown, traces.encoded))


def test_a_node_that_exports_nothing_passes_traces_on():
    shops = Shops()
    leader = shops.world.leader_of(1)
    del shops.tracings[leader.name]
    leader.core.context.traces.spans = None
    shops.at(next(iter(shops.tracings)))
    shops.send("a", "buy", what="tea")
    assert {span.attributes["moot.node"] for span in shops.spans() if span.name == "moot.apply"} == set(shops.tracings)


def test_faults_and_slow_calls_are_always_recorded():
    shops = Shops(traces_slow_ms=200)
    shops.send("a", "fail", parent="")
    (fault,) = shops.spans()
    assert (fault.name, fault.status.description, fault.parent) == ("moot.call", "HANDLER_FAILED", None)
    shops.send("a", "unknown", parent="")
    assert shops.spans() == [], "the caller's mistake is no fault"
    shops.world.sync_ms = lambda: 250.0
    shops.send("a", "buy", what="tea", parent="")
    (slow,) = shops.spans()
    assert slow.end_time - slow.start_time >= 200_000_000


def test_a_sample_of_the_calls_is_recorded():
    sampler = Sampler(100, random.Random(1))
    chosen = [place + 64 * batch for batch in range(1_000) for place in sampler.choose(64)]
    assert 0.09 < len(chosen) / 64_000 < 0.11
    assert len(set(chosen)) == len(chosen)
    assert Sampler(1000, random.Random(1)).choose(3) == [0, 1, 2]
    assert Sampler(0, random.Random(1)).choose(10_000) == []


@pytest.mark.slow
def test_a_document_is_the_same_with_a_trace_and_without():
    """Both clusters have the same seed, so they log the same but for the contexts."""
    traced, plain = Shops(), Shops()
    for shops, parent in ((traced, f"00-{TRACE}-{CALLER}-01"), (plain, "")):
        shops.send("a", "order", other="b", parent=parent)
        shops.send("a", "later", parent=parent)
        shops.world.run(2_000)
    for key in ("a", "b"):
        assert traced.world.records(key, "clock") == plain.world.records(key, "clock")


def test_spans_have_the_time_of_day_after_the_machine_has_slept(monkeypatch: pytest.MonkeyPatch) -> None:
    awake_s = time.clock_gettime
    monkeypatch.setattr(time, "clock_gettime", lambda clock: awake_s(clock) + 3_600)
    exporter, now_ms = InMemorySpanExporter(), monotonic_ms()
    export = SpanExport(NodeConfig(node_id="n1", data_dir="d"), SimpleSpanProcessor(exporter))
    export.send([Span(CALL, bytes(range(24)), b"12345678", now_ms, now_ms, {}, "")])
    (span,) = exporter.get_finished_spans()
    assert span.end_time == pytest.approx(time.time_ns(), abs=60e9)


@pytest.mark.parametrize(("took_ms", "spans"), [(199, 0), (200, 1)])
def test_a_call_is_timed_and_is_slow_from_the_threshold_on(took_ms, spans):
    exporter = InMemorySpanExporter()
    config = NodeConfig(node_id="n1", data_dir="d", traces_permille=0, traces_slow_ms=200)
    traces = World(nodes=1, shards=1, replication_factor=1).nodes["n1"].core.context.traces
    tracing = Tracing(config, traces, random.Random(0), SpanExport(config, SimpleSpanProcessor(exporter)))
    times = LatencyHistogram()
    calls = TracedCalls(times, tracing, ("n1", 1))

    calls.record_calls([Operation(1, Kind.SEND, "chat", "a", "ann@acme")], 1_000)
    calls.record_replies([Reply(1)], 1_000 + took_ms)
    tracing.flush()
    assert (times.total_ms, len(exporter.get_finished_spans())) == (took_ms, spans)
