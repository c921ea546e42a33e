"""Tests for changing view and window arguments on an open watch, across leader failures and without leaking hidden data."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from cluster.documents.state.patches.patch import apply_patch
from cluster.foundation.session.operations import Delta, Kind, Operation
from cluster.ids import NodeId
from tests.documents.secrets_model import SOURCE
from tests.node.core.alarm_cluster import authored
from tests.node.core.example_clients import Speaker, Viewer, through_a_storm
from tests.node.core.world import SHORT_LOGS, Client, World, failure_of
from tests.seeds import seeds

SPACE = "secrets"
VIEWER: dict[str, Any] = {"space": SPACE, "principal": "b@x"}


def started(seed: int = 1) -> World:
    world, client = authored(SPACE, SOURCE, seed=seed, compaction=SHORT_LOGS)
    assert client.insist(Kind.CREATE, "one", "", {}, space=SPACE, principal="a@x").failure is None
    return world


def of(client: Client, watch: int) -> list[Delta]:
    """The deltas of one watch."""
    return [delta for delta in client.deltas if delta.watch == watch]


def reason(client: Client, number: int) -> str:
    """Why an operation was refused, empty if it was not."""
    failure = client.replies[number][0].failure
    return "" if failure is None else failure.reason


class Asking(Viewer):
    """Asks for other arguments again and again, and checks that each patch fits what it holds."""

    def __init__(self, world: World, principal: str, secret: bytes) -> None:
        super().__init__(world, SPACE, principal, secret)
        self.version = self.held_version = 0
        self.arguments: dict[str, Any] = {}
        self.turns = 0
        self.changes = 0

    def opened(self) -> None:
        assert self.client is not None
        epoch, index = self.at if self.held_version == self.version else (0, -1)
        more = {"space": SPACE, "principal": self.principal, "epoch": epoch, "index": index, "credit": self.credit()}
        self.watch = self.client.submit(Kind.WATCH, "one", "", self.arguments, sequence=self.version, **more)
        self.seen = 0

    def step(self) -> None:
        super().step()
        self.turns += 1
        if self.client is None or self.turns % 9 or self.turns > 600:
            return
        self.version += 1
        self.arguments = {"newest": {"latest": 1 + self.turns % 4}, "mine": {"least": self.turns % 3}}
        more = {"space": SPACE, "principal": self.principal, "sequence": self.version, "credit": self.watch}
        self.client.submit(Kind.ARGUMENTS, "one", "", self.arguments, **more)

    def take(self, delta: Delta) -> None:
        if delta.failure is None and not delta.reset:
            assert delta.from_arguments == self.held_version
            self.changes += delta.arguments != delta.from_arguments
        if delta.failure is None:
            self.held_version = delta.arguments
        super().take(delta)


@pytest.mark.parametrize("seed", seeds(range(2)))
def test_the_view_converges_on_the_last_arguments_under_random_faults(seed: int) -> None:
    world = started(seed)

    def puts(number: int) -> tuple[str, dict[str, object]]:
        owner = "c@x" if number % 2 else "a@x"
        secret = "for c alone" if number % 2 else "for a"
        return "put_card", {"name": "pqr"[number % 3], "owner": owner, "secret": secret, "hidden": "nobody's"}

    speaker = Speaker(world, SPACE, "a@x", 0, 40, puts)
    viewers = [Asking(world, "a@x", b"for c alone"), Asking(world, "b@x", b"for ")]
    through_a_storm(world, [speaker], list(viewers))
    for viewer in viewers:
        world.run_until(lambda viewer=viewer: viewer.step() or viewer.held_version == viewer.version)
        read = world.client("n2").insist(Kind.READ, "one", "", viewer.arguments, space=SPACE, principal=viewer.principal)
        assert viewer.view == msgspec.json.decode(read.payload)
        assert viewer.changes, "arguments were changed by patches"


def test_a_change_of_arguments_is_one_patch_at_the_same_position() -> None:
    world = started()
    client = world.client("n1")
    put_cards(client)
    watch = client.submit(Kind.WATCH, "one", "", {"newest": {"latest": 1}}, **VIEWER)
    world.run_until(lambda: bool(of(client, watch)))
    (first,) = of(client, watch)
    view = msgspec.json.decode(first.body)
    assert (len(view["newest"]["rows"]), view["newest"]["total"]) == (1, 4)
    changed = client.submit(Kind.ARGUMENTS, "one", "", {"newest": {"latest": 3}}, sequence=7, credit=watch, **VIEWER)
    world.run_until(lambda: changed in client.replies)
    assert reason(client, changed) == ""
    _, second = of(client, watch)
    assert (second.reset, second.from_index, second.index) == (False, first.index, first.index)
    assert (second.from_arguments, second.arguments) == (0, 7)
    patch = msgspec.json.decode(second.body)
    assert {operation["op"] for operation in patch} == {"add"}
    assert len(patch) == 2
    assert len(apply_patch(view, patch)["newest"]["rows"]) == 3


def test_invalid_view_arguments_are_rejected_and_the_watch_continues() -> None:
    world = started()
    client = world.client("n1")
    wrongs: list[dict[str, Any]] = [
        {"nothing": {}},
        {"newest": {"latest": 6}},
        {"mine": {"least": "x"}},
        {"mine": {"most": 1}},
        {"mine": 3},
    ]
    for wrong in wrongs:
        assert failure_of(client.call(Kind.READ, "one", "", wrong, **VIEWER)).reason == "INVALID_ARGUMENTS"
        watch = client.submit(Kind.WATCH, "one", "", wrong, **VIEWER)
        world.run_until(lambda watch=watch: watch in client.replies)
        assert reason(client, watch) == "INVALID_ARGUMENTS"
    watch = client.submit(Kind.WATCH, "one", "", None, **VIEWER)
    world.run_until(lambda: bool(of(client, watch)))
    changed = client.submit(Kind.ARGUMENTS, "one", "", {"mine": {"most": 1}}, sequence=1, credit=watch, **VIEWER)
    world.run_until(lambda: changed in client.replies)
    assert reason(client, changed) == "INVALID_ARGUMENTS"
    nothing = client.submit(Kind.ARGUMENTS, "one", "", {}, sequence=2, credit=4711, **VIEWER)
    world.run_until(lambda: nothing in client.replies)
    assert reason(client, nothing) == "INVALID_REQUEST"
    assert client.insist(Kind.SEND, "one", "show", {"open": True}, space=SPACE, principal="a@x").failure is None
    world.run_until(lambda: len(of(client, watch)) == 2)
    assert of(client, watch)[1].arguments == 0


def test_arguments_rejected_twice_concurrently_are_not_resent_to_the_next_leader() -> None:
    world = started()
    leader = world.leader("one", SPACE)
    client = world.client(next(name for name in ("n1", "n2", "n3") if name != leader.name))
    watch = client.submit(Kind.WATCH, "one", "", {"newest": {"latest": 1}}, **VIEWER)
    world.run_until(lambda: bool(of(client, watch)))
    wanted = [{"newest": {"latest": 2}}, {"nothing": {}}, {"mine": 3}]
    asked = [
        client.submit(Kind.ARGUMENTS, "one", "", arguments, sequence=version, credit=watch, **VIEWER)
        for version, arguments in enumerate(wanted, 1)
    ]
    world.run_until(lambda: set(asked) <= client.replies.keys())
    assert [reason(client, number) for number in asked] == ["", "INVALID_ARGUMENTS", "INVALID_ARGUMENTS"]

    leader.crash()
    card = {"name": "tea", "owner": "a@x", "secret": "", "hidden": ""}
    assert client.insist(Kind.SEND, "one", "put_card", card, space=SPACE, principal="a@x").failure is None
    world.run_until(lambda: of(client, watch)[-1].arguments == 1 and b"tea" in of(client, watch)[-1].body)
    assert all(delta.failure is None for delta in of(client, watch))


@pytest.mark.parametrize("later", [None, {"newest": {"latest": 2}}])
def test_a_watch_continues_if_reopened_with_arguments_that_are_later_rejected(later) -> None:
    """The leader's rejection of the arguments is not the end of the watch."""
    world = started()
    (gateway, _) = world.others(world.leader("one", SPACE))
    client, streams = world.client(gateway.name), gateway.core.clients.streams
    watch = client.submit(Kind.WATCH, "one", "", {"newest": {"latest": 1}}, **VIEWER)
    world.run_until(lambda: bool(of(client, watch)))

    refused = client.submit(Kind.ARGUMENTS, "one", "", {"nothing": {}}, sequence=1, credit=watch, **VIEWER)
    streams._resubscribe(client.number, streams._streams[client.number].watches[watch], world.now_ms)
    if later:
        client.submit(Kind.ARGUMENTS, "one", "", later, sequence=2, credit=watch, **VIEWER)
    world.run(200)
    put_cards(client)
    world.run(200)
    assert reason(client, refused) == "INVALID_ARGUMENTS"
    assert [delta.failure for delta in of(client, watch) if delta.failure] == []
    assert of(client, watch)[-1].arguments == (2 if later else 0)
    assert of(client, watch)[-1].index == 5


