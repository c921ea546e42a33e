"""A conversation with an assistant: the document asks a worker, which streams its reply into the document.

The worker is any client that is signed in as the assistant. It receives asks from `client.asks("assistant")`, sends the reply
in chunks through `stream`, and answers the ask when it is done. If it crashes, another worker receives the same ask and
restarts the reply. If no worker answers in time, the document shows a timeout notice. How the reply is generated and chunked is
up to the worker.
"""

from datetime import timedelta

from moot import Command, Document, Maybe, Principal, Record, Refused, Text, field, on, read

WITHIN = timedelta(minutes=5)
LIFETIME = timedelta(days=30)


class Busy(Refused):
    """The assistant is still answering."""


class Stale(Refused):
    """This reply is no longer being written."""


class Turn(Record):
    """One message in the conversation. `done` is false while a reply is being streamed."""

    who: Principal
    text: Text  # viewers receive only the changed part of a Text, but the whole of a str
    done: bool = True


class Question(Record):
    """The request that the assistant's worker receives: the number of the reply to write, and the user's prompt."""

    reply: int
    prompt: str


class Conversation(Document, version=2):
    """One person's conversation with an assistant."""

    owner: Principal = field.public()
    assistant: Principal = field.public()
    turns: list[Turn] = field.public()
    ask: str = field.public("")
    reply: int = field.private(0)

    @on.construct
    def open(self, ctx: Command, assistant: Principal) -> None:
        self.owner, self.assistant = ctx.sender, assistant
        ctx.after(LIFETIME, self.forget, id="forget")

    @read.gate
    def enter(self, who: Principal) -> bool:
        return who in (self.owner, self.assistant)

    @read.policy
    def is_owner(self, who: Principal) -> bool:
        return who == self.owner

    @on.message(allow=is_owner)
    def say(self, ctx: Command, text: str) -> str:
        if self.ask:
            raise Busy()
        self.turns.append(Turn(ctx.sender, Text(text)))
        self.reply += 1
        self.turns.append(Turn(self.assistant, Text(), done=False))
        self.ask = ctx.ask(self.assistant, Question(self.reply, text), then=self.answered, within=WITHIN)
        ctx.after(LIFETIME, self.forget, id="forget")
        return self.ask

    @on.message
    def stream(self, ctx: Command, reply: int, at: int, text: str) -> None:
        """Write a chunk of the reply at offset `at`. A worker that restarts the reply overwrites the earlier text."""
        if ctx.sender != self.assistant or not self.ask or reply != self.reply:
            raise Stale()
        written = self.turns[-1].text
        at = min(at, len(written))
        written.splice(at, len(written) - at, text)

    @on.message(allow=is_owner)
    def stop(self, ctx: Command) -> None:
        """Cancel the reply in progress."""
        if self.ask:
            ctx.cancel(self.ask)
            self.end("")

    @on.answer
    def answered(self, ctx: Command, text: Maybe[str]) -> None:
        self.end(text.get("(The assistant did not answer in time.)"))

    def end(self, text: str) -> None:
        turn = self.turns[-1]
        turn.done = True
        turn.text = Text(text or str(turn.text))  # a new Text drops the history of splices
        self.ask = ""

    @on.alarm
    def forget(self, ctx: Command) -> None:
        """Clear the conversation 30 days after the owner's last message."""
        self.turns.clear()

    @on.delete
    def discard(self, ctx: Command) -> bool:
        return ctx.sender == self.owner
