// Receives the asks that documents address to a client's principal. Delivery is at least once.

import { createHash, randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

import { jsonOf } from "../json.js";
import { Refused } from "../refused.js";
import { connectBeside } from "./connection.js";

/** The reasons that mean that an ask is not open. Deleting a document closes its asks. */
export const CLOSED = new Set(["ASK_CLOSED", "DOCUMENT_DELETED", "UNKNOWN_DOCUMENT", "UNKNOWN_SPACE"]);
/** The reasons that mean that the document has run the answer's handler, or never will. */
const DECIDED = new Set(["HANDLER_REFUSED", "HANDLER_FAILED", "BUDGET_EXCEEDED", "POISONED", "INVALID_PAYLOAD", "TOO_LARGE"]);
const KEY_MS = 300_000; // how long a document remembers an idempotency key
const REASON_CHARACTERS_MAX = 1000;
const RETRY_MIN_MS = 200;
const RETRY_MAX_MS = 5000;

const unknown = (message) => ({ error: { reason: "OUTCOME_UNKNOWN", message } });

/** An ask that is leased to this process. See worker.d.ts. */
export class LeasedAsk {
  #connection;
  #leased;

  constructor(client, connection, leased) {
    this.#connection = connection;
    this.#leased = leased;
    this.client = client;
    this.document = client.document(`${leased.document.space}/${leased.document.key}`);
    this.id = leased.ask;
    this.request = leased.request;
    this.handler = leased.handler;
    this.deadline = new Date(leased.deadline_ms);
    this.attempt = leased.attempt;
    this.ageMs = leased.age_ms ?? 0;
    this.traceparent = leased.traceparent;
    this.lost = leased.lost ?? 0;
    this.interrupted = leased.interrupted ?? false;
  }

  answer = async (value) => this.#finish(await this.sendAnswer(jsonOf(value) ?? null));

  refuse = async (reason) => this.#finish(await this.sendRefusal(reason));

  release = (afterMs = 0) => this.#connection.release(this.#leased, afterMs);

  announce = () => this.#connection.announce(this.#leased);

  hold = (limitMs) => this.#connection.hold?.(this.#leased, limitMs);

  #finish({ error, payload }) {
    if (!error || CLOSED.has(error.reason)) this.release();
    if (error) throw new Refused(error);
    return payload;
  }

  /** Sends an answer, and resolves to the reply. since: the earliest time at which another worker may have sent the same one. */
  async sendAnswer(value, since = this.client.now()) {
    const isOverdue = this.client.now() - since >= KEY_MS;
    const reply = await this.#insist({ value }, JSON.stringify(value));
    if (reply.error?.reason === "OUTCOME_UNKNOWN") {
      // If the answer was refused, the ask is still open, and every retry with the same key would have this outcome again.
      const again = await this.#insist({ value }, randomUUID());
      return CLOSED.has(again.error?.reason) ? reply : again;
    }
    return isOverdue && reply.error?.reason === "ASK_CLOSED" ? unknown("another worker may have given the same answer") : reply;
  }

  /** Closes the ask without an answer, and resolves to the reply. */
  sendRefusal(reason) {
    const refused = String(reason).slice(0, REASON_CHARACTERS_MAX) || "there is no answer";
    return this.#insist({ refused }, ` ${refused}`);
  }

  /**
   * Retries until the outcome is known or the client is closed, because the outcome decides whether to undo the answer.
   *
   * Equal content gives equal idempotency keys, so a second worker with the same answer receives the first one's outcome.
   */
  async #insist(answer, content) {
    const { client } = this;
    const idempotency_key = createHash("sha256").update(this.id + content).digest("hex").slice(0, 48);
    const operation = { document: this.#leased.document, answer: { ask: this.id, ...answer, idempotency_key } };
    let protectedUntil = Infinity;
    for (let pause = RETRY_MIN_MS; !client.isOver; pause = Math.min(2 * pause, RETRY_MAX_MS)) {
      const began = client.now();
      const reply = await this.#call(operation);
      const { error } = reply;
      if (CLOSED.has(error?.reason) && client.now() >= protectedUntil) return unknown("the idempotency key may have expired");
      if (!error || CLOSED.has(error.reason) || (error.reason === "OUTCOME_UNKNOWN" && error.details?.key)) return reply;
      // A rejection such as an expired token does not resolve an earlier attempt whose outcome is unknown.
      const isInDoubt = protectedUntil < Infinity && !DECIDED.has(error.reason) && !error.details?.kept;
      if (!isInDoubt && !error.retryable && error.reason !== "OUTCOME_UNKNOWN") return reply;
      if (error.applied !== "no") protectedUntil = Math.min(protectedUntil, began + KEY_MS);
      await sleep(Math.max(pause, error.retry_after_ms ?? 0), undefined, { ref: false }); // an open client keeps the process alive
    }
    return unknown("the client is closed");
  }

  /** An answer needs no lease, so it can still be sent after the stream of asks has ended. */
  async #call(operation) {
    if (!this.#connection.isOver) return this.#connection.call(operation);
    const connection = connectBeside(this.client);
    try {
      return await (connection.isOver ? unknown("the client is closed") : connection.call(operation));
    } finally {
      connection.close();
    }
  }
}

/** Yields the asks to the client's principal in a space. See worker.d.ts. */
export const asks = (client, space, options) => asksOver(connectBeside, client, space, options);

/** Like `asks`, over the connection that `connect` opens. */
export async function* asksOver(connect, client, space, { take = 1, leaseMs = 60_000, undoes = false, signal } = {}) {
  if (typeof space !== "string") throw new TypeError(`${space} is not the name of a space`);
  for (const [name, number] of Object.entries({ take, leaseMs })) {
    if (number !== number >>> 0) throw new RangeError(`\`${name}\` must be a whole number, not ${number}`);
  }
  const arrived = [];
  let wake = () => {};
  const connection = connect(client, { space, take, lease_ms: leaseMs, undoes }, (leased) => {
    arrived.push(leased);
    wake();
  });
  connection.over.signal.addEventListener("abort", () => wake());
  signal?.addEventListener("abort", () => connection.close(), { signal: connection.over.signal });
  try {
    while (!connection.isOver && !signal?.aborted) {
      if (arrived.length) yield new LeasedAsk(client, connection, arrived.shift());
      else await new Promise((resolve) => (wake = resolve));
    }
    // Only `close` ends a client with this reason.
    if (connection.error && connection.error.reason !== "OUTCOME_UNKNOWN") throw connection.error;
  } finally {
    connection.close();
  }
}
