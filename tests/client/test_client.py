"""Tests for the Python client against real gateways: its calls, its errors, and the order of operations."""

from __future__ import annotations

import asyncio
import copy
import gc
import time
import weakref
from types import SimpleNamespace

import pytest
from google.protobuf.message import Message

from cluster.client import Client, Consistency, Refusal, Settings, connect
from cluster.client.connection.driver import Connection
from cluster.documents.state import StaleEdit
from cluster.errors import (
    Applied,
    ClusterError,
    ConfigurationInvalid,
    DocumentExists,
    HandlerFailed,
    HandlerRefused,
    InvalidName,
    InvalidRequest,
    LeaderOutOfReach,
    OutcomeUnknown,
    Overloaded,
    TooLarge,
    Unauthenticated,
    Unavailable,
    UnknownDocument,
    UnknownSpace,
)
from cluster.foundation.session.forgotten_keys import KEPT_MS
from cluster.foundation.session.operations import Failure, Kind
from cluster.ids import Position
from cluster.v1 import admin_pb2
from tests.client.cluster_of_gateways import Relay, gateways
from tests.router.serving import eventually

ALICE = "alice@acme"
PATIENT = Settings(backoff_min_ms=1, backoff_max_ms=20)


async def test_create_send_read_and_delete_a_document() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        created = await client.create("text", "a", {"title": "x"})
        assert (created.position, created.value) == (Position(1, 1), {"title": "x"})
        sent = await client.send("text", "a", "echo", {"n": 1})
        assert (sent.position, sent.value, sent.payload) == (Position(1, 2), {"n": 1}, b'{"n":1}')
        read = await client.read("text", "a")
        assert (read.position, read.value) == (Position(1, 2), {"count": 1, "last": {"n": 1}})
        assert await client.delete("text", "a") == Position(1, 3)
        with pytest.raises(UnknownDocument):
            await client.read("text", "a")
        assert (await client.create("text", "a")).position.epoch == 2


async def test_an_idempotency_key_deduplicates_a_message_across_clients() -> None:
    async with gateways() as cluster:
        place = cluster.addresses[0]
        async with connect(place, principal=ALICE) as first, connect(place, principal=ALICE) as later:
            created = [await each.create("text", "a", {"n": 0}, idempotency_key="order-1") for each in (first, later)]
            assert [(each.position, each.value) for each in created] == [(Position(1, 1), {"n": 0})] * 2
            document = later.document("text", "a")
            sent = [
                await first.send("text", "a", "echo", {"n": 1}, idempotency_key="task-7"),
                await document.send("echo", {"n": 1}, idempotency_key=b"task-7"),
                await document.send("echo", {"n": 1}, idempotency_key="task-8"),
                await later.acting_as("ben@acme").send("text", "a", "echo", {"n": 1}, idempotency_key="task-7"),
            ]
            assert [(each.position.index, each.value) for each in sent] == [(n, {"n": 1}) for n in (2, 2, 3, 4)]

            for key in ("", 7):
                with pytest.raises(InvalidRequest, match="idempotency key"):
                    await document.send("echo", idempotency_key=key)
            with pytest.raises(TooLarge):
                await document.send("echo", idempotency_key="x" * 65)
            assert (await document.read()).value["count"] == 3


async def test_a_message_with_an_idempotency_key_is_repeated_until_its_outcome_is_known() -> None:
    async with (
        gateways() as cluster,
        Relay(cluster.addresses[0]) as relay,
        connect(relay.address, principal=ALICE, settings=PATIENT) as client,
    ):
        await client.create("text", "a")
        cluster.backend.lose_replies = 1
        sending = asyncio.ensure_future(client.send("text", "a", "echo", {"n": 1}, idempotency_key="task-7"))
        await eventually(lambda: cluster.backend.documents["text", "a"].count == 1)
        relay.cut()
        assert (await sending).position == Position(1, 2)
        assert (await client.read("text", "a")).value["count"] == 1


LOST = Unavailable("the connection was lost", applied=Applied.UNKNOWN)


def failing(monkeypatch: pytest.MonkeyPatch, *errors: ClusterError) -> list[Message]:
    """Let single calls fail with these, and from then on with the last one. Returns their requests."""
    requests: list[Message] = []

    async def call_once(client: Client, path: str, request: Message, *_: object) -> None:
        requests.append(request)
        raise copy.copy(errors[min(len(requests), len(errors)) - 1])

    monkeypatch.setattr(Client, "_call_once", call_once)
    return requests


