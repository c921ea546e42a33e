"""The chat base as a plain object, whose handlers a test calls directly.

It has no gate, alarms or rollback. In exchange it needs no deployment, so a table can afford a new chat for each row.
"""

import asyncio
from types import SimpleNamespace
from unittest.mock import Mock
from uuid import uuid4

from cluster import Principal
from cluster.ai.chat_document import ChatDocument
from tests.ai.chats import Chats

PlainDocument = type("PlainDocument", (), {name: getattr(Chats, name) for name in vars(ChatDocument) if name[0] != "_"})


class Rows(dict):
    """A table of messages."""

    def put(self, row):
        self[row.id] = row


class PlainChat:
    """A chat in which ann@acme has sent the message 1. It also stands in for a worker's handle to the document."""

    def __init__(self, **members):
        self.ctx = Mock(sender=Principal("ann", "acme"), new_id=uuid4)
        self.appended = asyncio.Semaphore(0)
        self.document = PlainDocument()
        vars(self.document).update(messages=Rows(), reply="", reply_attempt=0, reply_state="idle", approvals=[], chat_bytes=0)
        vars(self.document).update({"tools_safe_to_repeat": Chats.tools_safe_to_repeat} | members)
        self.call("say", id="1", text="hi")

    def call(self, channel, **parameters):
        return getattr(self.document, channel)(self.ctx, **parameters)

    @property
    def last(self):
        """The status, error and content of the reply."""
        row = self.document.messages[self.document.reply]
        return row.status, row.error, row.content

    async def send(self, channel, parameters=None):
        if channel == "append_reply":
            self.appended.release()
        return SimpleNamespace(value=self.call(channel, **(parameters or {})))

    async def read(self):
        names = ("id", "previous", "role", "author", "content", "status", "error", "decisions")
        rows = {id: {name: getattr(row, name) for name in names} for id, row in self.document.messages.items()}
        return SimpleNamespace(value={"messages": rows, "reply": self.document.reply})
