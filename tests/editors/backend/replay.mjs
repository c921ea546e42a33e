// Replays an editing trace between two editors, and prints their texts, an observer's, and that of a client that joins at the end.
// It prints a line when a third of the trace is sent, and waits for a line on stdin before it sends the last third.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { gunzipSync } from "node:zlib";

import WebSocket from "ws";
import { WebsocketProvider } from "y-websocket";
import * as Y from "yjs";

globalThis.WebSocket = WebSocket;
const { connect } = await import("moot-client");
const { MootProvider } = await import("moot-client/yjs");
const { trace, batch, key, token, endpoint, nodes } = JSON.parse(process.argv[2]);

/** Converts transactions to updates. Before each one, its author receives exactly what its parents include. */
function updatesOf(transactions) {
  const authors = [new Y.Doc(), new Y.Doc()], written = [[], []], received = [0, 0], versions = [];
  authors.forEach((doc, agent) => (doc.clientID = agent + 1)); // the IDs order concurrent insertions at one position
  return transactions.map(({ agent = 0, parents = [], patches }) => {
    const doc = authors[agent], other = 1 - agent, needed = Math.max(0, ...parents.map((parent) => versions[parent][other]));
    const known = written[other].slice(received[agent], needed);
    received[agent] += known.length;
    for (const update of known) Y.applyUpdate(doc, update);
    doc.once("update", (update) => written[agent].push(update));
    doc.transact(() => {
      for (const [at, deleted, inserted] of patches) {
        doc.getText().delete(at, deleted);
        doc.getText().insert(at, inserted);
      }
    });
    versions.push({ [agent]: written[agent].length, [other]: needed });
    return { agent, update: written[agent].at(-1), known };
  });
}

async function join() {
  const doc = new Y.Doc();
  const provider = endpoint
    ? new WebsocketProvider(endpoint, key, doc, { params: { token }, disableBc: true })
    : new MootProvider(connect({ url: nodes, token: () => token }).document(`notes/${key}`), doc);
  await new Promise((resolve) => provider.on("synced", resolve));
  return provider;
}

/**
 * Applies an author's steps in as few transactions as possible. Waiting for the other's edits would take thousands of round
 * trips, so the editor is handed those that a step depends on. The cluster therefore receives updates before their predecessors.
 */
function type(provider, steps) {
  const { doc } = provider;
  while (steps.length > 0) {
    for (const update of steps[0].known) Y.applyUpdate(doc, update, provider); // with this origin, they are not sent
    doc.transact(() => {
      do Y.applyUpdate(doc, steps.shift().update);
      while (steps[0]?.known.length === 0);
    });
  }
}

/** Waits until a client has every insertion and deletion of the reference. */
async function caughtUp({ doc }) {
  const wanted = Y.snapshot(reference);
  while (!Y.equalSnapshots(Y.snapshot(doc), wanted)) await new Promise((resolve) => doc.once("update", resolve));
}

const steps = updatesOf(JSON.parse(gunzipSync(readFileSync(trace))).txns);
const reference = new Y.Doc(), clients = await Promise.all([join(), join(), join()]);
const batches = Math.ceil(steps.length / batch);
for (let number = 0; number < batches; number++) {
  const part = steps.slice(number * batch, (number + 1) * batch);
  if (number === Math.floor((2 * batches) / 3)) await once(process.stdin, "data");
  for (const author of [0, 1]) type(clients[author], part.filter(({ agent }) => agent === author));
  reference.transact(() => part.forEach(({ update }) => Y.applyUpdate(reference, update)));
  if (number === Math.floor(batches / 3)) console.log("under way");
  await Promise.all(clients.map(caughtUp));
}
clients.push(await join());
process.stdout.write(JSON.stringify(clients.map(({ doc }) => doc.getText().toString())), () => process.exit());
