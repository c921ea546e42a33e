// The entry point `moot-client/backend`: feeds and page tokens, in Node.js. See backend.d.ts.

import { setTimeout as sleep } from "node:timers/promises";

import { call } from "./grpc.js";

const POLL_MS = 200;

function checkStrings(values) {
  for (const [name, value] of Object.entries(values)) {
    if (typeof value !== "string") throw new TypeError(`\`${name}\` must be a string, not ${value}`);
  }
}

export async function* feed(client, space, aggregate, options = {}) {
  for await (const { changes } of feedPages(client, space, aggregate, options)) {
    for (const change of changes) {
      if (options.signal?.aborted) return;
      yield change;
    }
  }
}

export async function* feedPages(client, space, aggregate, { after = "", signal, ...others } = {}) {
  const [unknown] = Object.keys(others);
  if (unknown) throw new TypeError(`feed has no option \`${unknown}\`: it has after and signal`);
  checkStrings({ space, aggregate, after });
  for (;;) {
    let page;
    try {
      page = await call(client, "DocumentService/Feed", { 1: space, 2: aggregate, 3: after }, signal);
    } catch (error) {
      const isClosed = client.isOver && client.error.reason === "OUTCOME_UNKNOWN"; // only `close` ends a client with this reason
      if (isClosed || signal?.aborted) return;
      if (error.retryable) continue;
      throw error;
    }
    const rows = JSON.parse(page.text(1)), next = page.text(2), caughtUp = !page.integer(3);
    const changes = rows.map((row) => ({ ...row, after: row === rows.at(-1) ? next : after })); // `next` would skip the rest of the page
    yield { changes, after: next, caughtUp };
    after = next;
    if (caughtUp) await sleep(POLL_MS);
  }
}

export async function createToken(client, { principal, durationMs, spaces = [], ...others }) {
  const [unknown] = Object.keys(others); // a misspelled `spaces` would give a token for the whole cluster
  if (unknown) throw new TypeError(`createToken has no option \`${unknown}\`: it has principal, durationMs and spaces`);
  checkStrings({ principal });
  if (!Array.isArray(spaces) || spaces.some((space) => typeof space !== "string")) throw new TypeError("`spaces` must be an array of strings");
  if (!Number.isSafeInteger(durationMs) || durationMs < 1) throw new RangeError(`\`durationMs\` must be a positive integer, not ${durationMs}`);
  const made = await call(client, "AdminService/CreateToken", { 1: principal, 2: durationMs, 3: spaces });
  return { token: made.text(1), expires: new Date(made.integer(2)) };
}
