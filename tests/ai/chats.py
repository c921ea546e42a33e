"""The chat document of the tests. tests/editors/chat/chats.ts is the same document in TypeScript."""

from typing import ClassVar

from cluster import Principal, anyone, read
from cluster.ai.chat_document import ChatDocument


class Chats(ChatDocument, on_missing="create"):
    gate = anyone
    chat_bytes_max: ClassVar[int] = 100_000
    tools_safe_to_repeat = ("search",)

    @read.policy
    def may_chat(self, who: Principal) -> bool:
        return who in ("ann@acme", "bob@acme")

    @read.policy
    def may_read_chat(self, who: Principal) -> bool:
        return who != "eve@acme"
