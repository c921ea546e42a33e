// Type declarations for "moot-client/yjs/worker": the compactor, which merges a Yjs document's log into a snapshot.

import type { Worker } from "../worker/worker.js";

/** The compactor for the default principal, compactor@service. Export it from a project's `workers.ts`. */
export const compactor: Worker<{ through: number }, boolean>;

/**
 * Returns a compactor for a principal.
 * @param options With `gc: false`, snapshots keep deleted content, which `Y.snapshot` needs. Every viewer can then read it.
 */
export function compactorFor(principal: string, options?: { gc?: boolean }): typeof compactor;
