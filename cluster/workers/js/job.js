// One attempt at an ask, and the delivery of its result. It is equivalent to attempts.py, delivery.py and undo_asks.py in
// cluster/workers, which describe the rules.
//
// Invariant: a value is either consumed or passed to `undo`, never both, unless the document no longer knows whether it consumed
// the value. A value is undone only once its ask is closed or past its deadline. A failed delivery never reruns the function.

import { jsonOf } from "../json.js";
import { CLOSED } from "./asks.js";

export const UNDO_PREFIX = "undo:";
export const ALONE_AFTER = 2; // an ask that has lost this many attempts runs alone in its process
const JOB = Symbol.for("moot.job"); // the member of an ask through which `replyWith` logs and claims its lease
const CRASHED = "the worker's process ended while it was running only this ask";
const SHARE = 0.9; // of an ask's remaining time, which leaves time to report the outcome
const HOLD_MS = 300_000; // how long an ask is withheld from other workers while its result awaits delivery
const REDELIVERY = { firstMs: 1000, mostMs: 30_000 };
const REJECTIONS = new Set(["INVALID_PAYLOAD", "TOO_LARGE", "HANDLER_REFUSED", "POISONED"]);
const ABORTS = new Set(["time", "memory", "recursion", "crash"]);

/** A non-retryable error that a worker function throws to close its ask without an answer. */
export class Final extends Error {
  name = "Final";
}

/** The delay after an attempt. It doubles each time, and is randomly shortened by up to half. */
const pauseMs = ({ firstMs, mostMs }, attempt) => Math.min(mostMs, firstMs * 2 ** (attempt - 1)) * (1 - Math.random() / 2);
const retrying = (ms) => `retrying in ${(ms / 1000).toFixed(1)} s`;

/** Classifies the reply to an answer, like `answer_result` in delivery.py. */
export function verdictOf(error) {
  if (!error || error.details?.kept !== undefined) return "consumed";
  const { reason, details } = error;
  if (CLOSED.has(reason)) return "closed";
  if (reason === "OUTCOME_UNKNOWN") return "forgotten";
  if (REJECTIONS.has(reason) || (reason === "BUDGET_EXCEEDED" && ABORTS.has(details?.limit))) return "rejected";
  return reason === "HANDLER_FAILED" || reason === "BUDGET_EXCEEDED" ? "failed" : "undecided";
}

/**
 * An ask in progress, with the worker function that handles it.
 *
 * entry: the state that all attempts at the ask in this process share. See `Pool`.
 */
export class Job {
  constructor(pool, entry, worker, request) {
    Object.assign(this, { pool, entry, worker, request, ask: entry.lease });
    this.now = this.ask.client.now;
    this.address = `${this.ask.document.space}/${this.ask.document.key}`;
  }

  log(text) {
    this.pool.log(`${this.worker.name}: ${text}`);
  }

  /**
   * Calls a function with a timeout. JavaScript cannot stop a function, so one that ignores its signal is abandoned.
   *
   * late: called with the promise of an abandoned call.
   */
  async call(run, limitMs, late) {
    const { client, document, id, deadline, attempt, traceparent } = this.ask;
    const control = new AbortController();
    const { signal } = control;
    const aborted = new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
    const cause = `stopped after ${Math.round(limitMs)} ms because of \`timeoutMs\` or the ask's deadline`;
    const timer = setTimeout(() => control.abort(new DOMException(cause, "TimeoutError")), limitMs);
    const stop = () => control.abort(this.pool.over.reason);
    this.pool.over.addEventListener("abort", stop);
    const held = this.ask.hold(limitMs), job = { document, claim: held?.claim, log: (text) => this.log(text) };
    const running = (async () => run({ client, document, id: id.replace(UNDO_PREFIX, ""), deadline, attempt, traceparent, signal, [JOB]: job }))();
    try {
      return await Promise.race([aborted, running]);
    } finally {
      clearTimeout(timer);
      held?.end();
      this.pool.over.removeEventListener("abort", stop);
      this.pool.over.throwIfAborted();
      if (signal.aborted) late?.(running);
    }
  }

  /** Calls the function once, and returns the step that delivers the result, schedules a retry or gives up. */
  async attempt() {
    const { worker, ask, pool } = this;
    const began = this.now();
    const late = (running) => {
      const since = this.now();
      const deliver = (value) => pool.inSlot(() => this.deliver(value, since));
      pool.begin(this.entry, () => running.then(deliver, () => {})); // its timeout was reported
    };
    try {
      const limitMs = Math.max(0, Math.min(worker.timeoutMs, (ask.deadline - began) * SHARE));
      const value = await this.call((shown) => worker(this.request, shown), limitMs, late);
      return () => this.deliver(value);
    } catch (error) {
      pool.over.throwIfAborted();
      if (error instanceof Final) return () => this.giveUp(error.message, false);
      return () => this.failed(error?.stack ?? error, ask.attempt, ask.attempt, ask.ageMs + this.now() - began);
    }
  }

  /** Applies the retry policy to the last attempt, which ran alone and was lost. */
  crashed() {
    return this.failed(CRASHED, this.ask.attempt - 1, this.ask.lost, this.ask.ageMs);
  }

