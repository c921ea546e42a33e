"""`ChatDocument`: a base class that stores a conversation with an assistant, and the reply that a worker is streaming.

A reply is a sequence of the AI SDK's UI message chunks, one JSON text per line, of which handlers parse only tool calls. The
worker streams batches of chunks, and then replaces them with the fewest chunks that build the same parts. Only those count
toward the size of the conversation.

The document holds the lease on a reply. An ask only wakes a worker, and may be delivered twice; the first worker to claim the
attempt writes it. The lease counts the ticks of an alarm rather than time, so it cannot expire while the shard has no leader.
When it expires, a new attempt begins, and its number fences the previous worker.

A restore or fork copies `reply_state` but not the alarm, so a reply is in progress only while both exist.

This module is document code, and is copied into every bundle that imports it. js/document.js is its equivalent in TypeScript.
"""

from datetime import timedelta
from typing import ClassVar, Literal

from cluster import Command, Document, Maybe, Principal, Record, Refused, Table, field, on, read

ASSISTANT = Principal("assistant", "service")
MESSAGE_BYTES_MAX = 512 * 1024
STREAM_BYTES_MAX = 768 * 1024
"""The limit on the batches of one attempt. A handler in TypeScript rewrites all of them, and may write at most 1 MiB."""
MESSAGE_OVERHEAD_BYTES = 512
ID_LENGTH_MAX = 100
NOTE_LENGTH_MAX = 1_000
"""Errors and the reasons for decisions are truncated to this length."""
TICK = timedelta(seconds=2)
LEASE_TICKS = 5
CLAIM_TICKS = 30
ATTEMPTS_MAX = 3
ASK_TIMEOUT = timedelta(hours=1)
NOT_RESPONDING = "The assistant is not responding."
TOO_LONG = "The reply is too long."

ChatStatus = Literal["streaming", "done", "stopped", "failed"]


class ReplyInProgress(Refused):
    """The assistant is still replying."""


class ConversationFull(Refused):
    """The conversation has reached its size limit."""


class InvalidMessage(Refused):
    """The message is too long, or its id is invalid."""


class NotAuthor(Refused):
    """Only its author can replace or remove a message."""


class ToolHasRun(Refused):
    """A reply in which a tool has run cannot be removed. Send a new message instead."""


class UnknownApproval(Refused):
    """No such tool call is waiting for approval."""


class ChatDecision(Record):
    """A user's response to the approval request `id`."""

    id: str
    approved: bool
    reason: str
    by: Principal


class ChatMessage(Record):
    """A message. `content` is a user's text or the assistant's chunks, and `previous` is the id of the message before it."""

    id: str
    previous: str
    role: Literal["user", "assistant"]
    author: Principal
    content: str
    status: ChatStatus
    error: str
    decisions: list[ChatDecision]


class ChatReply(Record):
    """The reply that a user's request has started."""

    id: str
    attempt: int


def message_bytes(message: ChatMessage) -> int:
    """Return the approximate size of a message in the document's state."""
    notes = [message.error, *(decision.reason for decision in message.decisions)]
    return len(message.content.encode()) + sum(MESSAGE_OVERHEAD_BYTES + len(note.encode()) for note in notes)


