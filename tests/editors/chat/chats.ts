// The chat document of the tests, like tests/ai/chats.py.

import { chatHandlers, chatState, chatVisible } from "moot-client/ai/document";
import { anyone, document, type Policy } from "moot-client/document";

const mayChat: Policy<typeof chatState> = (doc, who) => who === "ann@acme" || who === "bob@acme";
const mayRead: Policy<typeof chatState> = (doc, who) => who !== "eve@acme";

export const chat = document({ gate: anyone, onMissing: "create", state: { ...chatState }, visible: { ...chatVisible(mayRead) } });

export const {
  say, regenerate, decide, stop_reply, claim_reply, append_reply, finish_reply, fail_reply, check_lease, worker_returned,
  ReplyInProgress, ConversationFull, InvalidMessage, NotAuthor, ToolHasRun, UnknownApproval,
} = chatHandlers(chat, { mayChat, bytesMax: 100_000, toolsSafeToRepeat: ["search"] });
