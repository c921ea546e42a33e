// Builds UI messages from the rows of a chat document, with the AI SDK's own reader.

import { isToolUIPart, readUIMessageStream } from "ai";

import { compact, decode } from "./chunks.js";

export const metadataOf = ({ author, status, error }) => ({ author, status, error });
const isCutOff = (status) => status === "stopped" || status === "failed";

/** UI messages by row. A view shares its unchanged rows with the previous view, so each message is built once. */
const built = new WeakMap();

/** Returns the messages in a chat document's view, oldest first, without those that have neither parts nor an early end to show. */
export async function conversation(view) {
  const rows = [];
  for (let id = view.reply; id; id = view.messages[id].previous) rows.push(view.messages[id]);
  for (const row of rows) if (!built.has(row)) built.set(row, messageOf(row));
  return (await Promise.all(rows.reverse().map((row) => built.get(row)))).filter(({ parts, metadata }) => parts.length > 0 || isCutOff(metadata.status));
}

/** Returns a row's message. An invalid chunk ends the message, or throws if `isStrict` is set. */
export async function messageOf(row, { isStrict = false } = {}) {
  const { id, role, content } = row;
  if (role === "user") return { id, role, metadata: metadataOf(row), parts: [{ type: "text", text: content }] };
  const { chunks, approvals } = withNumberedApprovals(compact(decode(content)), row.decisions);
  let message = { id, role, parts: [] };
  const stream = new ReadableStream({
    start(controller) {
      for (const chunk of chunks) controller.enqueue(chunk);
      controller.close();
    },
  });
  for await (const latest of readUIMessageStream({ message, stream, terminateOnError: isStrict })) message = latest;
  const parts = message.parts.map((part) => settled(part.approval ? decided(part, approvals[part.approval.id]) : part, row.status));
  return { id, role, metadata: { ...message.metadata, ...metadataOf(row) }, parts };
}

/**
 * Replaces the id of each approval request with its index in `approvals`, which holds the id and the user's decision.
 *
 * A worker may use an id again, so a decision belongs only to the first request with its id that has no response yet.
 */
function withNumberedApprovals(chunks, decisions) {
  const approvals = [];
  const numbered = chunks.map((chunk) => {
    if (chunk.type === "tool-approval-request") approvals.push({ id: chunk.approvalId });
    const index = approvals.findLastIndex(({ id }) => id === chunk.approvalId);
    if (index < 0) return chunk;
    approvals[index].isAnswered = chunk.type === "tool-approval-response";
    return { ...chunk, approvalId: `${index}` };
  });
  for (const decision of decisions) {
    const open = approvals.find(({ id, isAnswered }) => id === decision.id && !isAnswered);
    if (open) Object.assign(open, { isAnswered: true, response: { approved: decision.approved, reason: decision.reason || undefined } });
  }
  return { chunks: numbered, approvals };
}

function decided(part, { id, response }) {
  const state = response && part.state === "approval-requested" ? "approval-responded" : part.state;
  return { ...part, state, approval: { ...part.approval, id, ...response } };
}

/** Closes a part that its reply left open. Otherwise a later reply could run an approved call that was stopped. */
function settled(part, status) {
  if (!isToolUIPart(part)) return part.state === "streaming" ? { ...part, state: "done" } : part;
  const hasResult = part.state.startsWith("output-") && !part.preliminary;
  if (hasResult || !isCutOff(status)) return part;
  const { approval, output, preliminary, rawInput, ...call } = part;
  return { ...call, state: "output-error", input: part.input ?? {}, errorText: "The tool call was interrupted." };
}