class ChatDocument(Document):
    """A document with a conversation. A subclass overrides `may_chat`, and declares a gate that admits the assistant.

    `reply` is the id of the last message, which is always the assistant's. While it streams, its chunks are its `content`
    followed by `reply_chunks`. `approvals` lists its tool approval requests that have no decision yet.

    A subclass may set `tools_safe_to_repeat` to a tuple of tool names, whose calls do not cause `ToolHasRun`.
    """

    assistant: ClassVar[Principal] = ASSISTANT
    chat_bytes_max: ClassVar[int] = 2 * 1024 * 1024

    @read.policy
    def may_chat(self, who: Principal) -> bool:
        """Whether a principal may send messages, stop or regenerate replies and approve tool calls. By default, nobody may."""
        return False

    @read.policy
    def may_read_chat(self, who: Principal) -> bool:
        """Whether a principal may see the conversation. By default, those who may chat may."""
        return self.may_chat(who)

    @read.policy
    def is_assistant(self, who: Principal) -> bool:
        return who == self.assistant

    @read.policy
    def sees_chat(self, who: Principal) -> bool:
        return self.is_assistant(who) or self.may_read_chat(who)

    messages: Table[ChatMessage] = field.visible(sees_chat, key="id")
    reply: str = field.visible(sees_chat, "")
    reply_attempt: int = field.visible(sees_chat, 0)
    reply_chunks: list[str] = field.visible(sees_chat)  # kept until the next attempt, for viewers that are still reading
    approvals: list[str] = field.visible(sees_chat)
    chat_bytes: int = field.private(0)
    reply_state: Literal["idle", "asked", "claimed"] = field.private("idle")
    reply_ticks_left: int = field.private(0)
    reply_attempts_left: int = field.private(0)
    reply_bytes_left: int = field.private(0)  # after the attempt: how many characters of its batches `content` has kept

    @on.message(allow=may_chat)
    def say(self, ctx: Command, id: str, text: str) -> ChatReply:
        """Add a message and start a reply. An existing id edits that message, and removes the later ones."""
        _end_abandoned_reply(self, ctx)
        self.require_idle()
        if not 0 < len(id) <= ID_LENGTH_MAX or len(text.encode()) > MESSAGE_BYTES_MAX:
            raise InvalidMessage()
        if self.approvals:  # a new message abandons the tool calls that wait for approval
            self.messages[self.reply].status = "stopped"
        if id in self.messages:
            if self.messages[id].author != ctx.sender:
                raise NotAuthor()
            self.rewind_chat(ctx, self.messages[id].previous)
        self.add_message(ChatMessage(id, self.reply, "user", ctx.sender, text, "done", "", []))
        return self.add_reply(ctx)

    @on.message(allow=may_chat)
    def regenerate(self, ctx: Command, after: str) -> ChatReply:
        """Remove the messages after a user's message, and reply to it again."""
        _end_abandoned_reply(self, ctx)
        self.require_idle()
        if after not in self.messages or self.messages[after].role != "user":
            raise InvalidMessage()
        self.rewind_chat(ctx, after)
        return self.add_reply(ctx)

    @on.message(allow=may_chat)
    def decide(self, ctx: Command, approval: str, approved: bool, reason: str = "", attempt: int = 0) -> ChatReply | None:
        """Approve or deny a tool call. The last outstanding decision continues the reply.

        attempt: the `reply_attempt` of the view that showed the call, because a later call may have the same approval id.
        A decision without it is refused.
        """
        if approval not in self.approvals or attempt != self.reply_attempt:
            raise UnknownApproval()
        self.approvals.remove(approval)
        message = self.messages[self.reply]
        self.chat_bytes -= message_bytes(message)
        message.decisions.append(ChatDecision(approval, approved, reason[:NOTE_LENGTH_MAX], ctx.sender))
        self.chat_bytes += message_bytes(message)
        return None if self.approvals else self.start_reply(ctx)

    @on.message(allow=may_chat)
    def stop_reply(self, ctx: Command, id: str = "") -> None:
        """Stop the current reply and keep what has been written. If `id` is given, stop only that reply."""
        if self.reply_state != "idle" and id in ("", self.reply):
            self.end_reply(ctx, "stopped")

    @on.message(allow=is_assistant)
    def claim_reply(self, ctx: Command) -> int:
        """Take the lease. Returns the attempt's number, or 0 if no reply is waiting for a worker."""
        if self.reply_state != "asked":
            return 0
        self.reply_state, self.reply_ticks_left = "claimed", LEASE_TICKS
        return self.reply_attempt

    @on.message(allow=is_assistant)
    def append_reply(self, ctx: Command, attempt: int, chunks: str) -> bool:
        """Add chunks, if any, and renew the lease. Returns whether the worker should continue."""
        if not self.holds_lease(attempt):
            return False
        self.reply_ticks_left = LEASE_TICKS
        self.reply_bytes_left -= len(chunks.encode())
        if self.reply_bytes_left < 0:
            self.end_reply(ctx, "failed", TOO_LONG)
            return False
        if chunks:
            self.reply_chunks.append(chunks)
        return True

    @on.message(allow=is_assistant)
    def finish_reply(self, ctx: Command, attempt: int, compacted: str, approvals: list[str]) -> bool:
        """Complete the reply. `compacted` is a shorter equivalent of the attempt's chunks. Returns whether the reply is done.

        If the attempt has already been stopped or has failed, `compacted` only replaces the batches that were kept.
        """
        if not self.holds_lease(attempt):
            if attempt == self.reply_attempt and self.reply_state == "idle":
                _replace_batches(self, compacted)
            return False
        if len((compacted or "".join(self.reply_chunks)).encode()) > _room(self):
            self.end_reply(ctx, "failed", TOO_LONG)
            return False
        self.end_reply(ctx, "done", chunks=compacted)
        self.approvals = approvals
        return True

    @on.message(allow=is_assistant)
    def fail_reply(self, ctx: Command, attempt: int, error: str) -> None:
        """End the reply with an error, which viewers see. A reply without one counts as stopped."""
        if self.holds_lease(attempt):
            self.end_reply(ctx, "failed" if error else "stopped", error[:NOTE_LENGTH_MAX])

    @on.alarm
    def check_lease(self, ctx: Command) -> None:
        if self.reply_state == "idle":  # the document was restored during a reply
            ctx.cancel(self.check_lease)
            return
        self.reply_ticks_left -= 1
        if self.reply_ticks_left > 0:
            return
        if self.reply_state == "claimed" and self.reply_attempts_left > 0:
            self.start_attempt(ctx)
        else:
            self.end_reply(ctx, "failed", NOT_RESPONDING)

    @on.answer
    def worker_returned(self, ctx: Command, finished: Maybe[bool]) -> None:
        """Ignore the answer, which may come from a worker that never held the lease."""

    def holds_lease(self, attempt: int) -> bool:
        return self.reply_state == "claimed" and attempt == self.reply_attempt

    def require_idle(self) -> None:
        if self.reply_state != "idle":
            raise ReplyInProgress()

    def add_message(self, message: ChatMessage) -> None:
        self.chat_bytes += message_bytes(message)
        if self.chat_bytes >= self.chat_bytes_max:
            raise ConversationFull()
        self.messages.put(message)
        self.reply = message.id

    def rewind_chat(self, ctx: Command, last: str) -> None:
        while self.reply != last:
            message = self.messages.pop(self.reply)
            if message.role == "user" and message.author != ctx.sender:
                raise NotAuthor()
            if message.role == "assistant" and not _is_removable(self, message):
                raise ToolHasRun()
            self.chat_bytes -= message_bytes(message)
            self.reply = message.previous

    def add_reply(self, ctx: Command) -> ChatReply:
        self.add_message(ChatMessage(ctx.new_id().hex, self.reply, "assistant", self.assistant, "", "streaming", "", []))
        return self.start_reply(ctx)

    def start_reply(self, ctx: Command) -> ChatReply:
        self.messages[self.reply].status = "streaming"
        self.approvals, self.reply_attempts_left = [], ATTEMPTS_MAX
        self.start_attempt(ctx)
        ctx.every(TICK, self.check_lease, id="check_lease")
        return ChatReply(self.reply, self.reply_attempt)

    def start_attempt(self, ctx: Command) -> None:
        self.reply_attempt += 1
        self.reply_attempts_left -= 1
        self.reply_state, self.reply_ticks_left, self.reply_chunks = "asked", CLAIM_TICKS, []
        self.reply_bytes_left = STREAM_BYTES_MAX
        ctx.cancel(self.worker_returned)  # at most one ask is open, and it has the full timeout
        ctx.ask(self.assistant, self.reply, then=self.worker_returned, within=ASK_TIMEOUT)

    def end_reply(self, ctx: Command, status: ChatStatus, error: str = "", chunks: str = "") -> None:
        message = self.messages[self.reply]
        kept = _lines_within(chunks or "".join(self.reply_chunks), _room(self))
        self.reply_bytes_left = -1 if status == "done" else len(kept)
        self.chat_bytes += len(kept.encode()) + len(error.encode())
        message.content += kept
        message.status, message.error = status, error
        self.reply_state = "idle"
        ctx.cancel(self.check_lease)


