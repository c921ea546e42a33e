// Runs unchanged y-websocket clients for a test. Each line of input is the body of an async function, in JSON, and each line of output its result.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import WebSocketPolyfill from "ws";
import { WebsocketProvider } from "y-websocket";
import * as Y from "yjs";

const { url, key, tokens } = JSON.parse(process.argv[2]), warnings = [];
console.warn = (message) => warnings.push(message);

async function until(condition) {
  while (!condition()) await sleep(10);
}

/** Returns a provider that has synced or given up, with its `text` and the codes of its `closes`. */
async function join(who, doc = new Y.Doc()) {
  const provider = new WebsocketProvider(url, key, doc, { params: { token: tokens[who] ?? who }, WebSocketPolyfill, disableBc: true });
  Object.assign(provider, { text: doc.getText("default"), closes: [] });
  provider.on("connection-close", (event) => event && provider.closes.push(event.code));
  await until(() => provider.synced || !provider.shouldConnect);
  return provider;
}

const type = ({ text }, words) => text.insert(text.length, words);
const sees = ({ text }, words) => until(() => text.toString() === words);
const stateOf = (peer, viewer) => viewer.awareness.getStates().get(peer.doc.clientID);

Object.assign(globalThis, { Y, warnings, until, join, type, sees, stateOf });
for await (const line of createInterface(process.stdin)) {
  console.log(JSON.stringify((await new until.constructor(JSON.parse(line))()) ?? null));
}
process.exit();
