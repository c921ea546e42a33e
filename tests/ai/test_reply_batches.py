"""Tests when `moot.ai.reply` writes a model's output, and at which size it gives up."""

from types import SimpleNamespace

import pytest

from cluster import ai
from cluster.ai import replies
from cluster.ai.chat_document import TOO_LONG
from cluster.ai.chunks import decode, encode
from tests.ai.plain_chat import PlainChat


@pytest.fixture(autouse=True)
def _no_timers(monkeypatch):
    monkeypatch.setattr(replies, "BATCH_S", 0)
    monkeypatch.setattr(replies, "HEARTBEAT_S", 1e6)


async def write(chat, *chunks):
    """Reply with a model that continues only when viewers have its last chunk. Returns whether the reply is done."""

    async def generate(messages):
        for chunk in chunks:
            yield chunk
            await chat.appended.acquire()

    ask = SimpleNamespace(document=("chats", "a"), client=SimpleNamespace(document=lambda space, key: chat))
    return await ai.reply(ask, generate)


def note(text, **more):
    return {"type": "data-note", "data": text, **more}


async def test_a_chunk_is_written_without_waiting_for_the_heartbeat():
    chat = PlainChat()
    chunks = [note("a", id="1"), note("b", id="1"), note("c", transient=True)]
    assert await write(chat, *chunks)
    assert [decode(batch) for batch in chat.document.reply_chunks] == [[chunk] for chunk in chunks]
    assert chat.last == ("done", "", encode([note("b", id="1")]))


@pytest.mark.parametrize(("spare", "ending", "kept"), [(0, ("done", ""), 2), (-1, ("failed", TOO_LONG), 1)])
async def test_a_reply_fails_as_soon_as_its_stored_form_exceeds_the_limit(monkeypatch, spare, ending, kept):
    chat = PlainChat()
    chunks = [note("a"), note("b")]
    monkeypatch.setattr(replies, "MESSAGE_BYTES_MAX", len(encode(chunks)) + spare)
    await write(chat, *chunks)
    assert chat.last == (*ending, encode(chunks[:kept]))


@pytest.mark.parametrize(
    ("reason", "ending"),
    [
        ("stop", ("done", "")),
        ("eos", ("done", "")),
        ("length", ("failed", "The reply reached the model's length limit.")),
        ("content-filter", ("failed", "The model's content filter ended the reply.")),
        ("error", ("failed", "The model's reply ended early.")),
        ("other", ("failed", "The model's reply ended early.")),
    ],
)
async def test_the_finish_reason_decides_whether_a_reply_is_complete(reason, ending):
    chat = PlainChat()
    chunks = [note("a"), {"type": "finish", "finishReason": reason}]
    await write(chat, *chunks)
    assert chat.last == (*ending, encode(chunks))


async def test_a_model_that_never_awaits_can_be_stopped():
    chat = PlainChat()
    yielded = []

    async def generate(messages):
        chat.call("stop_reply")
        for number in range(1_000):
            yielded.append(number)
            yield "word "

    ask = SimpleNamespace(document=("chats", "a"), client=SimpleNamespace(document=lambda space, key: chat))
    assert not await ai.reply(ask, generate)
    assert len(yielded) < 100
