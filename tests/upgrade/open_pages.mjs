// Two pages that type into one note and follow one chat without pause: node open_pages.mjs SITE KEY
//
// One page and the assistant use the earlier release's client. The other page and the compactor use the current one. For each line of input, the script
// checks the pages and prints "ok". At the end of the input, it checks what the cluster has stored.

import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { Chat } from "@ai-sdk/react";
import { streamText } from "ai";
import { replyWith } from "earlier-client/ai/worker";
import { worker } from "earlier-client/worker";
import { compactor } from "moot-client/yjs/worker";
import * as Y from "yjs";

import { mockModel } from "./model.mjs";

const TIMEOUT_MS = 90_000;
const EDIT_INTERVAL_MS = 200;
const PADDING = "-".repeat(200); // so that the log needs compaction
const { url, ca, tokens } = JSON.parse(process.argv[2]), key = process.argv[3];
const mock = await mockModel(), typed = [], replies = [], errors = [];

async function until(condition) {
  for (const deadline = Date.now() + TIMEOUT_MS; !condition(); await sleep(50)) {
    assert.deepEqual(errors, []);
    assert.ok(Date.now() < deadline, `never ${condition}`);
  }
}

async function clientOf(library, principal) {
  const { connect } = await import(library);
  return connect({ url, ca, token: () => tokens[principal] });
}

async function startWorker(library, principal, space, job) {
  const { serve } = await import(`${library}/worker`);
  serve(await clientOf(library, principal), space, [job], { log: console.error });
}

async function open(library, principal) {
  const { MootProvider } = await import(`${library}/yjs`), { mootTransport } = await import(`${library}/ai`);
  const client = await clientOf(library, principal), note = client.document(`notes/${key}`), transport = mootTransport(client.document(`chats/${key}`));
  const provider = new MootProvider(note, new Y.Doc()), chat = new Chat({ transport, onError: (error) => errors.push(error) });
  provider.on("error", (error) => errors.push(error));
  transport.follow(chat);
  return { note, provider, chat, text: provider.doc.getText() };
}

function type({ provider, text }) {
  typed.push(`${typed.length}${PADDING}`);
  text.insert(text.length, ` ${typed.at(-1)}`);
  provider.awareness.setLocalState({ edits: typed.length });
}

const wordsOf = ({ text }) => text.toString().split(" ").slice(1);
const cursorsOf = ({ provider }) => [...provider.awareness.getStates().values()];
const repliesOf = ({ chat }) => chat.messages.filter(({ role }) => role === "assistant").map(({ parts }) => parts.map(({ text }) => text).join(""));
const openReplyOf = (page) => repliesOf(page)[replies.length] ?? "";

/** Waits until each page has all edits so far, and a later cursor of each page. */
async function checkEditors() {
  const expected = [...typed], hasAll = (words) => expected.every((word) => words.has(word));
  await until(() => pages.every((page) => hasAll(new Set(wordsOf(page)))));
  await until(() => pages.every((page) => cursorsOf(page).filter(({ edits }) => edits > expected.length).length === pages.length));
}

async function startReply() {
  pages[replies.length % pages.length].chat.sendMessage({ text: "long" });
  await until(() => pages.every(openReplyOf));
}

/** Ends the reply, and waits until each page shows exactly the model's text. A worker that has lost its lease calls the model again. */
async function finishReply() {
  await until(() => {
    const latest = Object.assign(mock.calls.at(-1), { isEnding: true });
    return pages.every((page) => page.chat.status === "ready" && page.chat.lastMessage.metadata.status === "done" && openReplyOf(page) === latest.text);
  });
  replies.push(mock.calls.at(-1).text);
}

async function checkStored() {
  await until(() => pages.every(({ provider }) => provider.saved));
  const visitor = await open("moot-client", "bob@acme");
  await until(() => visitor.provider.synced && visitor.chat.messages.length > 0 && visitor.note.view.snapshot);
  assert.deepEqual(wordsOf(visitor).sort(), typed.toSorted());
  await until(() => pages.every(({ text }) => text.toString() === visitor.text.toString()));
  for (const page of [...pages, visitor]) assert.deepEqual(repliesOf(page), replies);
  assert.deepEqual(errors, []);
}

const model = createOpenAICompatible({ name: "mock", baseURL: mock.url })("mock");
const assistant = worker("assistant@service", (request, ask) => replyWith(ask, ({ messages, abortSignal }) => streamText({ model, messages, abortSignal })));
await startWorker("earlier-client", "assistant@service", "chats", assistant);
await startWorker("moot-client", "compactor@service", "notes", compactor);
const pages = [await open("earlier-client", "ann@acme"), await open("moot-client", "bob@acme")];
const typing = setInterval(() => pages.forEach(type), EDIT_INTERVAL_MS);

await startReply();
for await (const _ of createInterface({ input: process.stdin })) {
  await checkEditors();
  await finishReply();
  await startReply();
  console.log("ok");
}
clearInterval(typing);
await finishReply();
await checkStored();
process.stdout.write(`${typed.length} edits, and ${replies.length} replies from ${mock.calls.length} calls of the model`, () => process.exit());
