// The chat base for documents in TypeScript: `import { chatHandlers, chatState } from "moot-client/ai/document"`.
//
// It is the equivalent of chat_document.py, which explains the design.

import { bool, hours, int, list, literal, maybe, principal, record, refusal, seconds, str, table } from "../document/document.js";
import { checkedForBase } from "../document/options.js";

const MESSAGE_BYTES_MAX = 512 * 1024;
const STREAM_BYTES_MAX = 768 * 1024;
const MESSAGE_OVERHEAD_BYTES = 512;
const ID_LENGTH_MAX = 100;
const NOTE_LENGTH_MAX = 1000;
const TICK_MS = seconds(2);
const LEASE_TICKS = 5;
const CLAIM_TICKS = 30;
const ATTEMPTS_MAX = 3;
const ASK_TIMEOUT_MS = hours(1);
const NOT_RESPONDING = "The assistant is not responding.";
const TOO_LONG = "The reply is too long.";

const ChatDecision = record("ChatDecision", { id: str, approved: bool, reason: str, by: principal });
const ChatMessage = record("ChatMessage", {
  id: str,
  previous: str,
  role: literal("user", "assistant"),
  author: principal,
  content: str,
  status: literal("streaming", "done", "stopped", "failed"),
  error: str,
  decisions: list(ChatDecision),
});
const ChatReply = record("ChatReply", { id: str, attempt: int });

export const chatState = {
  assistant: principal.default("assistant@service"),
  messages: table(ChatMessage, "id"),
  reply: str.default(""),
  reply_attempt: int.default(0),
  reply_chunks: list(str),
  approvals: list(str),
  chat_bytes: int.default(0),
  reply_state: literal("idle", "asked", "claimed").default("idle"),
  reply_ticks_left: int.default(0),
  reply_attempts_left: int.default(0),
  reply_bytes_left: int.default(0),
};

export const chatVisible = (policy) => ({ messages: policy, reply: policy, reply_attempt: policy, reply_chunks: policy, approvals: policy });

/** A string in UTF-8, with one character per byte. Documents have no TextEncoder, and a loop would cost a step per character. */
const utf8 = (text) => unescape(encodeURIComponent(text));
const bytes = (text) => utf8(text).length;
const firstLines = (text, length) => (text.length <= length ? text : text.slice(0, text.lastIndexOf("\n", length - 1) + 1));
const truncated = (note) => Array.from(note.slice(0, 2 * NOTE_LENGTH_MAX)).slice(0, NOTE_LENGTH_MAX).join("");
const messageBytes = ({ content, error, decisions }) =>
  [error, ...decisions.map(({ reason }) => reason)].reduce((sum, note) => sum + MESSAGE_OVERHEAD_BYTES + bytes(note), bytes(content));
const holdsLease = (doc, attempt) => doc.reply_state === "claimed" && attempt === doc.reply_attempt;

/** Returns the first lines of a text that fit into `room` bytes, and their size. It encodes them only once, because that is expensive. */
function linesWithin(text, room) {
  const lines = firstLines(text, room), encoded = utf8(lines), fitting = firstLines(encoded, room);
  if (fitting.length === encoded.length) return [lines, encoded.length];
  return [[...lines.split("\n", fitting.split("\n").length - 1), ""].join("\n"), fitting.length];
}

function mayHaveRunTool({ content, decisions }) {
  const count = (text) => content.split(text).length - 1, calls = count('"tool-input-available"');
  if (calls === 0) return false;
  const isAutomatic = content.includes('"tool-approval-response"') && content.includes('"approved":true');
  return calls > count('"tool-approval-request"') || isAutomatic || decisions.some(({ approved }) => approved);
}

