"""Tests for one client that acts for many users, who have separate sessions but share connections."""

from __future__ import annotations

import asyncio
import gc

import pytest

from cluster.client import Client, connect
from cluster.client.connection import pool, token_refresh, users
from cluster.errors import (
    Applied,
    ConfigurationInvalid,
    InvalidName,
    OutcomeUnknown,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)
from cluster.foundation.session.operations import Kind
from cluster.router.grpc import shared_stream
from cluster.router.server import Gateway
from tests.client.cluster_of_gateways import Relay, gateways
from tests.client.connection.servers import QUICK, SHOP, nodes, shop
from tests.client.secure_gateway import secure_gateway
from tests.router.serving import eventually


async def say(client: Client, user: int) -> int:
    """Have a user send a message. Returns the index of the document afterwards."""
    return (await client.acting_as(f"u{user}@acme").send("text", "a", "echo", b"%d" % user)).position.index


@pytest.mark.slow
async def test_users_share_one_connection_but_keep_their_identities() -> None:
    async with shop() as (cluster, relay, client):
        assert sorted(await asyncio.gather(*(say(client, user) for user in range(200)))) == list(range(2, 202))
        assert relay.connections == 1
        assert len(cluster.running[0].clients) == 201
        cluster.backend.seen.clear()
        await say(client, 7)
        await client.send("text", "a", "echo")
        assert [operation.principal for operation in cluster.backend.seen] == ["u7@acme", SHOP]


@pytest.mark.slow
async def test_a_users_operations_stay_ordered_even_if_its_client_is_unreferenced() -> None:
    async with shop() as (_, _, client):
        gc.disable()
        pending = [client.acting_as("ann@acme").send_nowait("text", "a", "echo", b"%d" % n) for n in range(50)]
        gc.enable()
        gc.collect()
        assert [(await each).position.index for each in pending] == list(range(2, 52))
        adding = [client.acting_as("ann@acme").document("text", "a").add("echo") for _ in range(50)]
        assert {(await each).value["by"] for each in adding} == {50}, "they were merged"


async def test_a_user_watches_reads_and_lists_in_their_own_name() -> None:
    async with shop() as (cluster, relay, client):
        ann = client.acting_as("ann@acme")
        cluster.backend.seen.clear()
        assert [key async for key, _ in ann.list("text")] == ["a"]
        assert len(cluster.running[0].clients) == 1, "single calls need no session"
        async with ann.watch("text", "a") as watch:
            await anext(watch)
            await say(client, 1)
            assert (await anext(watch)).view["count"] == 1
        assert (await ann.read("text", "a")).value["count"] == 1
        own = [operation.kind for operation in cluster.backend.seen if operation.principal == "ann@acme"]
        assert own == [Kind.LIST, Kind.WATCH, Kind.UNWATCH, Kind.READ]
        assert relay.connections == 1


def streams(gateway: Gateway) -> tuple[int, int]:
    """How many streams sessions have there: those of one session, and those of many users."""
    return len(gateway._documents.sessions), len(gateway._documents._shared)


@pytest.mark.slow
async def test_all_users_share_one_stream_which_ends_with_the_last_of_them(monkeypatch: pytest.MonkeyPatch) -> None:
    async with shop() as (cluster, _, client):
        await asyncio.gather(*(say(client, user) for user in range(500)))
        assert streams(cluster.running[0]) == (1, 1)
        assert len(cluster.running[0].clients) == 501
        monkeypatch.setattr(users, "IDLE_S", 0.01)
        for user in list(client._users._awake):
            user._look(user._uses)
        await eventually(lambda: streams(cluster.running[0]) == (1, 0))
        assert await say(client, 7) == 502


async def test_an_unread_watch_blocks_no_other_user() -> None:
    async with shop() as (_, _, client):
        slow, quick = client.acting_as("slow@acme").watch("text", "a"), client.acting_as("quick@acme").watch("text", "a")
        text = b'"%b"' % (b"x" * 60_000)
        for count in range(1, 40):  # many times what may be on its way to a watch
            await client.acting_as("bob@acme").send("text", "a", "echo", text)
            while quick.view is None or quick.view["count"] < count:
                await anext(quick)
        while slow.view is None or slow.view["count"] < 39:
            await anext(slow)


