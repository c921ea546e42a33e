// The intended differences. docs/authoring/ai-chat.md states them, under "Differences from the SDK alone".

import { isToolUIPart } from "ai";

/** The document assigns the ids of replies, and three members of each message's metadata. */
export function anonymous(messages) {
  return messages.map(({ id, metadata: { author, status, error, ...metadata } = {}, ...message }) => ({ ...message, metadata }));
}

/** A reply that ends early has its open parts closed. cutOff: the ids of such replies. */
export function closed(messages, cutOff) {
  const close = (part) => {
    if (!isToolUIPart(part)) return part.state === "streaming" ? { ...part, state: "done" } : part;
    if (part.state.startsWith("output-") && !part.preliminary) return part;
    const { approval, output, preliminary, rawInput, ...call } = part;
    return { ...call, state: "output-error", input: part.input ?? {}, errorText: "The tool call was interrupted." };
  };
  return messages.map((message) => (cutOff.has(message.id) ? { ...message, parts: message.parts.map(close) } : message));
}

/** A reply without parts, or a last step without any, may be absent. In the SDK, that depends on which chunk came last. */
export function withoutEmpty(messages) {
  const trimmed = (parts) => parts.slice(0, parts.findLastIndex(({ type }) => type !== "step-start") + 1);
  return messages.map((message) => ({ ...message, parts: trimmed(message.parts) })).filter(({ parts }) => parts.length > 0);
}

const isSaid = (part) => (part.type === "text" ? part.text.trim() !== "" : part.type === "file" || "toolCallId" in part);

/** A Python worker's history, and any worker's prompt, omits the assistant's messages that have no text, file or tool call. */
export const withContent = (messages) => messages.filter(({ role, parts, content }) => role !== "assistant" || (parts ?? content).some(isSaid));

/** A Python worker's history has no partial input or half of a character, a `reason` in each decision, and no `rawInput`. */
export function inPython(messages) {
  const converted = ({ rawInput, ...part }) => {
    if (part.text) part.text = part.text.toWellFormed();
    if (part.approval?.approved !== undefined && !part.approval.isAutomatic) part.approval = { ...part.approval, reason: part.approval.reason ?? "" };
    return { ...part, input: part.state === "input-streaming" ? {} : (part.input ?? rawInput) };
  };
  return messages.map((message) => ({ ...message, parts: message.parts.map(converted) }));
}

/** The text of a tool's exception is hidden. This is an option of `toUIMessageStream`. */
export const onError = () => "An error occurred.";

/** A reply fails with these errors if the model stalls or ends early. */
export const QUIET_ERRORS = {
  stall: "The model stopped responding.",
  length: "The reply reached the model's length limit.",
  unfinished: "The model's reply ended early.",
};

/** A reply cannot be removed if one of its tools may have run. Returns true if it certainly has no such call. */
export function isRemovable({ parts }) {
  return parts.filter(isToolUIPart).every(({ state, approval }) => state === "input-streaming" || (approval && !approval.approved));
}
