// Runs worker functions for the asks of a cluster's documents, like cluster/client/worker_runner.py.
//
// Invariants
// - At most `concurrency` functions run at a time, not counting those that have exceeded their timeout.
// - An ask that is delivered again while this process works on it joins that work.
// - An ask takes more slots with each attempt that it has lost, until it runs alone, as in cluster/client/worker_slots.py.

import { setMaxListeners } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import { asksOver } from "./asks.js";
import { ALONE_AFTER, Job, UNDO_PREFIX } from "./job.js";
import { connectorFor } from "./threaded_connection.js";

const CONCURRENCY_MAX = 1000;
const LEASE_SPARE_MS = 60_000; // added to the timeout, to cover waiting for a slot and sending the answer
const UNKNOWN_AGAIN_MS = 30_000; // a worker with newer code may have a function for the request
const REOPEN_MS = 5000;

const longestMs = (workers) => Math.ceil(Math.max(...workers.map(({ timeoutMs }) => timeoutMs)));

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
    const leaseMs = longestMs(workers) + LEASE_SPARE_MS;
    const connect = await connectorFor(client, this.log);
    let reported;
    do {
      try {
        for await (const lease of asksOver(connect, client, space, { take: this.concurrency, leaseMs, undoes: true, signal: this.over })) {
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
    const hasCrashed = lease.interrupted && lease.lost > ALONE_AFTER;
    // An ask that needs many slots must be able to outwait the attempts that hold them.
    const beginsBefore = job.now() + LEASE_SPARE_MS / 2 + (lease.lost ? longestMs(workers) : 0);
    const attempt = async () => {
      if (this.isStopping || entry.isClosed || job.now() > beginsBefore) return this.release(entry);
      if (hasCrashed) return () => job.crashed();
      if (lease.attempt > 1) await entry.lease.announce(); // a first attempt saves the round trip
      this.over.throwIfAborted();
      return isUndo ? job.undoDropped(lease.request.value) : job.attempt();
    };
    const step = async () => {
      const conclude = await attempt().finally(() => entry.active--);
      await conclude?.(); // within the slots, or the next ask could crash the process before the answer is out
    };
    entry.active++;
    await this.inSlot(step, hasCrashed ? 0 : lease.lost);
  }

  /** Runs a step for an ask after a delay. It occupies no slot until then. */
  later(entry, afterMs, step) {
    this.begin(entry, () => this.sleep(afterMs).then(() => this.inSlot(step)));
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

  /** Runs a step once earlier steps have started and enough slots are free. lost: how many attempts its ask has lost. */
  async inSlot(step, lost = 0) {
    const needed = lost >= ALONE_AFTER ? this.concurrency : lost ? Math.floor(Math.sqrt(this.concurrency)) : 1;
    await new Promise((start) => {
      this.waiting.push({ needed, start });
      this.#grant();
    });
    try {
      this.over.throwIfAborted();
      return await step();
    } finally {
      this.free += needed;
      this.#grant();
    }
  }

  #grant() {
    while (this.waiting[0]?.needed <= this.free) {
      const { needed, start } = this.waiting.shift();
      this.free -= needed;
      start();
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