def put_cards(client: Client) -> None:
    for number in range(4):
        card = {"name": str(number), "owner": "a@x", "secret": "", "hidden": ""}
        assert client.insist(Kind.SEND, "one", "put_card", card, space=SPACE, principal="a@x").failure is None


def test_arguments_changed_in_the_opening_frame_apply_to_the_view() -> None:
    world = started()
    client = world.client("n1")
    put_cards(client)
    opening = client.operation(Kind.WATCH, "one", "", {"newest": {"latest": 1}}, **VIEWER)
    first = client.operation(Kind.ARGUMENTS, "one", "", {"newest": {"latest": 2}}, sequence=1, credit=opening.id, **VIEWER)
    second = client.operation(Kind.ARGUMENTS, "one", "", {"newest": {"latest": 3}}, sequence=2, credit=opening.id, **VIEWER)
    client.submit_all(opening, first, second)
    world.run(100)
    assert [reason(client, operation.id) for operation in (opening, first, second)] == ["", "", ""]
    assert of(client, opening.id)[-1].arguments == 2


def test_arguments_changed_without_a_leader_apply_at_the_next_leader() -> None:
    world = started()
    client = world.client("n1")
    put_cards(client)
    before = client.submit(Kind.WATCH, "one", "", {"newest": {"latest": 1}}, **VIEWER)
    world.run_until(lambda: bool(of(client, before)))
    others = [world.nodes[NodeId(name)] for name in ("n2", "n3")]
    for node in others:
        node.crash()
    world.run(100)
    opening = client.operation(Kind.WATCH, "one", "", {"newest": {"latest": 1}}, **VIEWER)
    wanted = {"newest": {"latest": 3}}
    changes = [
        client.operation(Kind.ARGUMENTS, "one", "", wanted, sequence=1, credit=watch, **VIEWER)
        for watch in (before, opening.id)
    ]
    client.submit_all(opening, *changes)
    world.run(100)
    assert [reason(client, change.id) for change in changes] == ["", ""]
    for node in others:
        node.boot()
    world.run_until(lambda: all(of(client, watch) and of(client, watch)[-1].arguments == 1 for watch in (before, opening.id)))
    for watch in (before, opening.id):
        assert len(msgspec.json.decode(of(client, watch)[-1].body)["newest"]["rows"]) == 3


