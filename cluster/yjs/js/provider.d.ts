// Type declarations for "moot-client/yjs". See docs/authoring/yjs.md for examples.

import type { Awareness } from "y-protocols/awareness";
import type { Doc } from "yjs";
import type { LiveDocument } from "../moot.js";

export interface ProviderOptions {
  /** The awareness instance to use. By default, the provider creates one, and destroys it in `destroy`. */
  awareness?: Awareness;
}

/** The argument of each event. `change` follows any of the others, which fire when the member of the same name changes. */
export interface ProviderEvents {
  synced: boolean;
  saved: boolean;
  readOnly: boolean;
  error: Error | undefined;
  change: MootProvider;
}

/** A Yjs provider that keeps `doc` in sync with a Moot document that is built on `YDocument` or "moot-client/yjs/document". */
export declare class MootProvider {
  constructor(remote: LiveDocument<any, any, any, any>, doc: Doc, options?: ProviderOptions);
  readonly doc: Doc;
  readonly awareness: Awareness;
  /** Whether `doc` has loaded the stored content. It stays true while the client is disconnected. */
  readonly synced: boolean;
  /** Whether the cluster has every local edit, including those of destroyed providers of the same handle. */
  readonly saved: boolean;
  /** Whether the user may not edit. False until the first view arrives, so that a page can be edited offline. */
  readonly readOnly: boolean;
  /** The reason why edits are not being sent or received. `doc` keeps them. */
  readonly error: Error | undefined;
  /** Adds a listener, and returns a function that removes it. */
  on<N extends keyof ProviderEvents>(name: N, listener: (value: ProviderEvents[N]) => void): () => void;
  off<N extends keyof ProviderEvents>(name: N, listener: (value: ProviderEvents[N]) => void): void;
  /** Returns the authenticated principal of another client in `awareness.getStates()`. */
  principalOf(clientId: number): string | undefined;
  /**
   * Removes the listeners and the cursor, and stops synchronizing `doc`. Edits that are not `saved` are still delivered while the
   * client is open: `saved` and `error` follow that delivery, and its errors are logged to the console.
   */
  destroy(): void;
}
