// Type declarations for the package "moot-client": the browser client, plus typed handles for documents written in TypeScript.

import type { LiveDocument } from "../moot.js";
import type { CreationOf, EventsOf, MessagesOf, PresenceOf, ViewOf } from "./outside.js";

export * from "../moot.js";
export type { Listed, Measured, MeasuredInScope, ViewOf } from "./outside.js";

/**
 * A typed handle to a document. After `import type * as module from "../auction"`, write `const auction: Live<typeof module> =
 * connect().document()`.
 */
export interface Live<M> extends LiveDocument<ViewOf<M>, MessagesOf<M>, EventsOf<M>, CreationOf<M>> {
  /** Publishes a presence value of the type that the document declares. */
  present(value: (PresenceOf<M> & object) | null): void;
}
