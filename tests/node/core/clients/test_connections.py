"""Tests that a document sees each connect and disconnect exactly once, despite leader, gateway and checkpoint faults."""

from __future__ import annotations

import base64
import math

import msgspec
import pytest

from cluster.documents.deploy.bundle import from_source
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_KEY, SYSTEM_SPACE, DocumentId
from cluster.node.core.peers.lanes import Lane
from cluster.shard.compaction import CompactionConfig
from cluster.shard.messages.ready import ForwardItem
from cluster.shard.proposals.connections import GRACE_MS, Connections
from cluster.shard.system.program import OPERATOR
from tests.node.core.clients.calls import elsewhere
from tests.node.core.lobby import (
    DEAF,
    SOURCE,
    Guest,
    count_arrivals,
    leader_of,
    lobbies,
    name_of,
    send,
    unwatch,
    view,
    watch,
    with_lobby,
)
from tests.node.core.storm import Storm
from tests.node.core.world import SHORT_LOGS, STEP_MS, failure_of
from tests.seeds import seeds, share

pytestmark = pytest.mark.slow

SEEDS = 6
STEPS = 700


def test_a_document_sees_a_connect_before_the_first_view_and_a_disconnect_at_the_end() -> None:
    world, client = with_lobby()
    bob = elsewhere(world)
    number = watch(bob, "bob")
    name = name_of(bob, number, "bob")
    assert b"+" + name.encode() in bob.deltas[0].body, "the first view shows what the handler did"
    assert view(client)["here"] == [name]
    unwatch(bob, number)
    world.run(50)
    assert view(client) == {"here": [], "heard": [f"+{name}", f"-{name}"], "closed": False, "banned": []}
    assert len(set(world.records("one", "lobby"))) == 1


def test_closing_a_stream_ends_its_connections_including_those_in_flight() -> None:
    world, client = with_lobby()
    bob = elsewhere(world)
    open_already = watch(bob, "bob")
    bob.submit(Kind.WATCH, "one", "", None, space="lobby", principal="bob@acme")
    bob.node.core.clients.close_stream(bob.number)
    world.run(200)
    heard = view(client)["heard"]
    assert count_arrivals(heard)[name_of(bob, open_already, "bob")] == 1
    assert view(client)["here"] == []


def test_a_watch_that_is_not_open_yet_ends_with_its_stream() -> None:
    """Opened later it would be a viewer whom nobody ends, and a connection that never goes."""
    world, client = with_lobby()
    leader = leader_of(world)
    late = world.client(leader.name)
    late.submit(Kind.WATCH, "one", "", None, space="lobby", principal="bob@acme")
    late.node.core.clients.close_stream(late.number)
    world.run(200)
    assert view(client)["here"] == []
    assert len(leader.core.replicas[leader.core.routing.shard_of("lobby", "one")].fanout) == 0


@pytest.mark.parametrize(
    ("who", "reason"), [("bob", "HANDLER_REFUSED"), ("buggy", "HANDLER_FAILED"), ("eve", "PERMISSION_DENIED")]
)
def test_a_refused_connect_rejects_the_watch_and_leaves_no_state(who: str, reason: str) -> None:
    world, client = lobbies()
    send(client, "ban", agent="eve")
    if who == "bob":
        send(client, "close")
    before = view(client)
    guest = elsewhere(world)
    number = watch(guest, who)
    failure = failure_of(guest.reply_to(number))
    assert failure.reason == reason
    if who == "bob":
        assert failure.details["name"] == "Full"
    world.run(100)
    assert view(client) == before
    assert guest.deltas == []
    assert len(set(world.records("one", "lobby"))) == 1


def test_a_refused_watch_is_not_opened_by_its_retry() -> None:
    """The refusal is on its way when the client asks again, and the document lets it in: nobody would ever end that watch."""
    world, client = lobbies()
    send(client, "close")
    guest = elsewhere(world)
    world.delay_ms = lambda sender, receiver, lane: 50.0 if receiver == guest.node.name else 0.0
    number = guest.submit(Kind.WATCH, "one", "", None, space="lobby", principal="bob@acme")
    world.run(30)
    send(world.client(leader_of(world).name), "reopen")
    again = guest.operation(Kind.WATCH, "one", "", None, space="lobby", principal="bob@acme")
    guest.submit_all(msgspec.structs.replace(again, id=number))
    world.run(500)
    (reply,) = guest.replies[number]
    assert failure_of(reply).reason == "HANDLER_REFUSED"
    assert view(client)["here"] == []


