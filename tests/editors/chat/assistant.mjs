// A worker process that replies with `streamText`: node assistant.mjs MODEL_URL NODE_URL...

import { once } from "node:events";
import { setImmediate as nextTask } from "node:timers/promises";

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
const search = tool({ inputSchema: z.object({}), execute: () => "found" });
const options = { model, tools: { pay, search }, onError() {}, _internal: { generateId: () => "call_0" } }; // every approval has this id

/** Makes each iteration of the event loop take 750 ms, for longer than a lease lasts. */
async function overload() {
  for (let iteration = 0; iteration < 16; iteration++) {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 750);
    await nextTask();
  }
}

async function generate({ messages, abortSignal }) {
  if (messages.at(-1).content[0].text === "overload") await overload();
  return streamText({ ...options, messages, abortSignal });
}

serve(connect({ url, principal }), "chats", [worker(principal, (request, ask) => replyWith(ask, generate))]);
process.on("disconnect", () => process.exit());