/** Whether every call of a tool that is not in `safe` requested an approval and did not get it. Calls may reuse an id. */
function hasRunOnly({ content, decisions }, safe) {
  const lines = content.split("\n").filter((line) => line.includes('"tool-input-available"') || line.includes('"tool-approval-'));
  const approved = new Set(decisions.filter((each) => each.approved).map(({ id }) => id)), latest = new Map(), unsafe = [];
  try {
    for (const chunk of lines.map((line) => JSON.parse(line))) {
      if (chunk.type === "tool-input-available") {
        latest.set(chunk.toolCallId, []);
        if (!safe.includes(chunk.toolName)) unsafe.push(latest.get(chunk.toolCallId));
      } else if (chunk.type === "tool-approval-request") latest.get(chunk.toolCallId).push(chunk.approvalId);
      else if (chunk.type === "tool-approval-response" && chunk.approved) approved.add(chunk.approvalId);
    }
  } catch {
    return false; // a chunk is malformed
  }
  return unsafe.every((requests) => requests.length > 0 && requests.every((id) => id && !approved.has(id)));
}

const isRemovable = (reply, safe) => !mayHaveRunTool(reply) || (safe.length > 0 && hasRunOnly(reply, safe));

// TypeScript has no `ctx.due`, so a reply shows that its alarm exists by the time of its last tick. Another field would force a new
// version on every chat, so `reply_ticks_left` holds that time in whole seconds, with the ticks in place of the milliseconds.
const ticksLeft = (doc) => doc.reply_ticks_left % 1000;
const setTicksLeft = (doc, ctx, ticks) => { doc.reply_ticks_left = ctx.now - (ctx.now % 1000) + ticks; };
/** State that the base of release 0.5 wrote has no time. */
const isAbandoned = (doc, ctx) => doc.reply_ticks_left >= 1000 && ctx.now - doc.reply_ticks_left > CLAIM_TICKS * TICK_MS;

// A handler cannot afford to measure a long reply twice. After an attempt, `reply_attempts_left` therefore holds the negated size
// of the batches that were kept. State that a base before release 0.7 wrote has no size.
const setKeptBytes = (doc, size) => { doc.reply_attempts_left = 0 - size; };
const keptBytes = (doc, batches) => (doc.reply_attempts_left < 0 ? -doc.reply_attempts_left : bytes(batches));
/** Whether storing a text beside its batches could exceed the step budget. Text that is not ASCII costs about twice as much per byte. */
const isTooCostly = (text, bytesPerCharacter) => bytesPerCharacter > 1.1 && text.length * bytesPerCharacter > 400 * 1024;

