// The page's copies of what the server has answered.

import { ask } from "./parts.js";

const GONE = ["UNKNOWN_DOCUMENT", "UNKNOWN_SPACE", "PERMISSION_DENIED", "UNAUTHENTICATED"];
const LASTING = ["INVALID_REQUEST", "REPLAY_DIFFERS"];

/** Whether an error means that the page must no longer show what it has read. */
export const isGone = (error) => GONE.includes(error.reason);

/**
 * The latest answer to one call: a `value` or an `error`.
 *
 * Only one request is in flight, and only the last one waits, so dragging a slider skips the positions that it passes.
 */
export class Answer {
  /** @type {any} */
  value = null;
  /** @type {any} */
  error = null;
  /** Counts the changes of `value` and `error`. */
  revision = 0;
  #call;
  #onChange;
  #asked = "";
  /** @type {object | null} */
  #waiting = null;
  #loading = false;

  constructor(call, onChange) {
    this.#call = call;
    this.#onChange = onChange;
  }

  /** Asks unless the answer is known. version: whatever else the answer depends on. */
  want(parameters, version) {
    const asked = JSON.stringify([parameters, version]);
    const mayRecover = this.error && !LASTING.includes(this.error.reason) && !this.#loading;
    if (asked === this.#asked && !mayRecover) return;
    this.#asked = asked;
    this.#waiting = parameters;
    if (!this.#loading) this.#load();
  }

  /** Drops the answer, and any that is on its way. */
  forget() {
    this.#asked = "";
    this.#waiting = null;
    this.#set(null, null);
  }

  async #load() {
    this.#loading = true;
    while (this.#waiting) {
      const { revision } = this;
      const request = ask(this.#call, this.#waiting);
      this.#waiting = null;
      const [value, error] = await request.then((answer) => [answer, null], (failure) => [null, failure]);
      if (revision !== this.revision) continue;
      this.#set(value, error);
      this.#onChange();
    }
    this.#loading = false;
  }

  #set(value, error) {
    this.value = value;
    this.error = error;
    this.revision += 1;
  }
}
