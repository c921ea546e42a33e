// Type declarations for "moot-client/backend": feeds and page tokens, in Node.js. Both use gRPC, at the client's address.

import type { Client } from "./moot.js";

/** A change in a feed. V is the record that the documents export. */
export interface FeedChange<V = any> {
  /** The document's key. */
  readonly document: string;
  /** The document's export, or null if it is excluded or deleted. */
  readonly value: V | null;
  /** The token from which to resume once this change has been processed. */
  readonly after: string;
}

/**
 * Yields the values that a space's documents export to an aggregate: first each document's current value, then its updates. It
 * waits while the cluster is unreachable, and ends when the client is closed or `signal` is aborted. Throws `Refused` if an error
 * is not retryable.
 * @param options `after` resumes from an earlier change. Changes may then be repeated, but are never lost.
 */
export function feed<V = any>(
  client: Client,
  space: string,
  aggregate: string,
  options?: { after?: string; signal?: AbortSignal },
): AsyncGenerator<FeedChange<V>, void>;

/** A batch of changes in a feed, which may be empty. */
export interface FeedPage<V = any> {
  /** The changes, as `feed` yields them. */
  readonly changes: FeedChange<V>[];
  /** The token from which to resume once this page has been processed. */
  readonly after: string;
  /** Whether the feed has delivered every change that was acknowledged before this page was requested. */
  readonly caughtUp: boolean;
}

/**
 * Yields the changes of `feed` in pages, which keep arriving while nothing changes. To read a feed once, stop after the first page
 * with `caughtUp`, and save its `after` for the next run.
 */
export function feedPages<V = any>(
  client: Client,
  space: string,
  aggregate: string,
  options?: { after?: string; signal?: AbortSignal },
): AsyncGenerator<FeedPage<V>, void>;

/** The token that `createToken` issues. */
export interface TokenRequest {
  /** The user whom the token identifies, such as "17@acme". */
  principal: string;
  /** The token's lifetime. */
  durationMs: number;
  /** The spaces to which the token is restricted. A delegate must name at least one. */
  spaces?: string[];
}

/** Issues a token with which a user's page connects to a secure cluster. The client needs the role `delegate`. */
export function createToken(client: Client, request: TokenRequest): Promise<{ token: string; expires: Date }>;
