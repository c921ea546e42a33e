// Type declarations for react.js.

import type { Client, LiveDocument, LiveQuery, Refused } from "./moot.js";

/** Returns the client's `status`, `saved` and `error`, and its `statusText` as `text`. */
export function useStatus(client: Client): Pick<Client, "status" | "saved" | "error"> & { text: string };

/** Subscribes to a document. After an `error`, `view` keeps its last value, so check `error` first. */
export function useDocument<V>(document: {
  readonly view: V | undefined;
  subscribe(listener: () => void): () => void;
}): { view: V | undefined; error: Refused | undefined };

/** Subscribes to a live query. */
export function useQuery<R>(query: LiveQuery<R>): Pick<LiveQuery<R>, "rows" | "next" | "complete" | "error">;

/** The options of `useDraft`. */
export interface DraftOptions {
  /** The name of a string field in the view, and of the message's only parameter. */
  field: string;
  /** The message that sets the field. Its handler must store the text unchanged, or refuse it. */
  channel: string;
  /**
   * A key in localStorage that keeps an unsaved draft when the page closes. The next page sends it. Include the user and the
   * document in the key, and remove it when the user loses access.
   */
  storageKey?: string;
}

/** The result of `useDraft`. */
export interface Draft {
  /** The props for an `<input>` or a `<textarea>`. */
  input: { value: string; onChange(event: { target: { value: string } }): void; onFocus(): void; onBlur(): void };
  /** The field's value in the view. */
  stored: string;
  /** Whether the document has refused the draft, or somebody has replaced it. If so, offer `save` and `discard`. */
  differs: boolean;
  /** Sends the draft again. */
  save(): void;
  /** Drops the draft, and shows the document's value. */
  discard(): void;
}

/**
 * Edits a short string, such as a title, and sends it as the user types. Nothing replaces a draft while it has the focus or
 * differs from the document's value, and `client.saved` and `client.statusText` include it.
 */
export function useDraft(document: LiveDocument<any, any, any, any>, options: DraftOptions): Draft;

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
