// Type declarations for "moot-client/ai/react".

import type { UseChatHelpers } from "@ai-sdk/react";
import type { ChatInit, UIMessage } from "ai";
import type { ChatHandle, MootMessage } from "./transport.js";

/**
 * `useChat` for a conversation that tabs and users share. It loads the history, streams every reply whoever asked for it, and
 * sends tool approvals. `stop` ends the reply for all viewers. `document` must be the same object in every render. It takes the
 * options of `useChat`, and returns the same helpers.
 */
export declare function useMootChat<M extends UIMessage = MootMessage>(
  document: ChatHandle,
  options?: Omit<ChatInit<M>, "transport" | "messages"> & { experimental_throttle?: number },
): UseChatHelpers<M>;
