// The stored form of a reply: the fewest UI message chunks from which the AI SDK builds its parts, one JSON text per line.
//
// chunks.py is its equivalent in Python.

/** The member that each type of delta appends to its part. */
const DELTAS = { "text-delta": "delta", "reasoning-delta": "delta", "tool-input-delta": "inputTextDelta" };

export const encode = (chunks) => chunks.map((chunk) => `${JSON.stringify(chunk)}\n`).join("");

/** The inverse of `encode`. It drops the id in a `start` chunk, because the document assigns the ids of replies. */
export function decode(stored) {
  const chunks = stored.split("\n").slice(0, -1).map((line) => JSON.parse(line));
  return chunks.map((chunk) => (chunk.type === "start" ? { ...chunk, messageId: undefined } : chunk));
}

/** Returns chunks that build the same message, with deltas merged and without what a later chunk replaces. Other chunks stay as they are. */
export function compact(chunks) {
  const kept = [], data = new Map(), latest = new Map(); // positions in `kept`: of data parts, and of each subject's last chunk in this step
  for (let chunk of chunks) {
    const { type } = chunk, subject = subjectOf(chunk), positions = type.startsWith("data-") ? data : latest;
    const at = positions.get(subject), earlier = kept[at];
    if (earlier?.type === type && (type in DELTAS || type === "message-metadata" || positions === data)) {
      kept[at] = folded(earlier, chunk);
      continue;
    }
    if (earlier?.type === "tool-input-delta" && (type === "tool-input-available" || type === "tool-input-error")) kept[at] = undefined;
    if (earlier?.preliminary && (type === "tool-output-available" || type === "tool-output-error")) {
      const { output, preliminary, ...lasting } = earlier;
      chunk = { ...lasting, ...chunk };
      kept[at] = undefined;
    }
    if (type === "start-step" || type === "reset-step") latest.clear();
    if (type === "reset-step") data.clear();
    if (subject) positions.set(subject, kept.length);
    kept.push(chunk);
  }
  return kept.filter(Boolean);
}

/** Names the part, or the metadata, that a chunk changes and that a later chunk can change again. */
function subjectOf(chunk) {
  const [kind] = chunk.type.split("-");
  if (kind === "text" || kind === "reasoning") return `${kind} ${chunk.id}`;
  if (kind === "tool") return `${kind} ${chunk.toolCallId}`;
  if (kind === "data") return chunk.id != null && !chunk.transient && JSON.stringify([chunk.type, chunk.id]);
  return chunk.messageMetadata != null && "metadata";
}

function folded(earlier, later) {
  const member = DELTAS[later.type], providerMetadata = later.providerMetadata ?? earlier.providerMetadata;
  if (member) return { ...earlier, [member]: earlier[member] + later[member], providerMetadata };
  return later.type === "message-metadata" ? merged(earlier, later) : { ...earlier, data: later.data };
}

function merged(earlier, later) {
  if (![earlier, later].every((each) => each && typeof each === "object" && !Array.isArray(each))) return later;
  return { ...earlier, ...Object.fromEntries(Object.entries(later).map(([name, value]) => [name, merged(earlier[name], value)])) };
}
