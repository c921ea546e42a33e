"""Helpers for a simulated note of backend_note.py."""

import msgspec
from pycrdt import Text

from cluster.simulate.client import InProcessClient
from cluster.yjs import edit


def document_of(note, who="ann@acme"):
    def execute(operation):
        return note.node.exchange(msgspec.structs.replace(operation, id=1))

    return InProcessClient(who, execute).document(note.space, note.key)


async def append(document, words):
    async with edit(document) as doc:
        text = doc.get("default", type=Text)
        text += words
