// The intended differences. Each rule is an entry of "Differences from the SDK alone" in docs/authoring/ai-chat.md.

/** Removes the ids and the metadata that the document assigns. */
export function anonymous(messages) {
  return messages.map(({ id, metadata: { author, status, error, ...metadata } = {}, ...message }) => ({ ...message, metadata }));
}

/** Returns what Moot stores of the messages that the SDK alone has built. */
export function asStored(messages) {
  return messages.map(settled).filter(({ parts }) => parts.some(hasContent));
}

const hasContent = (part) => part.type !== "step-start" && part.text !== "";

function settled(message) {
  return { ...message, parts: message.parts.map((part) => (part.state === "streaming" ? { ...part, state: "done" } : part)) };
}
