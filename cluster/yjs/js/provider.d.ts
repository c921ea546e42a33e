// Type declarations for "moot-client/yjs". See docs/authoring/yjs.md for examples.

import type { Awareness } from "y-protocols/awareness";
import type { Doc } from "yjs";
import type { LiveDocument } from "../moot.js";

/** The options of `MootProvider`. */
export interface ProviderOptions {
  /** The awareness instance to use. By default, the provider creates one, and destroys it in `destroy`. */
  awareness?: Awareness;
  /** With `false`, the provider waits for `connect()`, as Lexical requires. */
  connect?: boolean;
}

/** The argument of each event. One that is named after a member fires when that member changes, and `change` follows it. */
export interface ProviderEvents {
  synced: boolean;
  saved: boolean;
  readOnly: boolean;
  error: Error | undefined;
  change: MootProvider;
  /** The same as `synced`, under the name that editor bindings use. */
  sync: boolean;
  /** The state of the connection, as y-websocket reports it. */
  status: { status: "connecting" | "connected" | "disconnected" };
}

/** A Yjs provider that keeps `doc` in sync with a Moot document that is built on `YDocument` or "moot-client/yjs/document". */
export declare class MootProvider {
  /** Starts to synchronize `doc` with `remote`. */
  constructor(remote: LiveDocument<any, any, any, any>, doc: Doc, options?: ProviderOptions);
  /** The Yjs document, for editor bindings. */
  readonly doc: Doc;
  /** The cursors and other awareness states, for editor bindings. */
  readonly awareness: Awareness;
  /** Whether `doc` has loaded the stored content from an open watch. It stays true while the client is disconnected. */
  readonly synced: boolean;
  /**
   * Whether the cluster has every local edit, including those of destroyed providers of the same handle. After a failure of the
   * connection or a node, it is false until the client has reconnected and sent the edits.
   */
  readonly saved: boolean;
  /**
   * Whether the user may not edit. False until the first view arrives, so that a page can be edited offline. It follows changes
   * of permission.
   */
  readonly readOnly: boolean;
  /** The reason why edits are not being sent or received. `doc` keeps them. */
  readonly error: Error | undefined;
  /** Starts or resumes synchronizing. A provider that is already doing so repeats `status` and `sync` for new listeners. */
  connect(): void;
  /**
   * Removes the cursor, stops synchronizing and resets `synced`. Earlier edits are still delivered. Later ones stay in `doc`, and
   * only `connect` sends them. The client stays open.
   */
  disconnect(): void;
  /** Adds a listener for one of the `ProviderEvents`, and returns a function that removes it. */
  on<N extends keyof ProviderEvents>(name: N, listener: (value: ProviderEvents[N]) => void): () => void;
  /** Removes a listener. */
  off<N extends keyof ProviderEvents>(name: N, listener: (value: ProviderEvents[N]) => void): void;
  /** Returns the authenticated principal of another client in `awareness.getStates()`. */
  principalOf(clientId: number): string | undefined;
  /**
   * Removes the listeners and the cursor, and stops synchronizing `doc`. Edits that are not `saved` are still delivered while the
   * client is open: `saved` and `error` follow that delivery, and its errors are logged to the console. The document's next
   * provider shows those edits, and includes them in its own `saved` and `error`. `doc.destroy()` also destroys the provider.
   */
  destroy(): void;
}
