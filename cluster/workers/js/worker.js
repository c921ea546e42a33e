// The entry point `moot-client/worker`: functions that answer the asks of documents, in Node.js. See worker.d.ts.

import { Pool } from "./pool.js";

export { asks } from "./asks.js";
export { Final } from "./job.js";

const PAUSE_MAX_MS = 3_600_000; // the longest delay for which a gateway postpones an ask
const TIMEOUT_MAX_MS = 55 * 60_000; // shorter than the longest lease, which is one hour

/** Declares a function that answers the asks that documents send to a principal. */
export function worker(principal, run, { retry = {}, withinMs = Infinity, timeoutMs = 300_000, undo, accepts, ...others } = {}) {
  const { firstMs = 1000, mostMs = 300_000, ...rest } = retry;
  const [unknown] = Object.keys({ ...others, ...rest });
  if (unknown) throw new TypeError(`worker has no option \`${unknown}\`: it has retry { firstMs, mostMs }, withinMs, timeoutMs, undo and accepts`);
  if (!/^.+@[^@]+$/.test(principal)) throw new TypeError(`worker needs a principal, such as payments@acme, not ${principal}`);
  if (typeof run !== "function") throw new TypeError("worker needs a function: (request, ask) => answer");
  if (!(0 < firstMs && firstMs <= mostMs && mostMs <= PAUSE_MAX_MS)) {
    throw new RangeError(`the backoff delays must satisfy 0 < firstMs <= mostMs <= ${PAUSE_MAX_MS}`);
  }
  if (!(0 < timeoutMs && timeoutMs <= TIMEOUT_MAX_MS)) throw new RangeError(`\`timeoutMs\` must be positive and at most ${TIMEOUT_MAX_MS}`);
  if (!(withinMs > 0)) throw new RangeError("`withinMs` must be positive");
  const made = Object.defineProperty((request, ask) => run(request, ask), "name", { value: run.name || principal });
  return Object.assign(made, { principal, retry: { firstMs, mostMs }, withinMs, timeoutMs, undo, accepts });
}

/** Answers a space's asks to the client's principal with these functions, until the returned pool is stopped. */
export function serve(client, space, workers, options) {
  const pool = new Pool(options);
  pool.serve(client, space, workers);
  return pool;
}