def _room(chat: ChatDocument) -> int:
    """Return the number of bytes by which the last reply may grow."""
    return min(MESSAGE_BYTES_MAX - len(chat.messages[chat.reply].content.encode()), chat.chat_bytes_max - chat.chat_bytes)


def _lines_within(text: str, room: int) -> str:
    encoded = text.encode()
    return text if len(encoded) <= room else encoded[: encoded.rfind(b"\n", 0, max(room, 0)) + 1].decode()


def _replace_batches(chat: ChatDocument, compacted: str) -> None:
    batches = "".join(chat.reply_chunks)[: chat.reply_bytes_left]
    if not compacted or len(batches) != chat.reply_bytes_left or chat.reply not in chat.messages:
        return
    message, chat.reply_bytes_left = chat.messages[chat.reply], -1
    growth = len(compacted.encode()) - len(batches.encode())
    if message.content.endswith(batches) and (growth <= 0 or growth <= _room(chat)):
        chat.chat_bytes += growth
        message.content = message.content.removesuffix(batches) + compacted


def _is_removable(chat: ChatDocument, reply: ChatMessage) -> bool:
    if not _may_have_run_tool(reply):
        return True
    try:
        # The base declares no default, which would conflict with a member of that name in an existing subclass or mixin.
        safe = chat.tools_safe_to_repeat  # type: ignore[attr-defined]
        return isinstance(safe, (tuple, frozenset)) and _has_run_only(reply, tuple(safe))
    except (AttributeError, LookupError):  # no tools are named, or a chunk is malformed
        return False


