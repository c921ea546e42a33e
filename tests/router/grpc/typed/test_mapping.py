"""Typed gRPC on generated classes. The oracles are protoc, protobuf's JSON parser, and the generic call's logged payload."""

from __future__ import annotations

import json
from collections import Counter
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest
from google.protobuf import json_format

from cluster.documents.deploy.bundle import from_source
from cluster.errors import ClusterError, InvalidPayload
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.router.grpc.typed.translator import Translator
from cluster.simulate.node import SimulatedNode
from tests.router.grpc.typed.proto_files import check_text
from tests.router.grpc.typed.random_classes import Author, ValueType, load, members
from tests.seeds import seeds

SEEDS = seeds(range(10))


def encoded(client: Translator, typed: Any) -> bytes:
    return json_format.ParseDict(typed, client.classes["EchoRequest"]()).SerializeToString()


def logged(program: Any, server: Translator, data: bytes) -> bytes:
    return program.check_sent("echo", server.request(server.api.methods["Echo"], data)[1])


@pytest.mark.parametrize("seed", SEEDS)
def test_a_typed_call_equals_the_generic_call(seed: int, tmp_path: Path) -> None:
    author = Author(seed)
    kinds = author.kinds(3)
    program, first = author.program(kinds), next(iter(kinds))
    server = Translator(program.schema(), "app")
    check_text(server.api, tmp_path)
    for _ in range(20):
        plain, typed = members(kinds)
        assert logged(program, server, encoded(server, typed)) == program.check_sent("echo", json.dumps(plain).encode())
        plain, typed = members({"result": kinds[first]})
        response = server.response(server.api.methods["Echo"], Reply(1, payload=json.dumps(plain["result"]).encode()))
        assert (
            response == json_format.ParseDict({"position": {}, **typed}, server.classes["EchoResponse"]()).SerializeToString()
        )


def after_a_change(seed: int) -> Counter[str]:
    """Send an old client's requests to a class in which one parameter was inserted, moved, removed, renamed or retyped."""
    author = Author(seed)
    kinds = author.kinds(1)
    changed, outcomes = list(kinds.items()), Counter[str]()
    (name, kind), at = changed.pop(at := author.random.randrange(len(kinds))), at
    added = ValueType(f"{author._kind(0).annotation} | None", kind.draw, True)
    changed[at:at] = [[("new", added), (name, kind)], [], [], [("new", kind)], [(name, author.kind(0))]][seed % 5]
    changed += [(name, kind)] if seed % 5 == 1 else []
    new = author.program(dict(changed))
    client, server = Translator(author.program(kinds).schema(), "app"), Translator(new.schema(), "app")
    for _ in range(10):
        plain, typed = members(kinds)
        try:
            generic = new.check_sent("echo", json.dumps(plain).encode())
        except InvalidPayload:
            generic = None
        try:
            outcomes["same" if logged(new, server, encoded(client, typed)) == generic else "misread"] += 1
        except ClusterError:
            outcomes["same" if generic is None else "rejected"] += 1
    return outcomes


@pytest.mark.parametrize("seed", SEEDS)
def test_an_old_client_is_never_misread(seed: int) -> None:
    assert not after_a_change(seed)["misread"]


class Viewer:
    """A typed client that watches one document on a simulated node."""

    def __init__(self, source, arguments):
        self.translator = Translator(load(source).schema(), "app")
        self.node = SimulatedNode(0, 1_900_000_000_000, None)
        self.node.deploy("app", from_source(source).encode())
        self.call("Create", {})

        self.received, self.view = [], b""
        self.stream = self.node.open_stream(self.received.extend)
        watch = self.operation("Watch", arguments)
        watch.credit = 1 << 24
        self.node.submit(self.stream, [watch], [])
        self.node.run()

    def message(self, name, value):
        return json_format.ParseDict(value, self.translator.classes[name]())

    def operation(self, method, request):
        rpc = self.translator.api.methods[method]
        _, payload = self.translator.request(rpc, self.message(rpc.request.name, request).SerializeToString())
        return Operation(1, Kind[rpc.kind.name], "app", "main", "ann@acme", rpc.channel, payload)

    def call(self, method, request):
        rpc, reply = self.translator.api.methods[method], self.node.exchange(self.operation(method, request))
        assert reply.failure is None, self.node.failures
        return self.translator.classes[rpc.response.name].FromString(self.translator.response(rpc, reply))

    def present(self, value):
        operation = Operation(2, Kind.PRESENT, "app", "main", "ann@acme")
        operation.watch, operation.shown = 1, json.dumps(value).encode()
        self.node.submit(self.stream, [operation], [])
        self.node.run()

    def next_change(self):
        until_ms = self.node.now_ms + 200  # the node delays presence updates
        while self.node.now_ms < until_ms:
            self.node.pass_time(until_ms)
            self.node.run()
        assert [each.failure for each in self.received if each.failure] == []
        self.view, response = self.translator.change(self.view, [each for each in self.received if isinstance(each, Delta)])
        self.received.clear()
        return self.translator.classes["WatchResponse"].FromString(response)


def expected_view(rows, last_put, arguments):
    """A model of the view of a `Store`, in protobuf's JSON."""
    entries = [{"key": str(number), "value": {"number": number, **value}} for number, value in rows.items()]
    window = {"rows": {"entries": entries[:3]}, "older": 0} if arguments else {"rows": {"entries": entries[-2:]}}
    view = {"lines": {"entries": entries}, "recent": {**window, "total": len(rows)}, "boxes": {"items": [*rows.values()]}}
    if amount := last_put.get("amount", 7):
        view |= {"amount": amount, "share": (0 if arguments else 70) // amount}
    file = {"hash": sha256(b"hi").hexdigest(), "size": 2, "media_type": "application/octet-stream"}
    return view | ({"file": file} if "file" in last_put else {"file_is_null": True})


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_watch_and_read_show_what_was_written(seed, tmp_path):
    author = Author(seed)
    kind, choose, rows = author.kind(2), author.random.choice, {}
    arguments = choose([{}, {"recent": {"first": 3}, "share": {"of": 0}}])
    viewer = Viewer(author.store(kind), arguments)
    check_text(viewer.translator.api, tmp_path)

    for _ in range(6):
        events = []
        for _ in range(choose([1, 2, 3])):
            (plain, typed), number = members({"value": kind}), choose(range(5))
            put = choose([{}, {"amount": 0}, {"amount": 2}]) | choose([{}, {"file_is_null": True}, {"file": {"data": "aGk="}}])
            viewer.call("Put", {"number": number, **typed, **put})
            rows.pop(number, None)
            rows[number] = typed
            events.append(viewer.message("AppEvent", {"stored": typed}))
        viewer.present(plain)
        change, read = viewer.next_change(), viewer.call("Read", arguments).view

        assert list(change.events) == events
        (present,) = change.view.here.entries
        assert (present.key.partition("#")[0], present.value) == ("ann@acme", viewer.message("Box", typed))
        for view in (change.view, read):
            view.ClearField("here")  # only watches show presence
        assert change.view == read
        assert [each.key for each in read.view_errors.entries] == (["share"] if put.get("amount") == 0 else [])
        read.ClearField("view_errors")
        assert read == viewer.message("AppView", expected_view(rows, put, arguments))
