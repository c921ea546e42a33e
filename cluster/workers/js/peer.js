// Method calls between the main thread and the lease thread.

import { Refused } from "../refused.js";

const CLOSED = { reason: "OUTCOME_UNKNOWN", message: "the connection is closed", applied: "unknown" };

/** An error as plain data, because cloning an `Error` drops its members. */
export const plainError = (error) => JSON.parse(JSON.stringify({ ...error, message: error?.message ?? String(error) }));

/** Returns true for only the first thread that calls it with this shared array. */
export const takeOffer = (offer) => Atomics.exchange(offer, 0, 1) === 0;

/** The object at the other end of a message port. It can call the methods of `local`. */
export class Peer {
  #port;
  #pending = new Map();
  #lastId = 0;

  constructor(port, local) {
    this.#port = port;
    port.on("message", async ({ id, method, values, result, error }) => {
      if (!method) return this.#settle(id, result, error);
      if (!id) return local[method](...values);
      try {
        port.postMessage({ id, result: await local[method](...values) });
      } catch (thrown) {
        port.postMessage({ id, error: plainError(thrown) });
      }
    });
    port.on("close", () => {
      this.#port = undefined;
      for (const id of this.#pending.keys()) this.#settle(id, undefined, CLOSED);
    });
  }

  notify(method, ...values) {
    this.#port?.postMessage({ method, values });
  }

  request(method, ...values) {
    return new Promise((resolve, reject) => {
      if (!this.#port) throw new Refused(CLOSED);
      this.#port.postMessage({ id: ++this.#lastId, method, values });
      this.#pending.set(this.#lastId, { resolve, reject });
    });
  }

  #settle(id, result, error) {
    const { resolve, reject } = this.#pending.get(id);
    this.#pending.delete(id);
    if (error) reject(new Refused(error));
    else resolve(result);
  }
}
