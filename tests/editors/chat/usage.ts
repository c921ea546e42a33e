// Uses the declarations of "moot-client/ai" with the AI SDK's own types. It is only type-checked.

import { Chat, useChat } from "@ai-sdk/react";
import { streamText, type ChatTransport, type LanguageModel, type UIMessage } from "ai";
import { connect, type Live } from "moot-client";
import { conversation, mootTransport } from "moot-client/ai";
import { useMootChat } from "moot-client/ai/react";
import { replyWith } from "moot-client/ai/worker";
import { worker } from "moot-client/worker";
import type * as module from "./chats";

declare const model: LanguageModel;
const typed: Live<typeof module> = connect().document("chats/1");

export const plain: ChatTransport<UIMessage> = mootTransport(connect().document("chats/1"));
const transport = mootTransport(typed);
useChat({ transport, resume: true, messages: await conversation(await typed.read()) });
transport.follow(new Chat({ transport }));
export const author: string | undefined = useMootChat(typed, { onError: console.error }).messages[0].metadata?.author;
export const reply = worker("assistant@service", (request, ask) =>
  replyWith(ask, ({ messages, abortSignal }) => streamText({ model, messages, abortSignal }), { tools: {} }));

// @ts-expect-error: a message needs an id
typed.send("say", { text: "hi" });
// @ts-expect-error: a string is not a stream of chunks
worker("assistant@service", (request, ask) => replyWith(ask, () => "hi"));
