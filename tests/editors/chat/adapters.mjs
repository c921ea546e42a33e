// Checks of the page's and the worker's adapter, in which the script itself is the assistant: node adapters.mjs NODE_URL

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { simulateReadableStream, streamText, tool } from "ai";
import { connect } from "moot-client";
import { mootTransport } from "moot-client/ai";
import { useMootChat } from "moot-client/ai/react";
import { replyWith } from "moot-client/ai/worker";
import { createElement, useEffect, useState } from "react";
import { createRoot } from "react-dom/client";
import { z } from "zod";

const clients = ["ann@acme", "assistant@service"].map((principal) => connect({ url: process.argv[2], principal }));
const { signal } = new AbortController();
after(() => clients.forEach((client) => client.close()));

// React needs no more of a DOM for a component that renders nothing.
globalThis.window = { HTMLIFrameElement: class {} };
const container = () => ({ nodeType: 1, tagName: "div", ownerDocument: null, addEventListener() {} });

/** Starts a reply, and returns the user's and the assistant's handle. */
async function asked(key) {
  const handles = clients.map((client) => client.document(`chats/${key}`));
  await handles[0].send("say", { id: "1", text: "go" });
  return handles;
}

/** Returns the user's handle of a reply that has streamed 120 characters, each in its own batch. */
async function streaming(key, charactersPerPart) {
  const [room, document] = await asked(key), attempt = await document.send("claim_reply");
  await Promise.all(Array.from({ length: 120 }, (_, index) => {
    const id = `${Math.floor(index / charactersPerPart)}`, start = index % charactersPerPart ? [] : [{ type: "text-start", id }];
    const chunks = [...start, { type: "text-delta", id, delta: "x" }].map((chunk) => `${JSON.stringify(chunk)}\n`).join("");
    return document.send("append_reply", { attempt, chunks });
  }));
  return room;
}

/** Makes React's scheduler run out of time in two of three iterations of the event loop, as it may on a busy machine. */
function starveScheduler({ mock, signal }) {
  let iteration = 0, nowMs = performance.now();
  const count = () => signal.aborted || setImmediate(count, iteration++);
  count();
  mock.method(performance, "now", () => (nowMs += iteration % 3 ? 6 : 0));
}

test("a late reader receives the text so far as one delta", async () => {
  for await (const { delta } of await mootTransport(await streaming("late", 120)).reconnectToStream()) {
    if (delta) return assert.equal(delta.length, 120);
  }
  assert.fail("no text");
});

for (const charactersPerPart of [120, 1]) {
  test(`a component whose effect sets state opens during a reply with parts of ${charactersPerPart}`, async (context) => {
    const room = await streaming(`react-${charactersPerPart}`, charactersPerPart), root = createRoot(container());
    starveScheduler(context);
    await new Promise((resolve, reject) => root.render(createElement(function Conversation() {
      const { messages } = useMootChat(room, { onError: reject }), [shown, setShown] = useState([]);
      useEffect(() => setShown(messages), [messages]);
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1); // a slow render, during which timers expire
      if (shown[1]?.parts.map(({ text }) => text).join("").length === 120) resolve();
      return null;
    }))).finally(() => root.unmount());
  });
}

test("a batch costs the worker its own size", async ({ mock }) => {
  const [, document] = await asked("cost"), encode = mock.method(TextEncoder.prototype, "encode"), send = mock.fn((...values) => document.send(...values));
  assert.ok(await replyWith({ document: { send, read: () => document.read() }, signal }, async function* () {
    yield { type: "text-start", id: "t" };
    yield { type: "text-delta", id: "t", delta: "x".repeat(50_000) };
    while (send.mock.callCount() < 20) yield await sleep(20, { type: "text-delta", id: "t", delta: "y" });
  }));
  assert.ok(encode.mock.calls.filter((call) => call.arguments[0].length >= 50_000).length < 12);
});

test("a tool's exception is logged, and hidden from viewers", async ({ mock }) => {
  const [room, document] = await asked("tool"), log = mock.method(console, "error", () => {});
  const chunks = [
    { type: "tool-call", toolCallId: "call", toolName: "pay", input: "{}" },
    { type: "finish", finishReason: { unified: "tool-calls" }, usage: { inputTokens: {}, outputTokens: {} } },
  ];
  const model = { specificationVersion: "v3", supportedUrls: {}, doStream: async () => ({ stream: simulateReadableStream({ chunks }) }) };
  const pay = tool({ inputSchema: z.object({}), execute: () => Promise.reject(new Error("the key sk-1 is invalid")) });
  assert.ok(await replyWith({ document, signal }, ({ messages }) => streamText({ model, messages, tools: { pay } })));
  assert.match(log.mock.calls.map((call) => call.arguments).join(), /chats\/tool\nError: the key sk-1/);
  assert.doesNotMatch(JSON.stringify(await room.read()), /key sk-1/);
});
