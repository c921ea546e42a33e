// Counts what a client retains after it has used many notes in turn: `node --expose-gc retention.mjs URL SPACE`.

import assert from "node:assert/strict";
import { setMaxListeners } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "moot-client";
import { MootProvider } from "moot-client/yjs";
import * as Y from "yjs";

const [url, space] = process.argv.slice(2);
const REMEMBERED = 256, NOTES = 300, BATCH = 50, PATIENCE_MS = 60_000;
const client = connect({ url, principal: "ann@acme" }), note = (key) => client.document(`${space}/retention-${key}`);
console.warn = () => {}; // a watch fails on purpose

async function until(condition) {
  for (const deadline = Date.now() + PATIENCE_MS; !condition(); await sleep(100)) {
    assert.ok(Date.now() < deadline, `never ${condition}`);
    gc();
  }
}

const { signal } = new AbortController(); // it outlives the messages
setMaxListeners(BATCH, signal);
async function visit(key) {
  await Promise.all([note(key).create(), note(key).send("share", { user: "ann@acme", role: "editor" }, { signal })]);
  await note(key).read();
  const provider = new MootProvider(note(key), new Y.Doc());
  provider.doc.getText().insert(0, "text");
  provider.destroy();
  await new Promise((resolve, reject) => provider.on("change", ({ saved, error }) => (error ? reject(error) : saved && resolve())));
}

// Each of these is in use for a different reason.
const held = note("held");
let hasHeard = false;
note("missing").subscribe((view) => (hasHeard ||= Boolean(view)));
note("present").present({ client: 1, clock: 1, state: "{}" });
await note("shown").show({ updates: { latest: 1 } });

// Within a second, this can visit more notes than a gateway lets one client watch.
for (let first = 0; first < NOTES; first += BATCH) await Promise.all(Array.from({ length: BATCH }, (_, at) => visit(first + at)));
await until(() => client.documents.references.size === 4 && client.incarnations.references.size <= REMEMBERED + 4);
assert.deepEqual(client.documents.values().map(({ key }) => key.split("-")[1]), ["held", "missing", "present", "shown"]);
assert.equal(note("held"), held);
await note("missing").create();
await until(() => hasHeard);

// The client forgets idle documents in batches, so name enough others for the first note to go.
for (let key = NOTES; client.session.documents.has(`${space}/retention-0`); key++) {
  assert.ok(key < 3 * NOTES, "the session forgets idle documents");
  await note(key).read().catch(() => {});
}
await note(0).send("push", { data: "AAA=" });
assert.equal((await note(0).read()).last, 2, "a forgotten document's sequence numbers are not reused");
client.close();
