"""AI chats whose replies stream through a document, in the message format of the AI SDK. See docs/authoring/ai-chat.md.

chat_document.py  `ChatDocument`, the base class for documents, which is copied into every bundle that imports it
chunks.py         the stored form of a reply
parts.py          builds a message's parts from chunks, as the AI SDK does
messages.py       builds UI messages from a document's rows
model_output.py   collects a model's chunks, and detects silence and an early end
replies.py        `reply`, with which a worker function streams a reply into a document
js/               the npm entry points `moot-client/ai`, `moot-client/ai/react`, `/ai/worker` and `/ai/document`
"""

from cluster.ai.chunks import Chunk
from cluster.ai.messages import UIMessage, text_of
from cluster.ai.replies import reply

__all__ = ["Chunk", "UIMessage", "reply", "text_of"]
