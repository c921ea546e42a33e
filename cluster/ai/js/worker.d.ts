// Type declarations for "moot-client/ai/worker".

import type { ModelMessage, ToolSet, UIMessageChunk } from "ai";
import type { ChatHandle, MootMessage } from "./transport.js";

/** The argument of `generate`, which returns a `ReplyOutput`. */
export interface ReplyRequest {
  /** The conversation, ready for `streamText`. */
  messages: ModelMessage[];
  /** The same conversation with each message's author. */
  uiMessages: MootMessage[];
  /** Aborted when a user stops the reply, the model stays silent, or this worker loses the lease. */
  abortSignal: AbortSignal;
}

/** The result of `streamText`, or a stream of UI message chunks. */
export type ReplyOutput = { toUIMessageStream(): AsyncIterable<UIMessageChunk> } | AsyncIterable<UIMessageChunk>;

/**
 * Writes the reply that a chat document has asked for, and resolves to whether this call completed it. `generate` is not called if
 * another worker is writing the reply. An `error` chunk fails the reply with its text, and an `abort` chunk stops it. An exception
 * fails the reply with a generic message, and propagates. The reply also fails if the model ends it early, as at its length limit.
 * @param options Pass the `tools`, so that their `toModelOutput` applies to earlier results too. The reply fails if no chunk arrives
 * for `silenceMs`, one minute by default, unless a tool call is waiting for its result.
 */
export declare function replyWith(
  ask: { document: ChatHandle; signal: AbortSignal },
  generate: (request: ReplyRequest) => ReplyOutput | PromiseLike<ReplyOutput>,
  options?: { tools?: ToolSet; silenceMs?: number },
): Promise<boolean>;