def test_a_gate_that_closes_ends_the_watch_and_so_the_connection() -> None:
    world, client = lobbies()
    bob = elsewhere(world)
    number = watch(bob, "bob")
    send(client, "ban", agent="bob")
    world.run(100)
    assert failure_of(bob.deltas[-1]).reason == "PERMISSION_DENIED"
    name = name_of(bob, number, "bob")
    assert view(client)["heard"] == [f"+{name}", f"-{name}"]


def test_a_failing_disconnect_is_reported_to_operators_and_the_connection_is_gone() -> None:
    world, _ = lobbies()
    bob = elsewhere(world)
    number = watch(bob, "clumsy")
    unwatch(bob, number)
    world.run(100)
    leader = leader_of(world)
    assert [(one.channel, one.sender) for one in leader.failures] == [("-disconnect", "clumsy@acme")]
    live = leader.core.replicas[leader.core.routing.shard_of("lobby", "one")].cache.get("lobby", "one")
    assert live.instance is not None
    assert live.instance.connections == {}


@pytest.mark.parametrize("saved", [True, False])
def test_a_leader_change_disconnects_only_the_watches_that_do_not_resume(saved: bool) -> None:
    world, client = with_lobby(checkpoints=saved)
    dying = leader_of(world)
    stays, leaves = elsewhere(world), world.client(dying.name)
    staying, leaving = watch(stays, "bob"), watch(leaves, "eve")
    world.run(7_000 if saved else 200)
    dying.crash()
    world.run_until(lambda: world.settled_without(dying))
    client = stays
    heard = [f"+{name_of(stays, staying, 'bob')}", f"+{name_of(leaves, leaving, 'eve')}"]
    world.run(GRACE_MS // 2)
    assert view(client)["heard"] == heard, "who is lost may come back"
    world.run(GRACE_MS)
    assert view(client)["heard"] == [*heard, f"-{name_of(leaves, leaving, 'eve')}"]
    assert view(client)["here"] == [name_of(stays, staying, "bob")]
    world.run(2 * GRACE_MS)
    assert len(view(client)["heard"]) == 3


def test_a_dead_gateway_is_distinguished_from_a_briefly_partitioned_one() -> None:
    world, client = with_lobby()
    leader = leader_of(world)
    client = world.client(leader.name)
    others = [node for node in world.nodes.values() if node is not leader]
    dies, blinks = (world.client(node.name) for node in others)
    dying, blinking = watch(dies, "eve"), watch(blinks, "bob")
    heard = view(client)["heard"]
    for one, other in ((leader, others[1]), (others[1], leader)):
        one.core.network.on_disconnected(other.name, False, world.now_ms)
        one.core.network.on_connected(other.name, world.now_ms)
    others[0].crash()
    world.run(GRACE_MS - 500)
    assert view(client)["heard"] == heard
    world.run(1_000)
    assert view(client)["heard"] == [*heard, f"-{name_of(dies, dying, 'eve')}"]
    assert view(client)["here"] == [name_of(blinks, blinking, "bob")]


@pytest.mark.extended
def test_no_connection_remains_in_unloaded_documents_after_all_nodes_crash() -> None:
    world, client = lobbies(cache_bytes_max=1, compaction=CompactionConfig(every_entries=8, kept_entries=2))
    keys = [f"d{number}" for number in range(90)]
    for key in keys:
        number = watch(client, "bob", key)
        assert client.reply_to(number).failure is None
    world.run(6_000)
    world.restart_all()
    world.run_until(world.settled)
    client = world.client("n2")
    assert [view(client, key)["here"] != [] for key in keys] == [True] * 90
    world.run(GRACE_MS + 3_000)
    assert [view(client, key)["here"] for key in keys] == [[]] * 90
    assert [len(view(client, key)["heard"]) for key in keys] == [2] * 90


def test_a_deleted_document_sees_no_disconnects_and_a_recreated_one_only_new_connects() -> None:
    world, client = lobbies()
    bob = elsewhere(world)
    watch(bob, "bob")
    assert client.insist(Kind.DELETE, "one", space="lobby").failure is None
    world.run(100)
    assert failure_of(bob.deltas[-1]).reason == "DOCUMENT_DELETED"
    assert client.insist(Kind.CREATE, "one", "", {}, space="lobby").failure is None
    world.run(2 * GRACE_MS)
    assert view(client)["heard"] == []
    number = watch(bob, "bob")
    assert view(client)["heard"] == [f"+{name_of(bob, number, 'bob')}"]


def test_a_new_connect_handler_sees_existing_viewers_and_can_refuse_them() -> None:
    world, client = lobbies(DEAF)
    guests = [elsewhere(world), elsewhere(world)]
    numbers = [watch(guest, who) for guest, who in zip(guests, ("bob", "buggy"), strict=True)]
    assert view(client)["heard"] == []
    client.deploy("lobby", from_source(SOURCE.replace('on_missing="create"', 'on_missing="create", version=2')).encode())
    send(client, "note", text="touched")
    world.run(200)
    name = name_of(guests[0], numbers[0], "bob")
    assert view(client)["here"] == [name]
    assert failure_of(guests[1].deltas[-1]).reason == "HANDLER_FAILED"
    unwatch(guests[0], numbers[0])
    world.run(100)
    assert view(client)["heard"] == [f"+{name}", f"-{name}"]
    client.deploy("lobby", from_source(DEAF.replace('on_missing="create"', 'on_missing="create", version=3')).encode())
    watch(guests[0], "bob")
    world.run(100)
    assert len(view(client)["heard"]) == 2


def test_a_snapshot_includes_connections_and_their_pending_checks() -> None:
    world, client = with_lobby(compaction=CompactionConfig(every_entries=8, kept_entries=2, lagging_entries=4))
    leader = leader_of(world)
    behind = next(node for node in world.nodes.values() if node is not leader)
    client = world.client(leader.name)
    behind.crash()
    number = watch(client, "bob")
    for place in range(60):
        send(client, "note", text=str(place))
    world.run(6_000)
    behind.boot()
    world.run_until(lambda: len(set(world.records("one", "lobby"))) == 1 and len(world.records("one", "lobby")) == 3)
    shard = behind.core.routing.shard_of("lobby", "one")
    world.run(6_000)
    assert behind.core.replicas[shard].cache.list_connected(b"", 9) == [b"lobby\0one"]
    name = name_of(client, number, "bob")
    world.run_until(lambda: behind.core.replicas[shard].cache.get("lobby", "one").record() in world.records("one", "lobby"))
    leader.core.replica_set.changes.transfer(shard, behind.name, world.now_ms)
    world.run_until(lambda: behind.core.replicas[shard].serves)
    leader.crash()
    client = world.client(behind.name)
    world.run(GRACE_MS + 1_000)
    assert view(client)["heard"] == [f"+{name}", f"-{name}"]


def test_a_reused_watch_id_is_a_new_connection() -> None:
    world, client = with_lobby()
    bob = elsewhere(world)
    number = watch(bob, "bob")
    opening = bob.operation(Kind.WATCH, "one", "", None, space="lobby", principal="bob@acme")
    unwatch(bob, number)
    opening.id = number
    bob.submit_all(opening)
    world.run(200)
    name = name_of(bob, number, "bob")
    assert view(client)["heard"] == [f"+{name}", f"-{name}", f"+{name}"]
    assert view(client)["here"] == [name]


def test_a_watch_also_ends_at_a_gateway_that_cannot_reach_the_leader() -> None:
    """The leader hears the gateway all the while, and would go on for nobody."""
    world, client = with_lobby()
    leader, bob = leader_of(world), elsewhere(world)
    number = watch(bob, "bob")
    world.cut = {(leader.name, bob.node.name)}
    world.run_until(lambda: leader.name in bob.node.core.liveness.silent)
    unwatch(bob, number)
    world.run(50)
    world.cut = set()
    world.run_until(lambda: leader_of(world) is leader)
    world.run(500)
    assert view(client)["here"] == []


@pytest.mark.parametrize("seed", seeds(share(range(SEEDS), 1)))
def test_after_random_faults_the_document_knows_exactly_its_viewers(seed: int) -> None:
    world, client = with_lobby(seed=seed, compaction=SHORT_LOGS, cache_bytes_max=1 << 24 if seed % 2 else 16_000)
    guests = [Guest(world, number) for number in range(5)]
    Storm(world).passes(guests, STEPS)
    guests[-1].leave()
    there = guests[:-1]
    client = world.client("n2")

    def agreed() -> bool:
        world.run(200)
        for guest in there:
            super(Guest, guest).step()
        here = [guest.connection for guest in there if guest.client is not None]
        return len(here) == len(there) and sorted(view(client)["here"]) == sorted(here)

    world.run_until(agreed, within_ms=60_000)
    shown = view(client)
    came = count_arrivals(shown["heard"])
    assert sum(came.values()) > len(guests)
    world.run(2 * GRACE_MS)
    assert view(client)["heard"] == shown["heard"], "nobody comes or goes any more"
    world.run_until(lambda: len(set(world.records("one", "lobby"))) == 1)
    live = leader_of(world).core.replicas[world.shard_of("one", "lobby")].cache.get("lobby", "one")
    assert live.id == DocumentId("lobby", "one")
    assert live.instance is not None
    assert sorted(live.instance.connections) == sorted(shown["here"])


def test_a_pending_watch_is_not_opened_if_its_gateway_goes_silent(monkeypatch: pytest.MonkeyPatch) -> None:
    world, _ = with_lobby()
    leader = leader_of(world, "one")
    client, bob = world.client(leader.name), elsewhere(world)
    gateway = world.others(leader)[0]
    with monkeypatch.context() as patch:
        patch.setattr(Connections, "take_jobs", lambda *given: [])
        patch.setattr(Connections, "urgent", False)
        patch.setattr(Connections, "deadline_ms", math.inf)
        number = bob.submit(Kind.WATCH, "one", space="lobby", principal="bob@acme")
        world.run(100)
        world.run(2_000, without=gateway)
    client.submit(Kind.READ, "one", space="lobby")  # so that the leader looks at its shard again
    world.run(GRACE_MS + 1_000, without=gateway)
    live = leader.core.replicas[world.shard_of("one", "lobby")].cache.get("lobby", "one")
    assert not live.instance.connections
    assert bob.reply_to(number).failure is None, "the gateway opens it again when it is back"
    assert len(view(client)["here"]) == 1


@pytest.mark.parametrize("late_ms", [0, 500], ids=["in the turn that notices the silence", "later"])
def test_a_watch_that_arrives_when_its_gateway_is_silent_is_not_opened(late_ms: int) -> None:
    """Silence is noticed only once, so nothing would end this watch."""
    world, _ = with_lobby()
    leader = leader_of(world, "one")
    gateway = world.others(leader)[0]
    world.run(100)
    liveness = leader.core.liveness
    world.run(20, without=gateway)
    silent_ms = liveness.heard_ms(gateway.name) + leader.core._config.election_timeout_ms
    world.run(silent_ms - world.now_ms - 2 * STEP_MS + late_ms, without=gateway)
    assert (gateway.name in liveness.silent) == bool(late_ms)
    world.now_ms += 2 * STEP_MS
    watch = world.client(gateway.name).operation(Kind.WATCH, "one", space="lobby", principal="bob@acme")
    shard = world.shard_of("one", "lobby")
    leader.receive(gateway.name, Lane.RAFT, ForwardItem(shard, 7, [watch]))
    leader.turn()
    world.run(GRACE_MS + 1_000, without=gateway)
    assert not leader.core.replicas[shard].cache.get("lobby", "one").instance.connections


def test_a_watch_ends_also_at_an_earlier_leader_that_never_answered() -> None:
    """The request is delayed, and arrives when that node leads again."""
    world, _ = with_lobby()
    first, shard = leader_of(world), world.shard_of("one", "lobby")
    gateway, second = world.others(first)
    slow = (gateway.name, first.name, Lane.RAFT)
    world.delay_ms = lambda *link: 1_000.0 if link == slow else 0.0
    bob = world.client(gateway.name)
    number = bob.submit(Kind.WATCH, "one", space="lobby", principal="bob@acme")
    world.run(5)
    first.core.replica_set.changes.transfer(shard, second.name, world.now_ms)
    assert bob.reply_to(number).failure is None
    unwatch(bob, number)
    world.run(50)
    second.core.replica_set.changes.transfer(shard, first.name, world.now_ms)
    world.run(1_500)
    assert leader_of(world) is first
    assert view(world.client(first.name))["here"] == []


def test_a_watch_whose_document_is_deleted_in_the_entry_of_its_connect_leaves_nothing() -> None:
    """A shard has a limited number of slots for pending watches."""
    world, _ = with_lobby()
    leader = leader_of(world)
    client = world.client(leader.name)
    request_tracker = leader.core.replicas[world.shard_of("one", "lobby")].request_tracker
    number = client.submit(Kind.WATCH, "one", space="lobby", principal="bob@acme")
    world.run_until(lambda: request_tracker.has_connection_news)
    client.submit(Kind.DELETE, "one", space="lobby")
    assert failure_of(client.reply_to(number)).reason == "DOCUMENT_DELETED"
    world.run(GRACE_MS + 100)
    assert not request_tracker.watched


def test_a_new_connect_handler_does_not_see_viewers_of_a_silent_gateway() -> None:
    """The silence is noticed before the document has a connect handler."""
    world, _ = with_lobby(source=DEAF)
    leader = leader_of(world)
    client, bob = world.client(leader.name), elsewhere(world)
    names = [name_of(each, watch(each, "bob"), "bob") for each in (client, bob)]
    bob.node.paused_until_ms = math.inf
    world.run(2_000)
    code = from_source(SOURCE.replace('on_missing="create"', 'on_missing="create", version=2')).encode()
    assert client.decide("deploy", space="lobby", bundle=base64.b64encode(code).decode()).failure is None
    world.run(GRACE_MS + 1_000)
    assert view(client)["here"] == names[:1]
    bob.node.paused_until_ms = 0.0
    world.run(1_000)
    assert view(client)["here"] == names


@pytest.mark.parametrize("grants", [False, True], ids=["none comes", "some comes when the shard is idle"])
def test_a_gate_that_closes_ends_the_connection_of_a_viewer_who_has_no_credit(grants: bool) -> None:
    """The gate check does not wait for the next grant of credit."""
    world, client = with_lobby()
    bob = elsewhere(world)
    number = watch(bob, "bob", credit=1)
    send(client, "ban", agent="bob")
    world.run(8_000)
    if grants:
        bob.node.core.clients.streams.grant(bob.number, number, 1 << 20)
    world.run(1_000)
    assert failure_of(bob.deltas[-1]).reason == "PERMISSION_DENIED"
    live = leader_of(world).core.replicas[world.shard_of("one", "lobby")].cache.get("lobby", "one")
    assert not live.instance.connections, "a read would have made the leader look"


def test_a_new_connect_handler_sees_a_viewer_across_a_leadership_transfer() -> None:
    """Raft refuses the connect during the transfer, which then fails."""
    world, _ = with_lobby(source=DEAF)
    leader, shard = leader_of(world), world.shard_of("one", "lobby")
    client, heir = world.client(leader.name), world.others(leader)[0]
    name = name_of(client, watch(client, "bob"), "bob")
    code = from_source(SOURCE.replace('on_missing="create"', 'on_missing="create", version=2')).encode()
    request = {"space": "lobby", "bundle": base64.b64encode(code).decode()}
    client.submit(Kind.SEND, SYSTEM_KEY, "deploy", request, space=SYSTEM_SPACE, principal=str(OPERATOR))
    world.run_until(lambda: leader.core.replicas[shard].request_tracker.has_connection_news)
    world.cut_off(heir.name)
    leader.core.replica_set.changes.transfer(shard, heir.name, world.now_ms)
    world.run(2_000)
    assert leader_of(world) is leader
    assert view(client)["here"] == [name]