def test_a_watch_that_is_opened_changed_and_ended_in_one_frame_is_open_nowhere() -> None:
    world = started()
    for name in world.names:
        client = world.client(name)
        opening = client.operation(Kind.WATCH, "one", "", None, **VIEWER)
        changed = client.operation(
            Kind.ARGUMENTS, "one", "", {"newest": {"latest": 2}}, sequence=1, credit=opening.id, **VIEWER
        )
        shown = client.operation(Kind.PRESENT, "one", "", None, credit=opening.id, **VIEWER)
        ended = msgspec.structs.replace(client.operation(Kind.UNWATCH, "one", "", None, **VIEWER), id=opening.id)
        client.submit_all(opening, changed, shown, ended)
        world.run(100)
        answered = {number: [reply.failure for reply in replies] for number, replies in client.replies.items()}
        assert answered == {opening.id: [None], changed.id: [None], shown.id: [None]}
        assert not client.deltas
        assert not any(len(replica.fanout) for node in world.nodes.values() for replica in node.core.replicas.values())


def test_a_watch_that_is_opened_again_in_the_frame_that_ended_it_is_open_once() -> None:
    world = started()
    client = world.client("n1")
    first = client.operation(Kind.WATCH, "one", "", {"newest": {"latest": 1}}, **VIEWER)
    ended = msgspec.structs.replace(client.operation(Kind.UNWATCH, "one", "", None, **VIEWER), id=first.id)
    again = msgspec.structs.replace(client.operation(Kind.WATCH, "one", "", {"newest": {"latest": 2}}, **VIEWER), id=first.id)
    client.submit_all(first, ended, again)
    world.run(100)
    assert [reply.failure for reply in client.replies[first.id]] == [None, None]
    assert [delta.reset for delta in of(client, first.id)] == [True]
    assert sum(len(replica.fanout) for node in world.nodes.values() for replica in node.core.replicas.values()) == 1


def test_ending_many_watches_in_their_opening_frame_takes_linear_work() -> None:
    """One frame of a client may have thousands. A node does nothing else meanwhile."""
    world = started()
    client = world.client("n1")
    looks = 0

    class Counted(Operation):
        def __getattribute__(self, name: str) -> object:
            nonlocal looks
            looks += name == "kind"
            return super().__getattribute__(name)

    def counted(kind: Kind, **more: Any) -> Operation:
        operation = client.operation(kind, "one", "", None, space=SPACE, principal="b@x", **more)
        return Counted(*msgspec.structs.astuple(operation))

    opened = [counted(Kind.WATCH) for _ in range(100)]
    changed = [counted(Kind.ARGUMENTS, credit=watch.id) for watch in opened]
    ended = [msgspec.structs.replace(counted(Kind.UNWATCH), id=watch.id) for watch in opened]
    looks = 0
    client.submit_all(*opened, *changed, *ended)
    assert looks < 10 * len([*opened, *changed, *ended])
    world.run(100)
    assert all(reason(client, operation.id) == "" for operation in (*opened, *changed))
