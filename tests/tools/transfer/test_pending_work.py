"""Tests that flows, links, failures and frozen documents survive a transfer, and that invalid pending work is refused."""

from __future__ import annotations

import io
import json
from functools import partial
from typing import Any

import pytest

from chaos.sim.admin_calls import call_admin
from cluster.documents.deploy.bundle import from_source
from cluster.foundation.session.operations import Kind, Operation, Reply
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE, FREEZE_AFTER_POISON
from cluster.simulate.node import SimulatedNode
from cluster.tools.transfer.calls import Problem, Report
from cluster.tools.transfer.export_file import verify
from cluster.tools.transfer.exporting import export_space
from cluster.tools.transfer.importing import import_export

BUNDLE = from_source("""
from datetime import timedelta
from moot import Command, Document, anyone, field, link, on, read

class Job(Document, on_missing="create"):
    gate = anyone
    done: int = field.public(0)
    seen: int = field.public(0)

    @read.export
    def shown(self) -> int:
        return self.done

    first = link(shown, key=lambda self: "a")

    @on.link(first)
    def see(self, ctx: Command) -> None:
        self.seen = self.first.value or 0

    @on.message
    def begin(self, ctx: Command, amount: int) -> None:
        ctx.start(self.work, amount)

    @on.message
    def check(self, ctx: Command) -> None:
        ctx.after(timedelta(0), self.double)

    @on.alarm
    def double(self, ctx: Command) -> None:
        assert self.done
        self.done *= 2

    @on.message
    def end(self, ctx: Command) -> None:
        ctx.delete()

    async def work(self, ctx: Command, amount: int) -> None:
        await ctx.sleep(timedelta(seconds=5))
        self.done += amount
""").encode()


class Cluster:
    """One node in memory, with the space `job`."""

    def __init__(self) -> None:
        self.node = SimulatedNode(1, 1_000_000, None)
        self.node.deploy("job", BUNDLE)
        self.admin = partial(call_admin, self.node.core, self.ask, None)
        self.problems: list[Problem] = []

    async def ask(self, operation: Operation, timeout_ms: float = 0) -> Reply:
        replies: list[Any] = []
        self.node.submit(self.node.open_stream(replies.extend), [operation], [])
        self.node.run()
        reply: Reply = replies[0]
        return reply

    async def begin(self, *keys: str) -> Cluster:
        for key in keys:
            await self.ask(Operation(1, Kind.SEND, "job", key, "ann@acme", "begin", b'{"amount":7}'))
        return self

    def wait(self, duration_ms: int) -> None:
        until_ms = self.node.now_ms + duration_ms
        while self.node.now_ms < until_ms:
            self.node.pass_time(until_ms)
            self.node.run()

    async def export(self) -> list[Any]:
        await export_space(self.admin, "job", out := io.BytesIO(), Report(self.problems.append), 1)
        return list(map(json.loads, out.getvalue().splitlines()))

    async def take(self, records: list[Any]) -> Cluster:
        text = io.StringIO("\n".join(map(json.dumps, records)))
        report = Report(self.problems.append)
        await import_export(self.admin, "job", text, verify(text), report)
        if report.consents.wanted:
            report.consents.accept(report.consents.wanted)
            await import_export(self.admin, "job", text, verify(text), report)
        return self


async def test_flows_and_links_continue_in_a_cluster_with_lower_epochs() -> None:
    records = await (await Cluster().begin("a", "b")).export()
    next(iter(records[2]["state"]["-links"].values()))["epoch"] = 1_000_001
    target = await Cluster().take(records)
    target.wait(10_000)
    assert [(each["state"]["done"], each["state"]["seen"]) for each in (await target.export())[1:3]] == [(7, 7)] * 2


async def test_a_frozen_document_stays_frozen_and_a_diverged_one_is_named() -> None:
    source = await Cluster().begin("a", "b")
    core = source.node.core
    for key, why in (("a", FREEZE_AFTER_POISON), ("b", FREEZE_AFTER_DIVERGENCE)):
        core.replicas[core.routing.shard_of("job", key)].cache.get("job", key).frozen = why
    target = await Cluster().take(await source.export())
    assert [each.key for each in (*source.problems, *target.problems)] == ["b", "b"]
    assert (await target.export())[1]["frozen"]


