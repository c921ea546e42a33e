// Checks of the page's and the worker's adapter, in which the script itself is the assistant: node adapters.mjs NODE_URL

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { simulateReadableStream, streamText, tool } from "ai";
import { connect } from "moot-client";
import { conversation, mootTransport } from "moot-client/ai";
import { useMootChat } from "moot-client/ai/react";
import { replyWith } from "moot-client/ai/worker";
import { createElement, useEffect, useState } from "react";
import { createRoot } from "react-dom/client";
import { z } from "zod";

const clients = ["ann@acme", "assistant@service"].map((principal) => connect({ url: process.argv[2], principal }));
const { signal } = new AbortController();
const USAGE = { inputTokens: {}, outputTokens: {} };
const modelOf = (stream) => ({ specificationVersion: "v3", supportedUrls: {}, doStream: async () => ({ stream }) });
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
    { type: "finish", finishReason: { unified: "tool-calls" }, usage: USAGE },
  ];
  const model = modelOf(simulateReadableStream({ chunks }));
  const pay = tool({ inputSchema: z.object({}), execute: () => Promise.reject(new Error("the key sk-1 is invalid")) });
  assert.ok(await replyWith({ document, signal }, ({ messages }) => streamText({ model, messages, tools: { pay } })));
  assert.match(log.mock.calls.map((call) => call.arguments).join(), /chats\/tool\nError: the key sk-1/);
  assert.doesNotMatch(JSON.stringify(await room.read()), /key sk-1/);
});

const endingOf = async (room) => (await conversation(await room.read())).at(-1).metadata.error;

for (const [raw, ending] of [["eos", ""], [undefined, "The model's reply ended early."]]) {
  test(`a reply whose provider gives the finish reason ${raw} ends with "${ending}"`, async () => {
    const [room, document] = await asked(`finish-${raw}`);
    const chunks = [{ type: "text-start", id: "t" }, { type: "finish", finishReason: { unified: "other", raw }, usage: USAGE }];
    await replyWith({ document, signal }, ({ messages }) => streamText({ model: modelOf(simulateReadableStream({ chunks })), messages }));
    assert.equal(await endingOf(room), ending);
  });
}

/** Renders `useMootChat`. Returns a function that resolves to the hook's result once that meets a condition. */
function rendered(context, room) {
  const root = createRoot(container());
  let latest, check = () => {};
  root.render(createElement(function Conversation() {
    latest = useMootChat(room);
    useEffect(() => void check());
    return null;
  }));
  context.after(() => root.unmount());
  return (condition) => new Promise((resolve) => (check = () => latest && condition(latest) && resolve(latest))());
}

const statuses = ({ messages }) => messages.map(({ role, metadata }) => `${role} ${metadata.status}`).join();

test("a refused question is not shown, its error ends with the reply, and a retry adds no question", async (context) => {
  const [room] = await asked("refused"), until = rendered(context, room);
  const { ask, retry, stop } = await until(({ messages }) => messages.length > 0);
  assert.equal(await ask("me too"), false);
  assert.equal(statuses(await until(({ problem }) => problem === "The assistant is still replying.")), "user done");
  await stop();
  await until((chat) => statuses(chat) === "user done,assistant stopped" && !chat.problem);
  assert.deepEqual(await Promise.all([retry(), retry()]), [true, false]);
  assert.equal(Object.keys((await room.read()).messages).length, 2);
});

test("an error ends when a page learns that a complete reply has replaced the failed one", async (context) => {
  const [room, document] = await asked("replaced"), listeners = new Set();
  await document.send("fail_reply", { attempt: await document.send("claim_reply"), error: "No." });
  const subscribe = (listener) => (listeners.add(listener), listener(page.view), () => listeners.delete(listener));
  const page = { view: await room.read(), read: () => room.read(), subscribe }, until = rendered(context, page);
  await until(({ error }) => error?.message === "No.");
  await room.send("regenerate", { after: "1" });
  await replyWith({ document, signal }, () => [{ type: "text-start", id: "t" }]);
  page.view = await room.read();
  for (const listener of listeners) listener(page.view);
  await until((chat) => statuses(chat) === "user done,assistant done" && !chat.error);
});

test("a stop that is delayed does not end a later reply", async (context) => {
  const [room] = await asked("delayed");
  let reconnect;
  const online = new Promise((resolve) => (reconnect = resolve));
  const page = { get view() { return room.view; }, read: () => room.read(), subscribe: room.subscribe, send: (...message) => online.then(() => room.send(...message)) };
  const stopping = (await rendered(context, page)(({ messages }) => messages.length > 0)).stop();
  await room.send("stop_reply");
  const { id } = await room.send("say", { id: "2", text: "again" });
  reconnect();
  await stopping;
  assert.equal((await room.read()).messages[id].status, "streaming");
});

// This comes last, because the clients' clock goes back when it ends.
test("a reply fails only if the model is silent for a minute outside a tool call", async ({ mock }) => {
  const [room, document] = await asked("silence"), realNow = performance.now.bind(performance);
  let skippedMs = 0, written = () => {}, abortSignal;
  mock.method(performance, "now", () => realNow() + skippedMs);
  const send = (...message) => document.send(...message).finally(() => written());
  /** Skips time, and waits for two writes, between which the worker checks the silence. */
  async function pass(ms) {
    for (const stepMs of [ms, 1000]) {
      skippedMs += stepMs;
      await new Promise((resolve) => (written = resolve));
    }
  }
  await replyWith({ document: { send, read: () => document.read() }, signal }, async function* (request) {
    ({ abortSignal } = request);
    await pass(35_000);
    yield { type: "start" };
    await pass(35_000);
    yield { type: "tool-input-available", toolCallId: "call", toolName: "search", input: {} };
    await pass(600_000);
    await pass(0);
    yield { type: "tool-output-available", toolCallId: "call", output: "found" };
    skippedMs += 60_000;
    await new Promise(() => {});
  });
  const [{ output }] = (await conversation(await room.read()))[1].parts;
  assert.deepEqual([output, await endingOf(room), abortSignal.aborted], ["found", "The model stopped responding.", true]);
});