def _has_run_only(reply: ChatMessage, safe: tuple[str, ...]) -> bool:
    """Whether every call of a tool that is not in `safe` requested an approval and did not get it. Calls may reuse an id."""
    lines = [line for line in reply.content.split("\n") if '"tool-input-available"' in line or '"tool-approval-' in line]
    approved = {decision.id for decision in reply.decisions if decision.approved}
    latest: dict[str, list[str]] = {}  # the approval requests of the last call with each id
    unsafe: list[list[str]] = []
    for line in lines:
        chunk = _members(line)
        if chunk["type"] == "tool-input-available":
            requests = latest[chunk["toolCallId"]] = []
            if chunk["toolName"] not in safe:
                unsafe.append(requests)
        elif chunk["type"] == "tool-approval-request":
            latest[chunk["toolCallId"]].append(chunk["approvalId"])
        elif chunk["type"] == "tool-approval-response" and chunk["approved"] == "true":
            approved.add(chunk["approvalId"])
    return all(requests and approved.isdisjoint(requests) for requests in unsafe)


def _members(line: str) -> dict[str, str]:
    """Return the strings and booleans at the top level of a chunk, as text. Documents cannot import `json`."""
    pieces = line.replace("\\\\", "\\u005c").replace('\\"', "\\u0022").split('"')  # every second piece is a string
    members, depth = {}, 0
    for at in range(1, len(pieces), 2):
        depth += pieces[at - 1].count("{") - pieces[at - 1].count("}")
        if depth == 1 and ":" in pieces[at + 1]:
            members[pieces[at]] = pieces[at + 1].strip(": ,}\t\r") or pieces[at + 2]
    return members


def _may_have_run_tool(reply: ChatMessage) -> bool:
    """Whether a reply has a call that needed no approval, or that a user or the worker approved.

    JSON escapes the quotes within a string, so the text of a reply cannot match.
    """
    calls = reply.content.count('"tool-input-available"')
    if calls == 0:
        return False
    requests = reply.content.count('"tool-approval-request"')
    is_automatic = '"tool-approval-response"' in reply.content and '"approved":true' in reply.content
    return calls > requests or is_automatic or any(decision.approved for decision in reply.decisions)


def _end_abandoned_reply(chat: ChatDocument, ctx: Command) -> None:
    if chat.reply_state != "idle" and ctx.due("check_lease") is None:
        chat.end_reply(ctx, "failed", NOT_RESPONDING)