  /** Reports that the attempt `number` has failed, and schedules a retry or gives up. `failures` determines the backoff. */
  async failed(cause, number, failures, ageMs) {
    const { worker, ask } = this;
    const pause = pauseMs(worker.retry, failures);
    const isLast = !ask.id.startsWith(UNDO_PREFIX) && (ageMs + pause >= worker.withinMs || this.now() + pause >= ask.deadline);
    this.log(`failed for ${this.address}, attempt ${number}, ${isLast ? "no more attempts" : retrying(pause)}\n${cause}`);
    if (isLast) await this.giveUp(`no answer after ${number} attempts`, Boolean(worker.undo));
    else this.pool.release(this.entry, pause);
  }

  /** since: when the attempt was abandoned, if it was. Other attempts may have answered since then. */
  deliver(value, since) {
    let answer;
    try {
      answer = jsonOf(value) ?? null;
    } catch (error) {
      return this.settle(value, () => this.reject(`the answer has no JSON form: ${error.message}`));
    }
    return this.settle(value, () => this.answer(answer, since));
  }

  /** undoes: whether to call `undo` without an answer, because failed attempts may have had effects. */
  giveUp(reason, undoes) {
    return this.settle(undefined, async () => {
      if (await this.refuse(reason)) return undoes && reason;
      const closed = `ask ${this.ask.id} of ${this.address} was already closed`;
      if (undoes) this.log(`does not undo its failed attempts: ${closed}, perhaps by another attempt's answer`);
    });
  }

  /** Retries `send` until it succeeds or the deadline passes. `send` resolves to the reason to undo the value, if there is one. */
  async settle(value, send, number = 1) {
    const { entry, pool } = this;
    let why;
    if (number === 1) entry.active++;
    try {
      why = await send();
      pool.release(entry);
    } catch (error) {
      why = error.message;
      pool.release(entry, HOLD_MS); // holding the lease would occupy a slot that other documents' asks need
      const leftMs = this.ask.deadline - this.now();
      if (leftMs > 0) {
        if (number === 1) this.log(`will retry delivery for ask ${this.ask.id} of ${this.address}: ${why}`);
        return pool.later(entry, Math.min(pauseMs(REDELIVERY, number), leftMs), () => this.settle(value, send, number + 1));
      }
    }
    entry.active--;
    if (why) await this.undoUntilDone(value, why, 1);
  }

  async undoUntilDone(value, why, number) {
    const pause = await this.undo(value, why, number);
    if (pause) this.pool.later(this.entry, pause, () => this.undoUntilDone(value, why, number + 1));
  }

  /** Sends an answer. Resolves to the reason why it was not consumed, if that is certain. Throws if it must be sent again. */
  async answer(answer, since) {
    const { entry } = this;
    const text = JSON.stringify(answer);
    const { error } = entry.isClosed ? { error: { reason: "ASK_CLOSED" } } : await entry.lease.sendAnswer(answer, since);
    switch (verdictOf(error)) {
      case "consumed":
        return void Object.assign(entry, { isClosed: true, consumed: text });
      case "closed":
        return text !== entry.consumed && "the ask was already closed";
      case "failed":
        entry.isClosed = true;
        return error.message || error.reason;
      case "rejected": {
        if (error.reason !== "HANDLER_REFUSED") return this.reject(error.message);
        const why = error.details?.name || error.message;
        await this.refuse(why);
        return why;
      }
      case "forgotten": // the document may rely on the answer, so undoing it is unsafe
        return this.log(`it is unknown whether ${this.address} accepted ${text.slice(0, 200)} for ask ${this.ask.id}, so it is not undone`);
      default:
        throw new Error(error.message || error.reason);
    }
  }

  /** Closes an ask whose answer cannot be delivered, and resolves to the reason. */
  async reject(cause) {
    const reason = `the answer could not be delivered: ${cause}`;
    await this.refuse(reason);
    this.log(`succeeded for ${this.address}, but ${reason}`);
    return reason;
  }

  /** Closes the ask without an answer. Resolves to false if it was already closed, or may have been. Throws like `answer`. */
  async refuse(reason) {
    const { error } = await this.entry.lease.sendRefusal(reason);
    const verdict = verdictOf(error);
    if (verdict === "closed" || verdict === "forgotten") return false;
    // A handler can refuse an answer, but cannot prevent an ask from being closed.
    if (verdict === "consumed" || verdict === "failed" || error.reason === "HANDLER_REFUSED") return (this.entry.isClosed = true);
    throw new Error(`${reason}, and the ask cannot be closed: ${error.message}`);
  }

  /** Calls `undo` once. Resolves to the delay before a retry, or to 0 if none is needed. */
  async undo(value, why, number) {
    const { worker, pool } = this;
    try {
      if (worker.undo) await this.call((shown) => worker.undo(value, this.request, shown), worker.timeoutMs);
      else this.log(`the answer to ${this.address} was not applied, and there is no undo function: ${why}`);
      return 0;
    } catch (error) {
      pool.over.throwIfAborted();
      const pause = error instanceof Final ? 0 : pauseMs(worker.retry, number);
      this.log(`undo failed for ${this.address}, attempt ${number}, ${pause ? retrying(pause) : "permanently"}\n${error?.stack ?? error}`);
      return pause;
    }
  }

  /** Makes one attempt at an undo ask, in which a document returns an answer that it accepted and then dropped. */
  async undoDropped(value) {
    const { entry, pool } = this;
    const pause = await this.undo(value, "a flow dropped it", this.ask.attempt);
    if (pause) return pool.release(entry, pause);
    const { error } = await entry.lease.sendAnswer(null);
    entry.isClosed = ["consumed", "closed"].includes(verdictOf(error));
    pool.release(entry, entry.isClosed ? undefined : HOLD_MS);
  }
}
