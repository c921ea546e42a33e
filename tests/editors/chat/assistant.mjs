// A worker process that replies with `streamText`: node assistant.mjs MODEL_URL NODE_URL...

import { once } from "node:events";

import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { streamText, tool } from "ai";
import { connect } from "moot-client";
import { replyWith } from "moot-client/ai/worker";
import { serve, worker } from "moot-client/worker";
import { z } from "zod";

const [baseURL, ...url] = process.argv.slice(2), principal = "assistant@service";
const model = createOpenAICompatible({ name: "mock", baseURL })("mock");
const pay = tool({
  inputSchema: z.object({ cents: z.number() }),
  needsApproval: true,
  execute: ({ cents }, { abortSignal }) => (cents > 0 ? `paid ${cents}` : once(abortSignal, "abort")),
});
const options = { model, tools: { pay }, onError() {}, _internal: { generateId: () => "call_0" } }; // every approval has this id
const reply = worker(principal, (request, ask) => replyWith(ask, ({ messages, abortSignal }) => streamText({ ...options, messages, abortSignal })));

serve(connect({ url, principal }), "chats", [reply]);
process.on("disconnect", () => process.exit());