@pytest.mark.parametrize(
    ("first", "later", "applied"),
    [
        (LOST, Unauthenticated(cause="expired"), Applied.UNKNOWN),
        (LeaderOutOfReach(applied=Applied.UNKNOWN), Unavailable(), Applied.UNKNOWN),
        (LeaderOutOfReach(), Unauthenticated(cause="expired"), Applied.NO),
        (LOST, DocumentExists(), Applied.UNKNOWN),  # the lost one may still come, behind a deletion
        (LOST, HandlerFailed(), Applied.NO),
    ],
)
async def test_a_write_reports_an_unknown_outcome_unless_its_document_responded(
    monkeypatch: pytest.MonkeyPatch, first: ClusterError, later: ClusterError, applied: Applied
) -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE, call_timeout_ms=300) as client:
        failing(monkeypatch, first, later)
        with pytest.raises(type(later)) as raised:
            await client.create("text", "a", idempotency_key="task-7")
        assert raised.value.applied is applied


@pytest.mark.parametrize("later", [LOST, Unavailable("no gateway is connected")])
async def test_an_indeterminate_write_is_not_retried_if_its_key_may_have_expired(
    monkeypatch: pytest.MonkeyPatch, later: ClusterError
) -> None:
    """However long the caller would wait: the repeat would run a second time."""
    clock = SimpleNamespace(s=0.0)
    ends_s: list[float] = []

    async def call_once(client: Client, path: str, request: Message, kind: object, metadata: object, timeout_s: float) -> None:
        ends_s.append(clock.s + timeout_s)
        raise copy.copy(later if len(ends_s) > 1 else LOST)

    async def sleep(seconds: float) -> None:
        clock.s += 20

    loop = SimpleNamespace(time=lambda: clock.s)
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE, call_timeout_ms=3_600_000) as client:
        with monkeypatch.context() as patch:
            patch.setattr(Client, "_call_once", call_once)
            patch.setattr("cluster.client.client.asyncio", SimpleNamespace(get_running_loop=lambda: loop, sleep=sleep))
            with pytest.raises(Unavailable) as raised:
                await client.create("text", "a", idempotency_key="task-7")
    assert raised.value.applied is Applied.UNKNOWN
    assert KEPT_MS - 10_000 < 1000 * max(ends_s[1:]) <= KEPT_MS + 1


