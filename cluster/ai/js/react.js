// A React hook for shared conversations: `import { useMootChat } from "moot-client/ai/react"`.

import { Chat, useChat } from "@ai-sdk/react";
import { lastAssistantMessageIsCompleteWithApprovalResponses } from "ai";
import { useEffect, useMemo, useRef } from "react";

import { mootTransport } from "./transport.js";

const CALLBACKS = ["onData", "onError", "onFinish", "onToolCall"];

export function useMootChat(document, options = {}) {
  const latest = useRef(options);
  useEffect(() => {
    latest.current = options;
  });
  // `useChat` stops a chat of its own when the component unmounts, which would end the reply for all viewers.
  const [chat, transport] = useMemo(() => {
    const transport = mootTransport(document);
    const callbacks = Object.fromEntries(CALLBACKS.map((name) => [name, (event) => latest.current[name]?.(event)]));
    const sendAutomaticallyWhen = lastAssistantMessageIsCompleteWithApprovalResponses;
    return [new Chat({ sendAutomaticallyWhen, ...options, ...callbacks, transport }), transport];
  }, [document]);
  useEffect(() => transport.follow(chat), [chat, transport]);
  return { ...useChat({ chat, experimental_throttle: options.experimental_throttle }), stop: transport.stop };
}
