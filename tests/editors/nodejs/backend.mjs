// Scenarios for a backend in Node.js: `node backend.mjs NAME SETTINGS`. Each must end by itself once its clients are closed.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createInterface } from "node:readline";

import * as prng from "lib0/prng";
import { connect } from "moot-client";
import { createToken, feed, feedPages } from "moot-client/backend";
import { serve } from "moot-client/worker";
import { edit, load, readText, restore } from "moot-client/yjs/backend";
import { compactor, compactorFor } from "moot-client/yjs/worker";
import * as Y from "yjs";

import { contentOf, editRandomly } from "./sessions.mjs";

delete globalThis.WebSocket; // as in Node.js 20
const [name, given] = process.argv.slice(2);
const { url, ca, tokens, httpUrl } = JSON.parse(given);
const clients = [];

function clientOf(principal, options) {
  clients.push(connect({ url, ca, ...(tokens ? { token: () => tokens[principal] } : { principal }), ...options }));
  return clients.at(-1);
}

async function newNote() {
  const note = clientOf("ann@acme").document(`notes/${crypto.randomUUID()}`);
  await note.create();
  return note;
}

const seenBy = (principal, note) => clientOf(principal).document(`notes/${note.key}`);
const append = (note, text) => edit(note, (doc) => doc.getText("default").insert(doc.getText("default").length, text));
const viewWith = (note, test) => new Promise((resolve) => note.subscribe((view) => view && test(view) && resolve(view)));

/** Asks the test to do something to the cluster, and waits until it has. */
async function operator(request) {
  const lines = createInterface(process.stdin);
  console.log(request);
  await once(lines, "line");
  lines.close();
}

/** Reads a feed up to a change of this note to this value, and returns that change. */
async function changeTo(changes, note, value) {
  for (;;) {
    const change = (await changes.next()).value;
    if (change.document === note.key && JSON.stringify(change.value) === JSON.stringify(value)) return change;
  }
}