async def test_finishing_an_ask_is_retried_with_the_same_idempotency_key(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the key, the retry would find the ask closed by the first attempt, and report that nothing happened."""
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        requests = failing(monkeypatch, LOST, UnknownDocument())
        with pytest.raises(UnknownDocument):
            await client.refuse("text", "a", "ask-1", "no idea")
        first, second = requests
        assert first.idempotency_key == second.idempotency_key != b""


async def test_a_refusal_under_an_idempotency_key_is_the_authors_error() -> None:
    class Closed(Exception):
        pass

    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE, refusals=[Closed]) as client:
        await client.create("text", "a")
        for _ in range(2):
            with pytest.raises(Closed) as raised:
                await client.send("text", "a", "refuse", b"7", idempotency_key="task-7")
            assert raised.value.args == (7,)
        with pytest.raises(Closed) as raised:
            await client.send("text", "a", "refuse", b'"%s"' % (b"x" * 20_000))
        with pytest.raises(Refusal, match="Too late") as refused:  # a gRPC status has no room for the arguments
            await client.send("text", "a", "refuse", b'"%s"' % (b"x" * 20_000), idempotency_key="task-8")
        assert refused.value.name == "Closed"


async def test_a_closed_client_leaves_no_connection_to_the_garbage_collector() -> None:
    """It may not run for minutes. Until then the gateway would hold the connection."""
    async with gateways() as cluster:
        gc.collect()
        gc.disable()
        try:
            async with connect(cluster.addresses[0], principal=ALICE) as client:
                await client.create("text", "a")
                channel = weakref.ref(client._connection.channel())
                assert channel() is not None
                async with client.watch("text", "a") as watch:
                    await anext(watch)
            await eventually(lambda: channel() is None)
        finally:
            gc.enable()


async def test_an_unreferenced_watch_ends() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        document = client.document("text", "a")
        await document.create()
        seen = []

        async def follow() -> None:
            async for change in document.watch():
                seen.append(change.view["count"])  # noqa: PERF401  each at once

        asyncio.ensure_future(follow())  # noqa: RUF006  it waits, and nobody but the client knows of it
        await eventually(lambda: seen == [0])
        for _ in range(3):
            async for _ in document.watch():
                break
        await anext(document.watch())
        document.watch()
        gc.collect()
        watchers = cluster.backend.documents["text", "a"].watchers
        await eventually(lambda: len(watchers) == 1)
        await document.send("echo", 1)
        await eventually(lambda: seen == [0, 1])


async def test_a_document_object_has_the_calls_of_the_client() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        document = client.document("text", "a")
        await document.create()
        assert await document.send_nowait("echo", b"5")
        assert (await document.send("echo", {"n": 2})).position.index == 3
        assert (await document.read(consistency=Consistency.ANY)).value["count"] == 2
        assert str(document.id) == "text/a"
        await document.delete()


async def test_operations_of_one_loop_iteration_are_sent_in_one_frame() -> None:
    """A frame has many operations, because a message on a stream costs a hundred times as much as an operation."""
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        await client.create("text", "a")
        cluster.backend.batches.clear()
        pending = [client.send_nowait("text", "a", "echo", b"%d" % number) for number in range(100)]
        answers = [await each for each in pending]
        assert list(cluster.backend.batches) == [100]
        assert [answer.position.index for answer in answers] == list(range(2, 102))


async def test_many_documents_share_one_stream() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        await asyncio.gather(*(client.create("text", f"k{number}") for number in range(50)))
        assert list(cluster.backend.batches) == [50]
        listed = [key async for key, _ in client.list("text", page_size=7)]
        assert listed == sorted(f"k{number}" for number in range(50))
        assert [key async for key, _ in client.list("text", "k1")] == ["k1", *(f"k1{number}" for number in range(10))]


async def test_a_declared_refusal_carries_its_name_and_arguments() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        await client.create("text", "a")
        with pytest.raises(HandlerRefused) as raised:
            await client.send("text", "a", "refuse", {"limit": 3})
        refusal = raised.value
        assert isinstance(refusal, Refusal)
        assert (refusal.name, refusal.arguments, refusal.message) == ("Closed", [{"limit": 3}], "Too late.")
        assert refusal.applied is Applied.NO
        with pytest.raises(HandlerFailed) as failed:
            await client.send("text", "a", "fail")
        assert failed.value.details == {"error_id": "e1"}


class Closed(Exception):
    """The class of an author's refusal, as an application imports it."""


async def test_a_refusal_is_raised_as_the_authors_class_if_it_was_given() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE, refusals=[Closed]) as client:
        await client.create("text", "a")
        with pytest.raises(Closed) as raised:
            await client.send_nowait("text", "a", "refuse", {"limit": 3})
        assert raised.value.args == ({"limit": 3},)
        assert isinstance(raised.value.__cause__, Refusal)


@pytest.mark.parametrize(("arguments", "told"), [({"arguments": '["tea",7]'}, ("tea", 7)), ({}, ("", 0))])
async def test_a_stale_edit_is_raised_as_moots_own_class_and_as_a_refusal(
    arguments: dict[str, str], told: tuple[str, int]
) -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        for caught in (StaleEdit, Refusal):
            stale = {"name": "StaleEdit"} | arguments
            cluster.backend.failures.append(Failure("HANDLER_REFUSED", "too old", False, "no", 0, stale))
            with pytest.raises(caught) as raised:
                await client.send("text", "a", "edit")
            assert (raised.value.text, raised.value.index) == told
        theirs = {"name": "StaleEdit", "arguments": "[3]"}
        cluster.backend.failures.append(Failure("HANDLER_REFUSED", "of the author", False, "no", 0, theirs))
        with pytest.raises(Refusal) as authors:
            await client.send("text", "a", "edit")
        assert not isinstance(authors.value, StaleEdit)


async def test_closing_the_client_ends_all_waiting_calls() -> None:
    async with gateways() as cluster:
        async with connect(cluster.addresses[0], principal=ALICE) as client:
            cluster.backend.mute = True
            pending = client.send_nowait("text", "a", "echo")
            await asyncio.sleep(0)
        with pytest.raises(OutcomeUnknown):
            await pending


async def test_refusals_are_raised_as_the_clusters_own_classes() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        with pytest.raises(UnknownDocument):
            await client.send("text", "a", "echo")
        await client.create("text", "a")
        with pytest.raises(DocumentExists):
            await client.create("text", "a")
        with pytest.raises(TooLarge):
            await client.send("text", "a", "echo", b"x" * (1024 * 1024 + 1))
        for call in (
            client.send("Text", "a", "echo"),
            client.send("text", "", "echo"),
            client.send("text", "a", "no name"),
            client.read("text", "\x00"),
        ):
            with pytest.raises(InvalidName):
                await call
        assert (await client.send("text", "a", "echo")).position.index == 2


