// A Yjs editor and a chat follow the policies of a team: node shared_policies.mjs NODE_URL

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { Chat } from "@ai-sdk/react";
import { connect } from "moot-client";
import { mootTransport } from "moot-client/ai";
import { MootProvider } from "moot-client/yjs";
import * as Y from "yjs";

const TIMEOUT_MS = 60_000;
const client = connect({ url: process.argv[2], principal: "ann@acme" });
const [team, note, room] = ["teams/a", "notes/a", "chats/a"].map((name) => client.document(name));

async function until(condition) {
  for (const deadline = Date.now() + TIMEOUT_MS; !condition(); await sleep(10)) assert.ok(Date.now() < deadline, `never ${condition}`);
}

await team.create();
await team.send("appoint", { role: "editor" });
for (const document of [note, room]) await document.create();

const provider = new MootProvider(note, new Y.Doc());
const text = provider.doc.getText();
text.insert(0, "one");
await until(() => provider.saved && note.view.last === 1);
const { position } = note;

const transport = mootTransport(room);
const chat = new Chat({ transport });
await room.send("say", { id: "1", text: "secret" });
await transport.stop();
transport.follow(chat);
await until(() => chat.messages.length === 2); // the question, and the stopped reply

await team.send("appoint", { role: "reader" });
await until(() => provider.readOnly);
assert.deepEqual(note.position, position);
text.insert(3, " two");

await team.send("appoint", { role: "" });
await until(() => note.view.last === undefined);
await until(() => chat.messages.length === 0);

await team.send("appoint", { role: "editor" });
await until(() => !provider.readOnly && provider.saved && note.view.last === 2);
await until(() => chat.messages[0]?.parts[0].text === "secret");
assert.equal(text.toString(), "one two");
process.exit();
