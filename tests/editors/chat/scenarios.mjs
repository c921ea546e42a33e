// Drives the AI SDK's chat class against a cluster: node scenarios.mjs SCENARIO,... WORKER_FOLDER NODE_URL...
//
// It prints "ok NAME" for each scenario that passes. "kill KEY" asks the caller to kill a document's leader, and to reply with a line.

import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import { Chat } from "@ai-sdk/react";
import { lastAssistantMessageIsCompleteWithApprovalResponses as sendAutomaticallyWhen } from "ai";
import { connect } from "moot-client";
import { mootTransport } from "moot-client/ai";

import { mockModel } from "./model.mjs";

const TIMEOUT_MS = 60_000;
const [names, cwd, ...url] = process.argv.slice(2), model = await mockModel(), { calls } = model;
const startWorkers = () => [0, 1].map(() => fork("assistant.mjs", [model.url, ...url], { cwd }));
let workers = startWorkers(), key, tabs = [];

async function until(condition) {
  for (const deadline = Date.now() + TIMEOUT_MS; !condition(); await sleep(20)) {
    if (Date.now() < deadline) continue;
    assert.fail(`${key}: ${condition}\n${JSON.stringify(tabs.map(({ chat }) => [chat.status, `${chat.error}`, chat.messages]))}`);
  }
}

/** Opens the current scenario's document like a new page. */
function open(principal, { follows = true } = {}) {
  const client = connect({ url, principal }), transport = mootTransport(client.document(`chats/${key}`));
  const errors = [], chat = new Chat({ transport, sendAutomaticallyWhen, onError: (error) => errors.push(error) });
  const unfollow = follows ? transport.follow(chat) : () => {};
  const text = () => (chat.lastMessage?.role === "assistant" ? chat.lastMessage.parts.map((part) => part.text ?? "").join("") : "");
  const has = (status) => chat.status === "ready" && chat.lastMessage?.metadata?.status === status;
  const tab = { chat, transport, errors, text, has, close: () => (unfollow(), client.close()) };
  tabs.push(tab);
  return tab;
}

/** Ends the model's latest call, and waits until these tabs show exactly its text. */
async function complete(...viewers) {
  const latest = calls.at(-1);
  latest.isEnding = true;
  await until(() => viewers.every((tab) => tab.has("done") && tab.text() === latest.text));
  assert.deepEqual(viewers.flatMap(({ errors }) => errors), []);
}

const call = ({ chat }) => chat.lastMessage?.parts.find(({ type }) => type === "tool-pay");
const authors = ({ chat }) => chat.messages.map(({ metadata }) => metadata.author);