async def test_oversized_arguments_are_rejected_and_the_client_continues() -> None:
    """Sending them would break the stream, again after every reconnect."""
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        document = client.document("text", "a")
        await document.create()
        for ask in (None, 7, "", "\ud800", "x" * 129):
            with pytest.raises(InvalidRequest):
                await document.answer(ask, "yes")  # type: ignore[arg-type]
        for position in (Position(-1, 3), Position(0, 2**64), Position(2**64, 0), Position(0, 1.5)):  # type: ignore[arg-type]
            with pytest.raises(InvalidRequest):
                await document.read(at_least=position)
            with pytest.raises(InvalidRequest):
                await document.blob("0" * 64, at_least=position)
            with pytest.raises(InvalidRequest):
                document.watch(resume_after=position)
        assert (await document.send("echo")).position.index == 2


async def test_writes_after_a_refused_one_run_in_order() -> None:
    """A command that is refused before the log uses no sequence. So all later commands in flight have wrong numbers."""
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE, settings=PATIENT) as client:
        await client.create("text", "a")
        pending = [
            client.send_nowait("text", "a", "no_such_channel" if number % 5 == 2 else "echo", b"%d" % number)
            for number in range(20)
        ]
        results = await asyncio.gather(*pending, return_exceptions=True)
        good = [number for number in range(20) if number % 5 != 2]
        assert [results[number].position.index for number in good] == list(range(2, 18))  # type: ignore[union-attr]
        assert cluster.backend.documents["text", "a"].last == b"19"
        assert all(getattr(results[number], "reason", "") == "UNKNOWN_CHANNEL" for number in range(2, 20, 5))


@pytest.mark.parametrize(
    "failure",
    [
        Failure("UNAVAILABLE", "no leader", True, "no"),
        Failure("NOT_LEADER", "elsewhere", True, "no", 1, {"leader": "n2"}),
        Failure("UNAVAILABLE", "lost on the way", True, "unknown"),
        Failure("OUTCOME_UNKNOWN", "lost sight", False, "unknown"),
        Failure("OVERLOADED", "full", True, "no", 5),
    ],
    ids=lambda failure: f"{failure.reason}-{failure.applied}",
)
async def test_a_retryable_failure_is_hidden_and_keeps_the_order(failure: Failure) -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE, settings=PATIENT) as client:
        await client.create("text", "a")
        cluster.backend.failures.extend([None, failure, None, failure])
        pending = [client.send_nowait("text", "a", "echo", b"%d" % number) for number in range(10)]
        answers = [await each for each in pending]
        assert [answer.payload for answer in answers] == [b"%d" % number for number in range(10)]
        assert [answer.position.index for answer in answers] == list(range(2, 12))


async def test_a_read_sends_the_last_position_that_the_session_has_seen() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        await client.create("text", "a")
        await client.send("text", "a", "echo")
        seen = cluster.backend.seen
        seen.clear()
        await client.read("text", "a", consistency=Consistency.ANY)
        await client.read("text", "a", consistency=Consistency.AT_LEAST, at_least=Position(1, 2))
    assert [(each.kind, each.consistency, each.epoch, each.index) for each in seen] == [
        (Kind.READ, Consistency.AT_LEAST, 1, 2),
        (Kind.READ, Consistency.AT_LEAST, 1, 2),
    ]


async def test_an_unanswered_operation_reports_its_possible_outcome() -> None:
    settings = Settings(operation_timeout_ms=150, reply_timeout_ms=10_000)
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE, settings=settings) as client:
        cluster.backend.mute = True
        with pytest.raises(OutcomeUnknown) as raised:
            await client.send("text", "a", "echo")
        assert raised.value.applied is Applied.UNKNOWN
        with pytest.raises(Unavailable):
            await client.read("text", "a")


async def test_operations_beyond_the_queue_bound_are_refused() -> None:
    settings = Settings(queued_max=10)
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE, settings=settings) as client:
        cluster.backend.mute = True
        pending = [client.send_nowait("text", "a", "echo") for _ in range(11)]
        with pytest.raises(Overloaded):
            await pending[10]


