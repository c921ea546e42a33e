// The cluster and the backend, which all sessions share. backend.py implements the routes.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { createSecureContext } from "node:tls";
import { connect } from "moot-client";

const PATIENCE_MS = 90_000;
const DELAY_MAX_MS = 2000;
const HOUR_MS = 3_600_000;

/** Polls until `obstacle` returns nothing. Fails with its last result, which says what is wrong. */
export async function untilNo(obstacle, delayMs = 20) {
  const deadline = Date.now() + PATIENCE_MS;
  for (let found; (found = await obstacle()); await sleep(delayMs)) {
    assert.ok(Date.now() < deadline, found);
    delayMs = Math.min(1.3 * delayMs, DELAY_MAX_MS);
  }
}

let collection;

/** Waits for a garbage collection. It is expensive, so the sessions share it. */
export function nextCollection() {
  return (collection ??= sleep(DELAY_MAX_MS).then(() => {
    collection = undefined;
    gc();
  }));
}

export class Site {
  constructor(addresses) {
    Object.assign(this, addresses);
    this.secureContext = createSecureContext({ ca: this.ca });
  }

  async post(route, parameters) {
    const response = await fetch(`${this.backend}/${route}?${new URLSearchParams(parameters)}`, { method: "POST" });
    assert.ok(response.ok, `the backend failed to serve /${route}`);
    return response.json();
  }

  tokenOf(principal, duration_ms = HOUR_MS) {
    return this.post("token", { principal, duration_ms });
  }

  async clientOf(principal) {
    const token = await this.tokenOf(principal);
    return connect({ url: this.nodes, ca: this.ca, token: () => token });
  }

  /** Runs a `moot` command, and returns its JSON. Another session may kill the leader, so each attempt calls `line` for the arguments. */
  async moot(line) {
    let done;
    await untilNo(async () => {
      done = await this.post("moot", { line: line() });
      return done.code !== 0 && `a command fails: ${done.out}${done.err}`;
    }, 500);
    return JSON.parse(done.out);
  }
}