@pytest.mark.extended
async def test_a_gateway_that_dies_under_500_users_costs_no_message() -> None:
    async with gateways(2) as cluster, Relay(cluster.addresses[0]) as relay:
        addresses = (relay.address, cluster.addresses[1])
        async with connect(*addresses, principal=SHOP, settings=QUICK, in_order=True) as client:
            await client.create("text", "a")
            await asyncio.gather(*(say(client, user) for user in range(500)))
            acting = [client.acting_as(f"u{user}@acme") for user in range(500)]
            watches = [user.watch("text", "a") for user in acting[:50]]
            for watch in watches:
                await anext(watch)
            cluster.backend.lose_replies = 400
            pending = [[user.send_nowait("text", "a", "echo", b"%d" % n) for n in range(3)] for user in acting]
            await eventually(lambda: cluster.backend.lose_replies == 0)
            await relay.__aexit__()
            places = [[(await each).position.index for each in own] for own in pending]
            assert all(own == sorted(own) for own in places), "each user's messages have their order"
            assert sorted(place for own in places for place in own) == list(range(502, 2002)), "each counted once"
            for watch in watches:
                while watch.view["count"] < 2000:
                    await anext(watch)
            assert streams(cluster.running[1])[1] == 1
            assert streams(cluster.running[1])[0] <= 2, "the client's own, and of the user who found out"


async def test_users_beyond_the_limit_of_a_connection_get_more_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    """The gateway would leave the others waiting, without a word."""
    monkeypatch.setattr(pool, "STREAMS_MAX", 10)
    async with shop() as (cluster, relay, client):
        cluster.backend.mute = True
        busy = [asyncio.ensure_future(anext(client.acting_as(f"u{n}@acme").watch("text", "a"))) for n in range(34)]
        await eventually(lambda: cluster.backend.submitted == 1 + 34)
        assert relay.connections == 4, "35 streams, with that of the client itself"
        assert max(line.streams for line in client._connection.lines._lines) == 10
        for each in busy:
            each.cancel()


async def test_overflow_from_a_connection_goes_to_the_next_gateway(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pool, "STREAMS_MAX", 10)
    async with gateways(3) as cluster, connect(*cluster.addresses, principal=SHOP) as client:
        await client.create("text", "a")
        for user in range(59):
            await say(client, user)
        assert [len(gateway.clients) for gateway in cluster.running] == [20, 20, 20]


async def test_streams_of_idle_users_close_and_reopen(monkeypatch: pytest.MonkeyPatch) -> None:
    async with shop() as (cluster, relay, client):
        ann = client.acting_as("ann@acme")
        monkeypatch.setattr(users, "IDLE_S", 0.01)
        assert (await ann.send("text", "a", "echo", b"1")).position.index == 2
        for index in (3, 4):
            await eventually(lambda: len(cluster.running[0].clients) == 1)
            assert (await ann.send("text", "a", "echo", b"1")).position.index == index, "it is the same session"
        assert len([session for session in cluster.backend.documents["text", "a"].sessions if session]) == 2
        async with ann.watch("text", "a") as watch:
            await anext(watch)
            await asyncio.sleep(0.05)  # several times as long as an idle stream stays
            await client.send("text", "a", "echo", b"9")
            assert (await anext(watch)).view["last"] == 9
            assert len(cluster.running[0].clients) == 2, "who watches is not idle"
        assert relay.connections == 1


@pytest.mark.slow
async def test_unreferenced_users_are_released(monkeypatch: pytest.MonkeyPatch) -> None:
    """A web application has new ones all the time."""
    monkeypatch.setattr(users, "IDLE_S", 0.01)
    async with shop() as (_, _, client):
        kept = client.acting_as("u0@acme")
        await asyncio.gather(*(say(client, user) for user in range(50)))
        known = client._users._known

        def forgotten() -> bool:
            gc.collect()
            return len(known) == 1

        await eventually(forgotten)
        assert known["u0@acme", None] is kept._connection


@pytest.mark.slow
async def test_a_connection_that_fails_under_many_users_costs_few_new_ones_and_no_message() -> None:
    async with shop() as (cluster, relay, client):
        await asyncio.gather(*(say(client, user) for user in range(150)))
        watches = [client.acting_as(f"u{user}@acme").watch("text", "a") for user in range(50)]
        for watch in watches:
            await anext(watch)
        cluster.backend.lose_replies = 40  # of all: a user whose answer outruns the cut has no reason to come back
        pending = [client.acting_as(f"u{user}@acme").send_nowait("text", "a", "echo", b"7") for user in range(30, 70)]
        await eventually(lambda: cluster.backend.documents["text", "a"].count == 190)
        relay.cut()
        assert sorted([(await each).position.index for each in pending]) == list(range(152, 192))
        assert cluster.backend.documents["text", "a"].count == 190, "each counted once"
        await client.send("text", "a", "echo", b"8")
        for watch in watches:
            while watch.view["last"] != 8:
                assert not (await anext(watch)).reset
        assert relay.connections < 10
        assert len(cluster.running[0].clients) == 71, "80 users had nothing to do"