async def test_cancelling_the_wait_does_not_cancel_the_operation() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        await client.create("text", "a")
        pending = client.send_nowait("text", "a", "echo", b"7")
        waiting = asyncio.ensure_future(asyncio.wait_for(pending, 30))
        await asyncio.sleep(0)
        waiting.cancel()
        assert (await pending).payload == b"7"


async def test_admin_calls_answer_with_their_messages() -> None:
    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        cluster.backend.admin_answers["GetSpace"] = {"space": {"name": "text", "version": 2}}
        response = await client.admin("GetSpace", space="text")
        assert isinstance(response, admin_pb2.GetSpaceResponse)
        assert response.space.version == 2
        cluster.backend.admin_answers["GetSpace"] = UnknownSpace("no such space")
        with pytest.raises(UnknownSpace, match="no such space"):
            await client.admin("GetSpace", space="text")


async def test_an_invalid_principal_is_refused_before_anything_is_sent() -> None:
    with pytest.raises(InvalidName):
        connect("127.0.0.1:1", principal="alice")
    with pytest.raises(ConfigurationInvalid):
        connect(principal=ALICE)


async def test_a_principal_that_the_gateway_refuses_is_unauthenticated() -> None:
    async with gateways() as cluster:
        with pytest.raises(Unauthenticated):
            async with connect(cluster.addresses[0], principal="document:chat/lobby@moot"):
                pass


async def test_addresses_without_a_gateway_are_unavailable_in_time() -> None:
    with pytest.raises(Unavailable, match="in 300 ms"):
        async with connect("127.0.0.1:1", "127.0.0.1:2", principal=ALICE, open_timeout_ms=300):
            pass


async def test_an_internal_client_error_reaches_all_waiting_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    async def converse(*_: object) -> None:
        raise ZeroDivisionError("a mistake")

    async with gateways() as cluster, connect(cluster.addresses[0], principal=ALICE) as client:
        cluster.backend.mute = True
        pending = client.send_nowait("text", "a", "echo")
        watch = client.watch("text", "a")
        monkeypatch.setattr(Connection, "_serve_gateway", converse)
        await cluster.stop(0)
        with pytest.raises(OutcomeUnknown, match="a mistake"):
            await pending
        with pytest.raises(Unavailable, match="a mistake"):
            await anext(watch)
        with pytest.raises(Unavailable, match="a mistake"):
            await client.send("text", "a", "echo")
        with pytest.raises(Unavailable, match="a mistake"):
            await asyncio.wait_for(client.admin("ListSpaces"), 5)  # it would be repeated for 10 s
        with pytest.raises(ZeroDivisionError):
            await connect(cluster.addresses[0], principal=ALICE).__aenter__()


async def test_an_address_that_accepts_and_does_not_answer_is_skipped() -> None:
    """So it is with a machine that is off, to which no connection opens."""
    async with gateways() as cluster, Relay(cluster.addresses[0]) as relay:
        relay.silent = True
        with pytest.raises(Unavailable):
            async with connect(relay.address, principal=ALICE, open_timeout_ms=200):
                pass
        both = (relay.address, cluster.addresses[0])
        async with connect(*both, principal=ALICE, open_timeout_ms=3_000, in_order=True) as client:
            assert client.address == cluster.addresses[0]
        assert relay.connections >= 2


async def test_a_clock_change_does_not_shift_session_times() -> None:
    """Gateways refuse sessions from the future."""
    behind_ms = 60_000
    settings = Settings(documents_max=1)  # so each document gets a session of its own

    def clock_ms() -> int:
        return time.time_ns() // 1_000_000 - behind_ms

    async with (
        gateways() as cluster,
        connect(cluster.addresses[0], principal=ALICE, settings=settings, clock_ms=clock_ms) as client,
    ):
        await client.create("text", "a")
        behind_ms = 0
        await client.create("text", "b")


async def test_a_clock_that_is_ahead_is_corrected_for() -> None:
    """The gateway refuses a session whose name lies in the future, and tells how far the clock is ahead."""
    hour_ms = 3_600_000

    def now_ms() -> int:
        return time.time_ns() // 1_000_000

    async with gateways() as cluster:
        async with connect(cluster.addresses[0], principal=ALICE, clock_ms=lambda: now_ms() + hour_ms) as client:
            await client.create("text", "a")
        (session,) = (session for session in cluster.backend.documents["text", "a"].sessions if session)
        made_ms = int.from_bytes(session[:6], "big")
        assert abs(made_ms - now_ms()) < 60_000
