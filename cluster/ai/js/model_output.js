// Collects a model's chunks, and detects that the model has fallen silent or ended early.
//
// model_output.py is its equivalent in Python.

/** The default limit on a model's silence. It allows for a cold start, and is far below a worker's `timeoutMs`. */
export const SILENCE_MS = 60_000;
/** What viewers see of an exception, whose message may hold secrets. */
export const HIDDEN_ERROR = "An error occurred.";
export const SILENT = "The model stopped responding.";
const ENDED_EARLY = "The model's reply ended early.";
/** The error for each `finishReason` of an incomplete reply. */
const FINISH_ERRORS = new Map([
  ["length", "The reply reached the model's length limit."],
  ["content-filter", "The model's content filter ended the reply."],
  ["error", ENDED_EARLY],
  ["other", ENDED_EARLY], // the AI SDK's reason for a stream that closes without one
]);

/** A model's chunks on their way to the loop that writes them, which takes them from `arrived`. */
export class ModelOutput {
  /** @type {object[]} */
  arrived = [];
  #silenceMs;
  #heardAt = Infinity;

  constructor(silenceMs) {
    this.#silenceMs = silenceMs;
  }

  /** Collects a `ReplyOutput`. Returns the error with which it ended early, which is empty if it was aborted. */
  async collect(result, { signal, onError }) {
    let reason;
    for await (const chunk of result.toUIMessageStream?.({ onError }) ?? result) {
      if (chunk.type === "error") return chunk.errorText || HIDDEN_ERROR;
      if (chunk.type === "abort" || signal.aborted) return "";
      if (chunk.type === "finish") reason = chunk.finishReason;
      this.arrived.push(JSON.parse(JSON.stringify(chunk))); // the generator may change its objects later
      this.expectChunk();
    }
    const hasOwnReason = reason === "other" && (await result.rawFinishReason); // the provider gave one that the SDK does not know
    return hasOwnReason ? undefined : FINISH_ERRORS.get(reason);
  }

  /** Measures the model's silence from now on. */
  expectChunk() {
    this.#heardAt = performance.now();
  }

  /** Returns whether the next chunk is overdue. If so, only a chunk starts the measurement again. */
  takeTimeout() {
    if (this.arrived.length > 0 || performance.now() - this.#heardAt < this.#silenceMs) return false;
    this.#heardAt = Infinity;
    return true;
  }
}

/** Whether a part is a tool call that may run and has no final result. The model is silent until it has one. */
export function isRunning(part) {
  if (part.state === "approval-responded") return part.approval.approved;
  return part.state === "input-available" || Boolean(part.preliminary);
}
