// The thread that holds the connections of a process's pools, so that leases survive a function that blocks the main thread.
//
// Invariant: while the main thread is blocked, a running call keeps its leases until its time limit, and no longer.

import { setTimeout as sleep } from "node:timers/promises";
import { parentPort } from "node:worker_threads";

import { WorkConnection } from "./connection.js";
import { Peer, plainError, takeOffer } from "./peer.js";

const BLOCKED_MS = 10_000; // an ask that the main thread has not taken by then is left to other workers
const OVERDUE_MS = 1000; // the main thread has this long to report a timeout itself
const RENEWAL_MS = 3000;

/**
 * The other end of a `ThreadedConnection`.
 *
 * running: the ask and the timer of each call in progress, by the call's number.
 */
class LeaseKeeper {
  running = new Map();

  constructor({ port, options, hasToken, work }) {
    this.main = new Peer(port, this);
    const token = hasToken ? () => this.main.request("token") : undefined;
    const connection = (this.connection = new WorkConnection({ ...options, token }, work, (leased) => this.#offer(leased)));
    // @ts-expect-error: the client sets `error` through `update`, which the compiler cannot follow.
    const report = () => this.main.notify("end", plainError(connection.error));
    if (connection.isOver) report();
    else connection.over.signal.addEventListener("abort", report);
    port.on("close", () => {
      for (const number of this.running.keys()) this.ended(number);
      connection.close();
    });
  }

  call = (operation) => this.connection.call(operation);

  announce = (leased) => this.connection.announce(leased);

  release = (leased, afterMs) => this.connection.release(leased, afterMs);

  started(number, leased, limitMs) {
    const expire = () => {
      this.ended(number);
      this.#giveBack(leased);
    };
    this.running.set(number, { ask: leased.ask, timer: setTimeout(expire, limitMs + OVERDUE_MS) });
  }

  ended(number) {
    clearTimeout(this.running.get(number)?.timer);
    this.running.delete(number);
  }

  /** Claims a lease that a document grants, and renews it until the call ends or the document declines. */
  async claim(number, { space, key }, { claim, renew, parameters }) {
    const document = this.connection.document(`${space}/${key}`), attempt = await document.send(claim);
    const keep = async () => {
      do await sleep(RENEWAL_MS);
      while (this.running.has(number) && (await document.send(renew, { attempt, ...parameters }).catch(() => true)));
    };
    if (attempt) keep();
    return attempt;
  }

  #offer(leased) {
    const offer = new Int32Array(new SharedArrayBuffer(4));
    const isRunning = () => [...this.running.values()].some(({ ask }) => ask === leased.ask); // a new leader delivers it again
    const timer = setTimeout(() => !isRunning() && takeOffer(offer) && this.#giveBack(leased), BLOCKED_MS);
    const settle = () => clearTimeout(timer);
    this.main.request("offer", leased, offer).then(settle, settle);
  }

  /** Without a lease to keep, it disconnects until the main thread responds, so that a stuck process attracts no asks. */
  #giveBack(leased) {
    if (this.running.size > 0) return this.release(leased, 0);
    this.connection.hangUp();
    this.main.request("ping").then(() => this.connection.again(), () => {});
  }
}

if (!parentPort) throw new Error("lease_thread.js must run in a worker thread");
parentPort.on("message", (opening) => new LeaseKeeper(opening));
parentPort.postMessage("ready");
