// Type declarations for "moot-client/worker": functions that answer the asks of documents, in Node.js.

import type { Client, LiveDocument } from "../moot.js";

interface AskMetadata {
  /** The ask's ID. It is the same in all attempts, so use it as an idempotency key. */
  readonly id: string;
  /** A client that acts as the worker's principal. */
  readonly client: Client;
  /** That client's handle to the document that sent the ask. */
  readonly document: LiveDocument;
  /** When the ask times out. */
  readonly deadline: Date;
  /** The attempt number, starting at 1, as far as the cluster knows. */
  readonly attempt: number;
  /** The trace context of the command that sent the ask, if that command was traced. */
  readonly traceparent: string | undefined;
}

/** The ask that a worker function is handling. */
export interface Ask extends AskMetadata {
  /** Aborted when the attempt times out or the process stops. Pass it to `fetch` and similar calls. */
  readonly signal: AbortSignal;
}

/** The options of `worker`. */
export interface WorkerOptions<Request, Answer> {
  /** The backoff after a failed attempt. The delay doubles from `firstMs` (1 s) up to `mostMs` (5 minutes), with jitter. */
  retry?: { firstMs?: number; mostMs?: number };
  /** The time limit for all attempts, after which the ask is closed without an answer. Default: until the ask's deadline. */
  withinMs?: number;
  /**
   * The time limit for one attempt, at most 55 minutes. Default: 5 minutes. If the function returns later anyway, its value is
   * delivered or undone.
   */
  timeoutMs?: number;
  /**
   * Compensates for an answer that does not take effect. It is also called, without an answer, when retries are exhausted. It is
   * retried until it succeeds, so it must be idempotent.
   */
  undo?: (answer: Answer | undefined, request: Request, ask: Ask) => unknown;
  /** Selects the requests for this function, if its principal has several. One of them may omit it, and receives all others. */
  accepts?: (request: any) => boolean;
}

/** A worker function. It can still be called like the original function. */
export interface Worker<Request = any, Answer = any> {
  (request: Request, ask: Ask): Answer | Promise<Answer>;
  /** The principal whose asks it answers. */
  readonly principal: string;
}

/**
 * Declares a function that answers the asks that documents send to `principal`. Export it from a project's `workers.ts`. Its
 * result is the answer, and it runs at least once for each ask.
 */
export function worker<Request = any, Answer = unknown>(
  principal: string,
  run: (request: Request, ask: Ask) => Answer | Promise<Answer>,
  options?: WorkerOptions<Request, Answer>,
): Worker<Request, Answer>;

/** A non-retryable error that a worker function throws to close its ask without an answer. The document receives the message. */
export class Final extends Error {}

/** The functions that `serve` runs. Await `stop` at shutdown. */
export interface Pool {
  /** Stops accepting asks, waits up to `graceMs` (25 s) for running functions, and releases the remaining asks. */
  stop(graceMs?: number): Promise<void>;
}

/**
 * Runs worker functions in this process. They must be all functions of the client's principal.
 * @param options `concurrency` limits the concurrent calls, to 50 by default. `log` receives a message for each failure.
 */
export function serve(
  client: Client,
  space: string,
  workers: Worker[],
  options?: { concurrency?: number; log?: (message: string) => void },
): Pool;

/** An ask that is leased to this process. It is delivered again if the lease expires, or the connection or the leader is lost. */
export interface LeasedAsk<Request = any> extends AskMetadata {
  /** The request, as plain JSON. */
  readonly request: Request;
  /** The handler that receives the answer. */
  readonly handler: string;
  /** Answers the ask, and resolves to the handler's result. Rejects with ASK_CLOSED if the ask is no longer open. */
  answer(value: unknown): Promise<unknown>;
  /** Closes the ask without an answer. */
  refuse(reason: string): Promise<unknown>;
  /** Ends the lease, so that the ask is delivered again after this delay. */
  release(afterMs?: number): void;
}

/** The options of `asks`. */
export interface AsksOptions {
  /** The maximum number of asks that are leased at a time, from 1 to 1,000. Default: 1. */
  take?: number;
  /** The duration of a lease, from one second to one hour. Default: one minute. */
  leaseMs?: number;
  /** Whether to receive undo asks too, whose IDs start with "undo:". Default: false. */
  undoes?: boolean;
  /** Ends the iteration. */
  signal?: AbortSignal;
}

/**
 * Yields the asks to the client's principal in a space, until the client is closed. Leaving the loop releases the unanswered
 * asks. Throws `Refused` if the cluster denies the stream.
 */
export function asks<Request = any>(client: Client, space: string, options?: AsksOptions): AsyncGenerator<LeasedAsk<Request>, void>;
