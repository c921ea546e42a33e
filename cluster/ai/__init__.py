"""AI chats whose replies stream through a document, in the message format of the AI SDK. See docs/authoring/ai-chat.md.

chat_document.py  `ChatDocument`, the base class for documents, which is copied into every bundle that imports it
messages.py       converts between chunks, their stored form and UI messages
replies.py        `reply`, with which a worker function streams a reply into a document
js/               the npm entry points `moot-client/ai`, `moot-client/ai/react`, `/ai/worker` and `/ai/document`
"""

from cluster.ai.messages import Chunk, UIMessage, text_of
from cluster.ai.replies import reply

__all__ = ["Chunk", "UIMessage", "reply", "text_of"]
