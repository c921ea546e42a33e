"""Tests which documents get the claims of a new token."""

import asyncio

from cluster.client.connection.identified import IDENTIFIED_MAX, IdentifiedDocuments
from cluster.errors import OutcomeUnknown, PermissionDenied, Unavailable
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Reply
from cluster.ids import DocumentId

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