async def test_users_fail_over_together_when_their_gateway_is_lost() -> None:
    async with gateways(3) as cluster, connect(*cluster.addresses, principal=SHOP, settings=QUICK) as client:
        await client.create("text", "a")
        await asyncio.gather(*(say(client, user) for user in range(30)))
        await cluster.stop(cluster.addresses.index(client.address))
        assert sorted(await asyncio.gather(*(say(client, user) for user in range(30)))) == list(range(32, 62))
        left = [client.acting_as(f"u{user}@acme").address for user in range(30)]
        assert client.address in left
        assert len(client._connection.lines._lines) <= 2


async def test_only_the_user_whose_document_is_led_elsewhere_is_redirected() -> None:
    async with nodes(2) as (backends, addresses), connect(addresses[0], principal=SHOP, settings=QUICK) as client:
        for key in ("a", "b"):
            await client.create("text", key)
        ann, bob = client.acting_as("ann@acme"), client.acting_as("bob@acme")
        await asyncio.gather(ann.read("text", "a"), bob.read("text", "b"))
        backends[0].away["a"] = addresses[1]
        assert (await ann.send("text", "a", "echo", b"1")).position.index == 2
        assert (await bob.send("text", "b", "echo", b"1")).position.index == 2
        assert (ann.address, bob.address, client.address) == (addresses[1], addresses[0], addresses[0])
        backends[0].away[""] = addresses[1]  # a listing is of no document
        assert [key async for key, _ in bob.list("text")] == ["a", "b"]


async def test_a_user_of_a_load_balancer_gets_another_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    """Over the old one the stream would be at the same gateway again, and be asked to leave again."""
    monkeypatch.setattr(shared_stream, "MOVING_S", 0.01)
    async with shop() as (cluster, relay, client):
        before = set(cluster.running[0].clients)
        async with client.acting_as("ann@acme").watch("text", "a") as watch:
            await anext(watch)
            (asked,) = set(cluster.running[0].clients) - before
            asked.send_on(relay.address)
            await eventually(lambda: relay.connections == 2)
            await client.send("text", "a", "echo", b"1")
            assert not (await anext(watch)).reset


async def test_users_end_with_their_client() -> None:
    async with gateways() as cluster:
        async with connect(cluster.addresses[0], principal=SHOP) as client:
            await client.create("text", "a")
            ann, bob, eve = (client.acting_as(f"{name}@acme") for name in ("ann", "bob", "eve"))
            watch = ann.watch("text", "a")
            await anext(watch)
            await bob.read("text", "a")
            cluster.backend.mute = True
            before = cluster.backend.submitted
            pending = bob.send_nowait("text", "a", "echo")
            await eventually(lambda: cluster.backend.submitted > before)
        with pytest.raises(OutcomeUnknown):
            await pending
        assert await anext(watch, None) is None
        for user in (ann, bob, eve):
            with pytest.raises(Unavailable, match="the client was closed"):
                await user.send("text", "a", "echo")
        with pytest.raises(Unavailable, match="the client was closed"):
            client.acting_as("new@acme")
        await eventually(lambda: not cluster.running[0].clients)


async def test_only_the_rejected_user_gets_the_rejection() -> None:
    async with shop() as (cluster, relay, client):
        stranger = client.acting_as("document:chat/lobby@moot")
        before = cluster.backend.submitted
        with pytest.raises(Unauthenticated) as raised:
            await asyncio.wait_for(stranger.send("text", "a", "echo"), 10)
        assert (raised.value.applied, cluster.backend.submitted) == (Applied.NO, before)
        assert await say(client, 1) == 2
        assert (await client.read("text", "a")).value["count"] == 1
        assert relay.connections == 1


async def test_users_of_a_secure_cluster_bring_their_own_tokens() -> None:
    """When those of a user and of the client itself have expired, the others go on."""
    async with secure_gateway() as gateway, connect(gateway.address, token=gateway.token(), ca=gateway.ca) as client:
        await client.create("text", "a")
        passing, lasting = gateway.token("ann@staff", 600), gateway.token("bob@staff", 6000)
        ann, bob = client.acting_as(token=passing), client.acting_as(token=lasting)
        await asyncio.gather(ann.send("text", "a", "echo", b"1"), bob.send("text", "a", "echo", b"1"))
        assert {operation.principal for operation in gateway.backend.seen} == {"alice@staff", "ann@staff", "bob@staff"}
        assert client.acting_as(token=passing)._connection is ann._connection

        gateway.ahead_s = 1000
        for proof in list(gateway.identity.streams):
            if proof.caller.principal != "bob@staff":
                proof._expire()
        await eventually(lambda: (ann.address, client.address) == ("", ""))
        for expired in (ann, client, client.acting_as(token=passing)):
            with pytest.raises(Unauthenticated, match="expired") as raised:
                await asyncio.wait_for(expired.send("text", "a", "echo", b"1"), 10)
            assert raised.value.applied is Applied.NO
        assert (await bob.send("text", "a", "echo", b"1")).position.index == 4
        assert [key async for key, _ in bob.list("text")] == ["a"]