const scenarios = {
  async edits() {
    const note = await newNote();
    assert.equal(await readText(note), "");
    await append(note, "tea");
    assert.equal(await edit(note, async (doc) => doc.getText("default").length), 3);
    await assert.rejects(edit(note, (doc) => doc.getText("default").delete(0, 1) ?? assert.fail("no")), /no/);
    assert.equal((await note.read()).last, 1, "only a change that returns is stored");
    await append(note, "x".repeat(300_000));
    assert.equal((await load(note)).getText("default").length, 300_003);

    const paragraph = (...children) => ((element) => (element.push(children), element))(new Y.XmlElement("paragraph"));
    const lines = [paragraph(new Y.XmlText("a"), new Y.XmlElement("hardBreak"), new Y.XmlText("b")), paragraph(new Y.XmlText("c"))];
    await edit(note, (doc) => doc.getXmlFragment("page").push(lines));
    assert.equal(await readText(note, "page"), "a\nb\nc");

    await assert.rejects(append(seenBy("reader@acme", note), "!"), { reason: "PERMISSION_DENIED" });
    await assert.rejects(load(seenBy("stranger@acme", note)), { reason: "PERMISSION_DENIED" });
  },

  async versions() {
    const note = await newNote(), random = prng.create(1), versions = [];
    for (let round = 0; round < 25; round++) {
      await edit(note, (doc) => Array.from({ length: 8 }, () => editRandomly(random, doc)));
      versions.push(await load(note));
      const past = prng.oneOf(random, versions);
      await restore(note, Y.encodeStateAsUpdate(past));
      assert.equal(contentOf(await load(note)), contentOf(past), `round ${round}`);
    }
    await assert.rejects(restore(note, "version"), TypeError);
  },

  async compaction() {
    for (const gc of [true, false]) {
      const note = await newNote();
      await append(note, "first draft");
      const version = Y.snapshot(await load(note));
      for (const data of ["not base64", "AAAA/w==", "AQID"]) await note.send("push", { data });
      await edit(note, (doc) => doc.getText("default").delete(0, 6));
      await append(note, "x".repeat(300_000));
      const pool = serve(clientOf("compactor@service"), "notes", [gc ? compactor : compactorFor("compactor@service", { gc })]);
      await viewWith(note, ({ through }) => through === 6);
      await pool.stop();
      assert.equal(await readText(note), `draft${"x".repeat(300_000)}`);
      const past = Y.createDocFromSnapshot(await load(note, { gc: false }), version);
      assert.equal(past.getText("default").toString(), gc ? "draft" : "first draft");
    }
  },

  /** The content is replaced after the compactor or `edit` has read it, and its log grows as long as before. */
  async replaced() {
    const replacements = {
      UNKNOWN_DOCUMENT: (note) => note.delete().then(() => note.create()),
      POSITION_REWOUND: (note) => operator(`restore ${note.key}`),
    };
    for (const [reason, replace] of Object.entries(replacements)) {
      const note = await newNote(), document = seenBy("compactor@service", note), { upload } = document;
      const interfere = () => replace(note).then(() => append(note, "new"));
      await append(note, "old");
      document.upload = (file) => interfere().then(() => upload(file));
      await assert.rejects(compactor({ through: 1 }, { document, signal: new AbortController().signal }), { reason });
      await assert.rejects(edit(seenBy("ann@acme", note), (doc) => doc.getText("default").insert(3, "!") ?? interfere()), { reason });
      assert.equal(await readText(note), "new");
    }
  },

  async feed() {
    const note = await newNote(), client = clientOf("ann@acme"), stop = new AbortController();
    const changes = feed(client, "notes", "Revisions", { signal: stop.signal });
    const { after } = await changeTo(changes, note, { number: 0 });
    await append(note, "tea");
    await changeTo(changes, note, { number: 1 });
    stop.abort();
    assert.ok((await changes.next()).done);

    const once = async (after) => {
      const numbers = [];
      for await (const page of feedPages(client, "notes", "Revisions", { after })) {
        numbers.push(...page.changes.filter((change) => change.document === note.key).map((change) => change.value.number));
        if (page.caughtUp) return { numbers, after: page.after };
      }
    };
    const first = await once("");
    assert.deepEqual([first.numbers, (await once(first.after)).numbers], [[1], []]);

    const resumed = feed(client, "notes", "Revisions", { after });
    await changeTo(resumed, note, { number: 1 });
    await note.delete();
    await changeTo(resumed, note, null);
    await assert.rejects(feed(client, "missing", "Revisions").next(), { reason: "UNKNOWN_SPACE", applied: "no" });
    await assert.rejects(feed(clientOf("ann@acme", { url: httpUrl, ca: undefined }), "notes", "Revisions").next(), /does not serve gRPC/);
    client.close();
    for await (const _ of resumed);
  },

  async failover() {
    const note = await newNote(), changes = feed(clientOf("ann@acme"), "notes", "Revisions");
    await changeTo(changes, note, { number: 0 });
    await operator("kill");
    await append(note, "tea");
    await changeTo(changes, note, { number: 1 });
  },

  async tokens() {
    const note = await newNote(), shop = clientOf("shop@acme"), request = { principal: "17@acme", durationMs: 600_000, spaces: ["notes"] };
    const { token, expires } = await createToken(shop, request);
    assert.ok(shop.now() < expires && expires <= shop.now() + 601_000);
    const page = clientOf("", { token: () => token });
    await append(page.document(`notes/${note.key}`), "tea");
    assert.equal(page.principal, "17@acme");
    await assert.rejects(createToken(clientOf("ann@acme"), request), { reason: "PERMISSION_DENIED" });
    await assert.rejects(createToken(shop, { ...request, space: "notes" }), TypeError);
  },

  async renewal() {
    const note = await newNote(), shop = clientOf("shop@acme"), request = { principal: "17@acme", durationMs: 3000, spaces: ["notes"] };
    const issued = [], token = async () => issued[issued.push(await createToken(shop, request)) - 1].token;
    const client = clientOf("", { token }), changes = feed(client, "notes", "Revisions");
    await changeTo(changes, note, { number: 0 });
    for (let number = 1; client.now() < issued[0].expires.getTime() + 1000; number++) {
      await append(note, ".");
      await changeTo(changes, note, { number });
    }
  },
};

// A CommonJS bundle has no top-level await.
(async () => {
  for (const each of name.split(",")) await scenarios[each]();
  for (const client of clients) client.close();
})();
