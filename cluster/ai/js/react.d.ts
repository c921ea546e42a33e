// Type declarations for "moot-client/ai/react".

import type { UseChatHelpers } from "@ai-sdk/react";
import type { ChatInit, UIMessage } from "ai";
import type { ChatHandle, MootMessage } from "./transport.js";

/** What `useMootChat` adds to the helpers of `useChat`. While a request is pending, as in a double click, another does nothing. */
export interface ChatRequests {
  /** Sends a message, and resolves to whether the document has stored it. Only then does it appear in `messages`. */
  ask(text: string): Promise<boolean>;
  /** Replaces the reply to the last message of a user, and resolves to whether the document has agreed. */
  retry(): Promise<boolean>;
  /** Why the last `ask` or `retry` was refused, or "". It ends with the next request, or when a reply ends. */
  problem: string;
  /** Whether an `ask` or `retry` is waiting for the document. */
  isPending: boolean;
}

/**
 * `useChat` for a conversation that tabs and users share. It loads the history, streams every reply whoever asked for it, and
 * sends tool approvals. `stop` ends the reply for all viewers. `document` must be the same object in every render. It takes the
 * options of `useChat`, and returns the same helpers and `ChatRequests`.
 */
export declare function useMootChat<M extends UIMessage = MootMessage>(
  document: ChatHandle,
  options?: Omit<ChatInit<M>, "transport" | "messages"> & { experimental_throttle?: number },
): UseChatHelpers<M> & ChatRequests;