async def test_a_forged_token_is_refused_to_its_user_alone() -> None:
    async with secure_gateway() as gateway, connect(gateway.address, token=gateway.token(), ca=gateway.ca) as client:
        await client.create("text", "a")
        ann = client.acting_as(token=gateway.token("ann@staff"))
        head, claims, _ = gateway.token("bob@staff").split(".")
        forged = client.acting_as(token=".".join((head, claims, gateway.token("eve@staff").rpartition(".")[2])))
        pending = [ann.send_nowait("text", "a", "echo", b"%d" % n) for n in range(10)]
        with pytest.raises(Unauthenticated) as raised:
            await forged.send("text", "a", "echo", b"99")
        assert raised.value.applied is Applied.NO
        assert [(await each).position.index for each in pending] == list(range(2, 12))
        assert {operation.principal for operation in gateway.backend.seen} == {"alice@staff", "ann@staff"}


async def test_a_delegate_acts_for_the_users_of_its_authority_by_its_own_token() -> None:
    asked = []

    def token() -> str:
        asked.append("token")
        return gateway.token("shop@acme", 600 + len(asked))

    async with secure_gateway() as gateway, connect(gateway.address, token=token, ca=gateway.ca) as client:
        await client.acting_as("ann@acme").create("text", "a")
        await asyncio.gather(*(say(client, user) for user in range(20)))
        assert {operation.principal for operation in gateway.backend.seen} == {
            "ann@acme",
            *(f"u{user}@acme" for user in range(20)),
        }
        assert asked == ["token"]
        assert [key async for key, _ in client.acting_as("ann@acme").list("text")] == ["a"]
        for stranger in ("olga@staff", "shop@acme"):
            with pytest.raises(PermissionDenied) as raised:
                await client.acting_as(stranger).send("text", "a", "echo")
            assert raised.value.applied is Applied.NO
        assert await say(client, 7) == 22
        by_mail = await client.acting_as("ann@example.com@acme").send("text", "a", "echo")
        assert by_mail.position.index == 23, "a user may be called by a mail address"
        with pytest.raises(ConfigurationInvalid, match="ASCII"):
            client.acting_as("jürgen@acme")

    async with secure_gateway() as gateway, connect(gateway.address, token=gateway.token(), ca=gateway.ca) as client:
        with pytest.raises(Unauthenticated, match="only delegates"):
            await client.acting_as("ann@acme").send("text", "a", "echo")


async def test_the_token_of_a_user_is_renewed_like_that_of_a_client(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(token_refresh, "RENEWED_AT", 0.0)
    monkeypatch.setattr(token_refresh, "PAUSE_S", 0.001)
    async with secure_gateway() as gateway, Relay(gateway.address) as relay:
        made = []

        async def token() -> str:
            made.append(gateway.token("ann@staff", 600 + len(made)))
            return made[-1]

        async with connect(relay.address, token=gateway.token(), ca=gateway.ca) as client:
            await client.create("text", "a")
            ann = client.acting_as(token=token)
            async with ann.watch("text", "a") as watch:
                await anext(watch)
                await eventually(lambda: len(made) > 5)
                await client.send("text", "a", "echo", b"1")
                assert (await anext(watch)).view["count"] == 1
        assert relay.connections == 1


async def test_a_principal_and_a_token_are_not_interchangeable() -> None:
    async with secure_gateway() as gateway, connect(gateway.address, token=gateway.token(), ca=gateway.ca) as client:
        with pytest.raises(ConfigurationInvalid, match=r"acting_as\(token=...\)"):
            client.acting_as()
        with pytest.raises(ConfigurationInvalid, match="printable ASCII"):
            client.acting_as(token="not a token")
    async with gateways() as cluster, connect(cluster.addresses[0], principal=SHOP) as client:
        with pytest.raises(ConfigurationInvalid, match=r"acting_as\(principal\)"):
            client.acting_as(token="eyJ.x.y")
        with pytest.raises(InvalidName):
            client.acting_as("ann")
        with pytest.raises(ConfigurationInvalid):
            client.acting_as()
