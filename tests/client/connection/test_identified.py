"""Tests which documents get the claims of a new token."""

import asyncio
from itertools import count

import pytest

from cluster.client import connect
from cluster.client.connection import token_refresh
from cluster.client.connection.identified import IDENTIFIED_MAX, IdentifiedDocuments
from cluster.client.connection.token_refresh import TokenRefresher
from cluster.errors import OutcomeUnknown, PermissionDenied, Unavailable
from cluster.foundation.session.claims import IDENTIFY_CHANNEL
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Reply
from cluster.ids import DocumentId
from tests.client.cluster_of_gateways import Relay
from tests.client.connection.servers import QUICK
from tests.client.secure_gateway import secure_gateway
from tests.router.echo_backend import EchoBackend
from tests.router.serving import eventually

ERRORS = {"denied": PermissionDenied, "busy": Unavailable, "lost": OutcomeUnknown}


async def repeats_after(keys):
    """Identify to each key, reconnect with the same token, renew it, and return the keys of the repeats."""
    documents, sent, loop = IdentifiedDocuments(), [], asyncio.get_running_loop()

    def submit(intent):
        sent.append(intent.key)
        reply, error = loop.create_future(), ERRORS.get(intent.key)
        loop.call_soon(reply.set_result, Reply(0, failure=error and failure_of(error("no"))))
        return reply

    for key in keys:
        await documents.identify(submit, DocumentId("desk", key), b"{}")
    for expires_ms in (1_000, 1_000, 2_000):
        documents.repeat(submit, expires_ms)
    return sent[len(keys) :]


async def test_repeats_end_only_with_a_rejection():
    assert await repeats_after(["a", *ERRORS]) == ["a", "busy", "lost"]


async def test_only_the_latest_documents_are_remembered():
    keys = [str(number) for number in range(IDENTIFIED_MAX)]
    assert await repeats_after([*keys, "0", "new"]) == [*keys[2:], "0", "new"]


async def test_only_a_rejected_repeat_is_logged_because_no_caller_sees_it(caplog):
    documents = IdentifiedDocuments()

    def submit(intent):
        is_accepted = intent.key == "later" and intent.payload
        reply = asyncio.get_running_loop().create_future()
        reply.set_result(Reply(0, failure=None if is_accepted else failure_of(PermissionDenied("no"))))
        return reply

    for key in ("first", "later"):
        documents.identify(submit, DocumentId("desk", key), b"{}")
    await asyncio.sleep(0)
    for expires_ms in (1_000, 2_000):
        documents.repeat(submit, expires_ms)
    await asyncio.sleep(0)
    assert caplog.messages == ["cannot identify to desk/later with the new token: no"]


class Welcoming(EchoBackend):
    """A backend whose documents accept `identify`."""

    def run(self, stream, operation):
        if operation.channel == IDENTIFY_CHANNEL:
            stream.put(Reply(operation.id))
        else:
            super().run(stream, operation)


@pytest.mark.parametrize("reconnects", [False, True])
async def test_a_client_identifies_again_when_a_gateway_accepts_its_new_token(monkeypatch, reconnects):
    due = asyncio.Event()
    renew = TokenRefresher._renew

    async def renew_when_due(self, expires_s, now_s):
        await due.wait()
        due.clear()
        await renew(self, expires_s, expires_s)

    monkeypatch.setattr(TokenRefresher, "_renew", renew_when_due)
    monkeypatch.setattr(token_refresh, "PAUSE_S", 0)
    async with secure_gateway(backend=Welcoming()) as gateway, Relay(gateway.address) as relay:
        lifetimes = count(600, 600)

        async def source():
            return gateway.token(ttl_s=next(lifetimes))

        def identified():
            return sum(operation.channel == IDENTIFY_CHANNEL for operation in gateway.backend.seen)

        async with connect(relay.address, token=source, ca=gateway.ca, settings=QUICK) as client:
            await client.create("text", "a")
            await client.identify("text", "a")
            if reconnects:
                gateway.ahead_s = 900  # the first token has expired
                relay.cut()
            else:
                due.set()
            await eventually(lambda: identified() == 2)
