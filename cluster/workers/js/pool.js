// Runs worker functions for the asks of a cluster's documents, like cluster/client/worker_runner.py.
//
// Invariants
// - At most `concurrency` functions run at a time, not counting those that have exceeded their timeout.
// - An ask that is delivered again while this process works on it joins that work.

import { setMaxListeners } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import { asks } from "./asks.js";
import { Job, UNDO_PREFIX } from "./job.js";

const CONCURRENCY_MAX = 1000;
const LEASE_SPARE_MS = 60_000; // added to the timeout, to cover waiting for a slot and sending the answer
const UNKNOWN_AGAIN_MS = 30_000; // a worker with newer code may have a function for the request
const REOPEN_MS = 5000;

/**
 * A worker pool with bounded concurrency.
 *
 * entries: the state of each ask in progress, by ID. `lease` is its latest delivery, `users` counts the tasks that refer to it,
 *   and `active` counts those that will release the lease. `consumed` is the answer with which this process closed it.
 * over: aborted when the pool has stopped.
 */
export class Pool {
  entries = new Map();
  tasks = new Set();
  waiting = [];
  #control = new AbortController();
  over = this.#control.signal;

  constructor({ concurrency = 50, log = console.error } = {}) {
    if (!Number.isInteger(concurrency) || concurrency < 1 || concurrency > CONCURRENCY_MAX) {
      throw new RangeError(`\`concurrency\` must be between 1 and ${CONCURRENCY_MAX}`);
    }
    Object.assign(this, { concurrency, free: concurrency, log });
    setMaxListeners(0, this.over);
  }

  /** Starts answering a space's asks to the client's principal. `workers` must be all functions of that principal. */
  serve(client, space, workers) {
    if (!workers.length || workers.some(({ principal }) => !principal || principal !== workers[0].principal)) {
      throw new TypeError("serve needs functions that were made with `worker`, all for the same principal");
    }
    const general = workers.filter(({ accepts }) => !accepts);
    if (general.length > 1) {
      throw new TypeError(`${general[0].name} and ${general[1].name} both answer for ${workers[0].principal}: give one the option \`accepts\``);
    }
    this.#receive(client, space, [...workers.filter(({ accepts }) => accepts), ...general]);
  }

  async #receive(client, space, workers) {
    const leaseMs = Math.ceil(Math.max(...workers.map(({ timeoutMs }) => timeoutMs))) + LEASE_SPARE_MS;
    let reported;
    do {
      try {
        for await (const lease of asks(client, space, { take: this.concurrency, leaseMs, undoes: true, signal: this.over })) {
          this.#dispatch(lease, workers);
        }
      } catch (error) {
        if (error.message !== reported) this.log(`${workers[0].principal} cannot receive asks from ${space}: ${error.message}`);
        reported = error.message;
      }
      await sleep(REOPEN_MS, undefined, { ref: false });
    } while (!this.over.aborted && !client.isOver);
  }

  #dispatch(lease, workers) {
    if (this.isStopping) return; // closing the stream releases it
    const entry = this.entries.get(lease.id) ?? { id: lease.id, users: 0, active: 0 };
    entry.lease = lease;
    if (entry.isClosed) this.release(entry);
    else if (!entry.active) this.begin(entry, () => this.#work(entry, workers));
  }

  async #work(entry, workers) {
    const { lease } = entry;
    const isUndo = lease.id.startsWith(UNDO_PREFIX);
    const request = isUndo ? lease.request.request : lease.request;
    const worker = workers.find(({ accepts }) => !accepts || accepts(request));
    if (!worker) {
      const { space, key } = lease.document;
      this.log(`no worker function accepts the request from ${space}/${key}: ${JSON.stringify(request).slice(0, 200)}`);
      return this.release(entry, UNKNOWN_AGAIN_MS);
    }
    const job = new Job(this, entry, worker, request);
    const beginsBefore = job.now() + LEASE_SPARE_MS / 2;
    const attempt = () => (this.isStopping || entry.isClosed || job.now() > beginsBefore ? this.release(entry) : job.attempt());
    entry.active++;
    const conclude = await (isUndo ? job.undoDropped(lease.request.value) : this.inSlot(attempt)).finally(() => entry.active--);
    await conclude?.();
  }

  /** Starts a task that works on an ask, and that `stop` waits for. */
  begin(entry, step) {
    entry.users++;
    this.entries.set(entry.id, entry);
    const task = step()
      .catch((error) => {
        if (this.over.aborted) return;
        this.log(`a worker has failed: ${error?.stack ?? error}`);
        this.release(entry, UNKNOWN_AGAIN_MS);
      })
      .finally(() => {
        this.tasks.delete(task);
        if (!--entry.users) this.entries.delete(entry.id);
      });
    this.tasks.add(task);
  }

  /** Runs a step as soon as fewer than `concurrency` are running. */
  async inSlot(step) {
    if (this.free) this.free--;
    else await new Promise((resolve) => this.waiting.push(resolve));
    try {
      this.over.throwIfAborted();
      return await step();
    } finally {
      if (this.waiting.length) this.waiting.shift()();
      else this.free++;
    }
  }

  /** Ends an ask's lease. afterMs: the delay before it is delivered again, if it is still open. */
  release(entry, afterMs) {
    if (afterMs || !this.isStopping) entry.lease.release(afterMs); // during shutdown, free capacity would only attract new asks
  }

  sleep(ms) {
    return sleep(ms, undefined, { signal: this.over });
  }

  /** Stops accepting asks, waits up to `graceMs` for running work, and releases the remaining asks. */
  async stop(graceMs = 25_000) {
    this.isStopping = true;
    let isLate = false;
    const late = this.sleep(graceMs).then(() => (isLate = true), () => {});
    while (this.tasks.size && !isLate) await Promise.race([late, Promise.all(this.tasks)]); // a task may start another
    for (const { id, lease } of this.entries.values()) {
      this.log(`the worker stops with unfinished work for ask ${id} of ${lease.document.space}/${lease.document.key}`);
    }
    this.#control.abort();
  }
}
