// Type declarations for react.js.

import type { Client, Refused } from "./moot.js";

/** Returns the client's `status`, `saved` and `error`, and its `statusText` as `text`. */
export function useStatus(client: Client): Pick<Client, "status" | "saved" | "error"> & { text: string };

/** Subscribes to a document. After an `error`, `view` keeps its last value, so check `error` first. */
export function useDocument<V>(document: {
  readonly view: V | undefined;
  subscribe(listener: () => void): () => void;
}): { view: V | undefined; error: Refused | undefined };

/** The result of `useAttempt`. */
export interface Attempt {
  /** Runs the call, and resolves to whether it succeeded. While another call is pending, as in a double click, it does nothing. */
  attempt(call: () => unknown): Promise<boolean>;
  /** The message of the last call's error, or "". It ends at the next attempt. */
  problem: string;
  /** Whether a call is pending. */
  isPending: boolean;
}

/**
 * Tracks the outcome of a user's action, such as a click that sends a message.
 * @param subject What the action applies to, such as the number of a round. When it changes, `problem` ends.
 */
export function useAttempt(subject?: unknown): Attempt;

/**
 * Returns the cluster's time in Unix milliseconds, for countdowns.
 * @param intervalMs How often the component renders again. Default: 250.
 */
export function useNow(client: { now(): number }, intervalMs?: number): number;
