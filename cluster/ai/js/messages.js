// Converts between the AI SDK's UI message chunks, their stored form, and UI messages.

import { isToolUIPart, readUIMessageStream } from "ai";

const withoutDelta = (chunk) => JSON.stringify({ ...chunk, delta: "" });

/** Returns the stored form of chunks: one JSON text per line, with consecutive deltas of one part merged. */
export function encode(chunks) {
  const merged = [];
  for (const chunk of chunks) {
    const last = merged.at(-1);
    if (last && "delta" in last && "delta" in chunk && withoutDelta(last) === withoutDelta(chunk)) last.delta += chunk.delta;
    else merged.push({ ...chunk });
  }
  return merged.map((chunk) => `${JSON.stringify(chunk)}\n`).join("");
}

/** The inverse of `encode`. It drops the id in a `start` chunk, because the document assigns the ids of replies. */
export function decode(stored) {
  const chunks = stored.split("\n").slice(0, -1).map((line) => JSON.parse(line));
  return chunks.map((chunk) => (chunk.type === "start" ? { ...chunk, messageId: undefined } : chunk));
}

export const metadataOf = ({ author, status, error }) => ({ author, status, error });

/** UI messages by row. A view shares its unchanged rows with the previous view, so each message is built once. */
const built = new WeakMap();

/** Returns the messages in a chat document's view, oldest first, without those that have no parts. */
export async function conversation(view) {
  const rows = [];
  for (let id = view.reply; id; id = view.messages[id].previous) rows.push(view.messages[id]);
  for (const row of rows) if (!built.has(row)) built.set(row, messageOf(row));
  return (await Promise.all(rows.reverse().map((row) => built.get(row)))).filter(({ parts }) => parts.length > 0);
}

async function messageOf(row) {
  const { id, role, content } = row;
  if (role === "user") return { id, role, metadata: metadataOf(row), parts: [{ type: "text", text: content }] };
  let message = { id, role, parts: [] };
  const stream = new ReadableStream({
    start(controller) {
      for (const chunk of decode(content)) controller.enqueue(chunk);
      controller.close();
    },
  });
  for await (const latest of readUIMessageStream({ message, stream })) message = latest;
  return { id, role, metadata: { ...message.metadata, ...metadataOf(row) }, parts: message.parts.map((part) => settled(part, row)) };
}

/** Applies to a part what no chunk says: the users' decisions, and that a reply has ended early. */
function settled(part, { decisions, status }) {
  if (!isToolUIPart(part)) return part.state === "streaming" ? { ...part, state: "done" } : part;
  const decision = decisions.find(({ id }) => id === part.approval?.id);
  if (decision) {
    const state = part.state === "approval-requested" ? "approval-responded" : part.state;
    part = { ...part, state, approval: { ...part.approval, approved: decision.approved, reason: decision.reason || undefined } };
  }
  const isInterrupted = (status === "stopped" || status === "failed") && !part.state.startsWith("output-");
  if (!isInterrupted) return part;
  return { ...part, state: "output-error", input: part.input ?? {}, errorText: "The tool call was interrupted.", approval: undefined };
}
