"""The chat document of the comparison, with the default limits."""

from cluster import Principal, anyone, read
from cluster.ai.chat_document import ChatDocument


class Chats(ChatDocument, on_missing="create"):
    gate = anyone

    @read.policy
    def may_chat(self, who: Principal) -> bool:
        return who == "ann@acme"