export function chatHandlers(chat, options) {
  const { mayChat, bytesMax = 2 * 1024 * 1024, toolsSafeToRepeat = [] } = checkedForBase("chatHandlers", options, { mayRead: chat.visible.messages });
  if (!mayChat) throw new TypeError("chatHandlers needs the policy `mayChat`");
  if (!Array.isArray(toolsSafeToRepeat) || toolsSafeToRepeat.some((name) => typeof name !== "string")) {
    throw new TypeError("`toolsSafeToRepeat` must be an array of tool names");
  }
  const isAssistant = (doc, who) => who === doc.assistant;
  const ReplyInProgress = refusal("The assistant is still replying.");
  const ConversationFull = refusal("The conversation has reached its size limit.");
  const InvalidMessage = refusal("The message is too long, or its id is invalid.");
  const NotAuthor = refusal("Only its author can replace or remove a message.");
  const ToolHasRun = refusal("A reply in which a tool has run cannot be removed. Send a new message instead.");
  const UnknownApproval = refusal("No such tool call is waiting for approval.");

  const say = chat.message({
    args: { id: str, text: str },
    returns: ChatReply,
    allow: mayChat,
    run(doc, ctx, { id, text }) {
      requireIdle(doc, ctx);
      if (id.length === 0 || id.length > ID_LENGTH_MAX || bytes(text) > MESSAGE_BYTES_MAX) throw new InvalidMessage();
      if (doc.approvals.length > 0) doc.messages.get(doc.reply).status = "stopped";
      const edited = doc.messages.get(id);
      if (edited) {
        if (edited.author !== ctx.sender) throw new NotAuthor();
        rewind(doc, ctx, edited.previous);
      }
      addMessage(doc, { id, role: "user", author: ctx.sender, content: text, status: "done" });
      return addReply(doc, ctx);
    },
  });

  const regenerate = chat.message({
    args: { after: str },
    returns: ChatReply,
    allow: mayChat,
    run(doc, ctx, { after }) {
      requireIdle(doc, ctx);
      if (doc.messages.get(after)?.role !== "user") throw new InvalidMessage();
      rewind(doc, ctx, after);
      return addReply(doc, ctx);
    },
  });

  const decide = chat.message({
    args: { approval: str, approved: bool, reason: str.default(""), attempt: int.default(0) },
    returns: maybe(ChatReply),
    allow: mayChat,
    run(doc, ctx, { approval, approved, reason, attempt }) {
      if (!doc.approvals.includes(approval) || attempt !== doc.reply_attempt) throw new UnknownApproval();
      doc.approvals.splice(doc.approvals.indexOf(approval), 1);
      const message = doc.messages.get(doc.reply);
      doc.chat_bytes -= messageBytes(message);
      message.decisions.push({ id: approval, approved, reason: truncated(reason), by: ctx.sender });
      doc.chat_bytes += messageBytes(message);
      return doc.approvals.length > 0 ? null : startReply(doc, ctx);
    },
  });

  const stop_reply = chat.message({
    args: { id: str.default("") },
    allow: mayChat,
    run(doc, ctx, { id }) {
      if (doc.reply_state !== "idle" && (id === "" || id === doc.reply)) endReply(doc, ctx, "stopped");
    },
  });

  const claim_reply = chat.message({
    returns: int,
    allow: isAssistant,
    run(doc, ctx) {
      if (doc.reply_state !== "asked") return 0;
      doc.reply_state = "claimed";
      setTicksLeft(doc, ctx, LEASE_TICKS);
      return doc.reply_attempt;
    },
  });

  const append_reply = chat.message({
    args: { attempt: int, chunks: str },
    returns: bool,
    allow: isAssistant,
    run(doc, ctx, { attempt, chunks }) {
      if (!holdsLease(doc, attempt)) return false;
      setTicksLeft(doc, ctx, LEASE_TICKS);
      doc.reply_bytes_left -= bytes(chunks);
      if (doc.reply_bytes_left < 0) {
        endReply(doc, ctx, "failed", TOO_LONG);
        return false;
      }
      if (chunks) doc.reply_chunks.push(chunks);
      return true;
    },
  });

  const finish_reply = chat.message({
    args: { attempt: int, compacted: str, approvals: list(str) },
    returns: bool,
    allow: isAssistant,
    run(doc, ctx, { attempt, compacted, approvals }) {
      if (!holdsLease(doc, attempt)) {
        if (attempt === doc.reply_attempt && doc.reply_state === "idle") replaceBatches(doc, compacted);
        return false;
      }
      const content = compacted || doc.reply_chunks.join(""), size = bytes(content);
      if (size > room(doc)) {
        endReply(doc, ctx, "failed", TOO_LONG);
        return false;
      }
      endReply(doc, ctx, "done", "", [content, size]);
      doc.approvals = approvals;
      return true;
    },
  });

  const fail_reply = chat.message({
    args: { attempt: int, error: str },
    allow: isAssistant,
    run(doc, ctx, { attempt, error }) {
      if (holdsLease(doc, attempt)) endReply(doc, ctx, error ? "failed" : "stopped", truncated(error));
    },
  });

  const check_lease = chat.alarm({
    run(doc, ctx) {
      if (doc.reply_state === "idle") ctx.cancel(check_lease);
      else if (ticksLeft(doc) > 1) setTicksLeft(doc, ctx, ticksLeft(doc) - 1);
      else if (doc.reply_state === "claimed" && doc.reply_attempts_left > 0) startAttempt(doc, ctx);
      else endReply(doc, ctx, "failed", NOT_RESPONDING);
    },
  });

  const worker_returned = chat.answer({ value: bool, run() {} });

  function requireIdle(doc, ctx) {
    if (doc.reply_state === "idle") return;
    if (!isAbandoned(doc, ctx)) throw new ReplyInProgress();
    endReply(doc, ctx, "failed", NOT_RESPONDING);
  }

  function addMessage(doc, fields) {
    const message = { previous: doc.reply, error: "", decisions: [], ...fields };
    doc.chat_bytes += messageBytes(message);
    if (doc.chat_bytes >= bytesMax) throw new ConversationFull();
    doc.reply = doc.messages.put(message);
  }

  function rewind(doc, ctx, last) {
    while (doc.reply !== last) {
      const message = doc.messages.get(doc.reply);
      if (message.role === "user" && message.author !== ctx.sender) throw new NotAuthor();
      if (message.role === "assistant" && !isRemovable(message, toolsSafeToRepeat)) throw new ToolHasRun();
      doc.chat_bytes -= messageBytes(message);
      doc.reply = message.previous;
      doc.messages.delete(message.id);
    }
  }

  function addReply(doc, ctx) {
    addMessage(doc, { id: ctx.newId(), role: "assistant", author: doc.assistant, content: "", status: "streaming" });
    return startReply(doc, ctx);
  }

  function startReply(doc, ctx) {
    doc.messages.get(doc.reply).status = "streaming";
    doc.approvals = [];
    doc.reply_attempts_left = ATTEMPTS_MAX;
    startAttempt(doc, ctx);
    ctx.every(TICK_MS, check_lease, {}, { id: "check_lease" });
    return { id: doc.reply, attempt: doc.reply_attempt };
  }

  function startAttempt(doc, ctx) {
    doc.reply_attempt++;
    doc.reply_attempts_left--;
    doc.reply_state = "asked";
    setTicksLeft(doc, ctx, CLAIM_TICKS);
    doc.reply_chunks = [];
    doc.reply_bytes_left = STREAM_BYTES_MAX;
    ctx.cancel(worker_returned);
    ctx.ask(doc.assistant, doc.reply, worker_returned, ASK_TIMEOUT_MS);
  }

  function endReply(doc, ctx, status, error = "", [kept, size] = linesWithin(doc.reply_chunks.join(""), room(doc))) {
    const message = doc.messages.get(doc.reply);
    doc.reply_bytes_left = status === "done" ? -1 : kept.length;
    setKeptBytes(doc, size);
    doc.chat_bytes += size + bytes(error);
    Object.assign(message, { content: message.content + kept, status, error });
    doc.reply_state = "idle";
    ctx.cancel(check_lease);
  }

  function room(doc, contentBytes = bytes(doc.messages.get(doc.reply).content)) {
    return Math.min(MESSAGE_BYTES_MAX - contentBytes, bytesMax - doc.chat_bytes);
  }

  function replaceBatches(doc, compacted) {
    const message = doc.messages.get(doc.reply), batches = doc.reply_chunks.join("").slice(0, doc.reply_bytes_left);
    if (!compacted || batches.length !== doc.reply_bytes_left || !message) return;
    doc.reply_bytes_left = -1;
    const { content } = message, earlier = content.slice(0, content.length - batches.length);
    if (content.slice(earlier.length) !== batches) return;
    const size = keptBytes(doc, batches);
    if (isTooCostly(compacted, size / batches.length)) return;
    const growth = bytes(compacted) - size;
    if (growth > 0 && growth > room(doc, bytes(earlier) + size)) return;
    doc.chat_bytes += growth;
    message.content = earlier + compacted;
  }

  return {
    say, regenerate, decide, stop_reply, claim_reply, append_reply, finish_reply, fail_reply, check_lease, worker_returned,
    ReplyInProgress, ConversationFull, InvalidMessage, NotAuthor, ToolHasRun, UnknownApproval,
  };
}
