"""Probes of the chat and Yjs base classes in the newest format. The releases' own tests of them have no pin."""

from datetime import timedelta
from pathlib import Path

from cluster import Blob
from tests.upgrade.histories.probes.driver import ANN, attempt, releases, start

pytestmark = releases(5, 8)


def probe_chat():
    chat, ann = start(Path("tests/ai/chats.py").read_text())
    assistant = chat.visitor("assistant@service")
    ann.say(id="1", text="hi")
    assistant.append_reply(attempt=assistant.claim_reply(), chunks="old\n")
    chat.advance(timedelta(seconds=10))
    assistant.append_reply(attempt=assistant.claim_reply(), chunks="new\n")
    attempt(ann.say, id="2", text="too early")
    ann.stop_reply()
    ann.regenerate(after="1")
    assistant.finish_reply(attempt=assistant.claim_reply(), compacted="done\n", approvals=[])


def probe_note():
    note, ann = start(Path("tests/yjs/team_note.py").read_text())
    compactor = note.visitor("merger@acme")
    attempt(ann.push, data="AAAA")
    ann.share(user=ANN, role="editor")
    for _ in range(3):
        ann.push(data="A" * 100_000)
    (ask,) = compactor.asks()
    compactor.compact(through=ask.request["through"], snapshot=Blob(b"snapshot"))
    ask.answer(True)
    note.advance(timedelta(hours=1))
