// The types of "moot-client" as a package: those of the client for browsers, and documents in TypeScript as pages have them.

import type { LiveDocument } from "../moot.js";
import type { CreationOf, EventsOf, MessagesOf, PresenceOf, ViewOf } from "./outside.js";

export * from "../moot.js";
export type { Listed, Measured, ViewOf } from "./outside.js";

/** A document in a page: `const auction: Live<typeof module> = connect().document()`, after `import type * as module from "../auction"`. */
export interface Live<M> extends LiveDocument<ViewOf<M>, MessagesOf<M>, EventsOf<M>, CreationOf<M>> {
  present(value: (PresenceOf<M> & object) | null): void;
}