@pytest.mark.parametrize(
    "change", [{"due": -1}, {"due": "soon"}, {"every": 1}, {"arguments": {"$utf8": "["}}, {"arguments": {"$what": 1}}]
)
async def test_an_invalid_alarm_refuses_only_its_document(change: dict[str, Any]) -> None:
    records = await (await Cluster().begin("a", "b")).export()
    next(iter(records[1]["state"]["-alarms"].values())).update(change)
    (problem,) = (await Cluster().take(records)).problems
    assert (problem.line, problem.key) == (2, "a")
    assert problem.cause.startswith("invalid state")


async def with_failed_alarm() -> tuple[list[Any], Any]:
    """Return the export of a document whose alarm fails until its flow has finished, and the failures in it."""
    source = await Cluster().begin("a")
    await source.ask(Operation(1, Kind.SEND, "job", "a", "ann@acme", "check", b"{}"))
    source.wait(1_000)
    records = await source.export()
    return records, records[1]["failures"]


async def test_an_imported_failure_can_be_repeated_in_a_cluster_with_lower_epochs() -> None:
    records, failures = await with_failed_alarm()
    _, index = failures[0][0]["position"]
    failures[0][0]["position"] = [1_000_001, index]
    failures[1] = {"position": [1, index], "time_ms": 5, "count": 7}
    target = await Cluster().take(records)
    target.wait(10_000)

    order = json.dumps({"position": [1, index]}).encode()
    assert (await target.ask(Operation(1, Kind.REPEAT, "job", "a", "root@acme", payload=order))).failure is None
    document = (await target.export())[1]
    dropped = {"position": [1, records[1]["index"] + 1], "time_ms": 5, "count": 7}
    assert (document["state"]["done"], document["failures"]) == (14, [[], dropped])


async def test_a_deleted_document_is_transferred_only_while_it_counts_failures() -> None:
    source = await Cluster().begin("a", "b")
    await source.ask(Operation(1, Kind.SEND, "job", "a", "ann@acme", "check", b"{}"))
    source.wait(1_000)
    for key in "ab":
        await source.ask(Operation(1, Kind.SEND, "job", key, "ann@acme", "end", b"{}"))
    records = await source.export()
    target = await (await Cluster().take(records)).take(records)

    (deleted,) = [each for each in await target.export() if "key" in each]
    kept, dropped = deleted["failures"]
    assert (deleted["type"], deleted["key"], kept, dropped["count"], target.problems) == ("deleted", "a", [], 1, [])
    order = json.dumps({"position": dropped["position"]}).encode()
    assert (await target.ask(Operation(1, Kind.DISMISS, "job", "a", "root@acme", payload=order))).failure is None
    core = target.node.core
    assert core.replicas[core.routing.shard_of("job", "a")].cache.get("job", "a").waiting.ended_ms, "it awaits its purge"

    (problem,) = (await (await Cluster().begin("a")).take(records)).problems
    assert "exists here" in problem.cause


@pytest.mark.parametrize(
    ("change", "call"),
    [
        ({"position": [1, 99]}, {}),
        ({"time_ms": -1}, {}),
        ({}, {"kind": "other"}),
        ({}, {"sender": "nobody"}),
        ({}, {"arguments": "["}),
        ({}, {"arguments": ""}),
        ({}, {"kind": "message", "peer": "nowhere"}),
        ({}, {"kind": "message", "peer": "job/b", "channel": "-delete"}),
        ({}, {"kind": "message", "peer": "job/b", "defaults": "{"}),
        ({}, {"refused": "x" * 1024 * 1024}),
    ],
)
async def test_an_invalid_failure_refuses_its_document(change: dict[str, Any], call: dict[str, Any]) -> None:
    records, failures = await with_failed_alarm()
    failures[0][0].update(change)
    failures[0][0]["call"].update(call)
    (problem,) = (await Cluster().take(records)).problems
    assert problem.cause.startswith("invalid failed commands")


async def test_failures_are_not_imported_while_nodes_of_the_previous_release_may_run(monkeypatch) -> None:
    records, _ = await with_failed_alarm()
    monkeypatch.setattr(ClusterMetadata, "log_version", 8)
    (problem,) = (await Cluster().take(records)).problems
    assert "finish-upgrade" in problem.cause
