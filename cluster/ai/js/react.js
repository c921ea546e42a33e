// A React hook for shared conversations: `import { useMootChat } from "moot-client/ai/react"`.

import { Chat, useChat } from "@ai-sdk/react";
import { lastAssistantMessageIsCompleteWithApprovalResponses } from "ai";
import { useEffect, useMemo, useRef, useSyncExternalStore } from "react";

import { useAttempt } from "../react.js";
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
  const helpers = useChat({ chat, experimental_throttle: options.experimental_throttle });
  return { ...helpers, ...useRequests(document, chat), stop: transport.stop };
}

/** Requests that bypass the chat, so that it shows a message only once the document has stored it. */
function useRequests(document, chat) {
  const read = () => endedAttempts(document.view);
  const { attempt, problem, isPending } = useAttempt(useSyncExternalStore(document.subscribe, read, read));
  const ask = (text) => attempt(() => document.send("say", { id: chat.generateId(), text }));
  const retry = () => attempt(() => document.send("regenerate", { after: chat.messages.findLast(({ role }) => role === "user")?.id ?? "" }));
  return { ask, retry, problem, isPending };
}

/** It does not change when a reply begins, because a refusal may arrive before or after the view of the reply that caused it. */
function endedAttempts(view) {
  const isReplying = view?.messages?.[view.reply]?.status === "streaming";
  return (view?.reply_attempt ?? 0) - Number(isReplying);
}