const scenarios = {
  async shared() {
    const ann = open("ann@acme"), bob = open("bob@acme");
    ann.chat.sendMessage({ text: "long" });
    await until(() => bob.chat.status === "streaming" && bob.text());
    await complete(ann, bob);
    await bob.chat.sendMessage({ text: "thanks" });
    await complete(ann, bob);
    assert.deepEqual(authors(ann), ["ann@acme", "assistant@service", "bob@acme", "assistant@service"]);
    assert.deepEqual(calls.map(({ messages }) => messages.map(({ content }) => content)), [["long"], ["long", calls[0].text, "thanks"]]);
  },

  async reload() {
    const before = open("ann@acme");
    before.chat.sendMessage({ text: "long" });
    await until(before.text);
    before.close();
    const after = open("ann@acme", { follows: false });
    after.chat.resumeStream();
    await until(() => after.text().length > before.text().length);
    await complete(after);
    assert.equal(calls.length, 1);
  },

  async stop() {
    const ann = open("ann@acme"), bob = open("bob@acme");
    for (const stop of [ann.chat.stop, bob.transport.stop]) {
      ann.chat.sendMessage({ text: "long" });
      await until(() => [ann, bob].every((tab) => tab.chat.status === "streaming" && tab.text()));
      await stop();
      await until(() => calls.at(-1).isAborted && ann.has("stopped") && bob.has("stopped") && ann.text() === bob.text());
      assert.ok(ann.text() && calls.at(-1).text.startsWith(ann.text()));
    }
    assert.equal(calls.length, 2);
  },

  async regenerate() {
    const ann = open("ann@acme"), bob = open("bob@acme");
    await ann.chat.sendMessage({ text: "hello" });
    await complete(ann, bob);
    await bob.chat.regenerate();
    await complete(ann, bob);
    assert.deepEqual([calls.length, calls[1].messages, authors(ann).length], [2, calls[0].messages, 2]);
  },

  async search() {
    const ann = open("ann@acme");
    const hasFound = (id) => ann.has("done") && ann.chat.lastMessage.parts.some(({ toolCallId, output }) => toolCallId === id && output === "found");
    await ann.chat.sendMessage({ text: "search" });
    await until(() => hasFound("call-1"));
    await ann.chat.regenerate();
    assert.deepEqual(ann.errors, []);
    await until(() => hasFound("call-2"));
    assert.deepEqual([calls[1].messages, ann.chat.messages.length], [calls[0].messages, 2]);
  },

  async approval() {
    const ann = open("ann@acme"), bob = open("bob@acme");
    for (const [approved, state, result] of [[true, "output-available", "paid 5"], [false, "output-denied", "why not"]]) {
      await ann.chat.sendMessage({ text: "pay 5" });
      await until(() => bob.has("done") && call(bob)?.state === "approval-requested");
      const count = calls.length;
      await bob.chat.addToolApprovalResponse({ id: call(bob).approval.id, approved, reason: "why not" });
      await until(() => calls.length > count && calls.at(-1).text);
      await complete(ann, bob);
      await until(() => [ann, bob].every((tab) => call(tab).state === state && call(tab).approval.approved === approved));
      assert.equal(calls.at(-1).messages.at(-1).content, result);
    }
    assert.deepEqual([calls.length, authors(ann).length], [4, 4]);
  },

  async outdated() {
    const ann = open("ann@acme", { follows: false }), bob = open("bob@acme");
    await ann.chat.sendMessage({ text: "pay 5" });
    await until(() => bob.has("done"));
    await bob.chat.regenerate();
    assert.equal(call(ann).approval.id, call(bob).approval.id);
    await ann.chat.addToolApprovalResponse({ id: call(ann).approval.id, approved: true });
    await until(() => ann.chat.error);
    assert.deepEqual([calls.length, call(bob).state], [2, "approval-requested"]);
  },

  async overload() {
    const ann = open("ann@acme");
    await ann.chat.sendMessage({ text: "overload" });
    assert.deepEqual([ann.errors, calls.length], [[], 1]);
    await complete(ann);
  },

  async refusal() {
    const ann = open("ann@acme"), bob = open("bob@acme");
    ann.chat.sendMessage({ text: "long" });
    await until(bob.text);
    await bob.chat.sendMessage({ text: "pay 5" });
    const reply = () => bob.chat.messages[1], { length } = calls[0].text;
    await until(() => reply().parts.at(-1).text.length > length);
    await complete(ann);
    await until(() => reply().metadata.status === "done");
    assert.deepEqual([bob.chat.error?.name, bob.chat.lastMessage.parts[0].text], ["ReplyInProgress", "pay 5"]);
    await bob.chat.regenerate();
    await bob.chat.addToolApprovalResponse({ id: call(bob).approval.id, approved: true });
    await until(() => calls.length === 3 && bob.has("done"));
    await bob.chat.regenerate();
    await until(() => call(bob)?.state === "output-available");
    assert.equal(bob.chat.error?.name, "ToolHasRun");
  },

  async interruption() {
    const ann = open("ann@acme");
    await ann.chat.sendMessage({ text: "pay 0" }); // this call runs until it is aborted
    await ann.chat.addToolApprovalResponse({ id: call(ann).approval.id, approved: true });
    await until(() => ann.chat.lastMessage.metadata.status === "streaming");
    await ann.transport.stop();
    await until(() => call(ann).state === "output-error");
    await ann.chat.sendMessage({ text: "hello" });
    await complete(ann);
    assert.deepEqual(calls.at(-1).messages.slice(-2).map(({ content }) => content), ["The tool call was interrupted.", "hello"]);
  },

  async error() {
    const ann = open("ann@acme"), bob = open("bob@acme");
    await ann.chat.sendMessage({ text: "fail" });
    await until(() => ann.chat.status === "error" && bob.chat.status === "error");
    await ann.chat.sendMessage({ text: "hello" });
    await until(() => ann.has("done") && bob.has("done"));
    assert.deepEqual([ann, bob].map(({ errors }) => errors.map(({ message }) => message)), [["An error occurred."], ["An error occurred."]]);
    assert.equal(calls.length, 2);
  },

  async leader() {
    const ann = open("ann@acme", { follows: false }), bob = open("bob@acme");
    ann.chat.sendMessage({ text: "long" });
    await until(() => ann.text() && bob.text());
    console.log(`kill ${key}`);
    await once(process.stdin, "data");
    const { length } = calls[0].text;
    await until(() => ann.text().length > length && bob.text().length > length);
    await complete(ann, bob);
    assert.equal(calls.length, 1);
  },

  async worker() {
    const ann = open("ann@acme"), bob = open("bob@acme");
    ann.chat.sendMessage({ text: "long" });
    await until(() => ann.text() && bob.text());
    for (const each of workers) each.kill("SIGKILL");
    workers = startWorkers();
    await until(() => calls[1]?.text && [ann, bob].every((tab) => tab.text() && calls[1].text.startsWith(tab.text())));
    await complete(ann, bob);
    assert.deepEqual([calls.length, authors(ann).length], [2, 2]);
  },
};

for (key of names.split(",")) {
  calls.length = 0;
  const client = connect({ url, principal: "ann@acme" });
  await client.document(`chats/${key}`).create();
  client.close();
  await scenarios[key]();
  for (const tab of tabs.splice(0)) tab.close();
  console.log(`ok ${key}`);
}
process.exit();
