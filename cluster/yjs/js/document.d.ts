// Type declarations for "moot-client/yjs/document". See docs/authoring/yjs.md for an example.

import type {
  Alarm, Answer, Blob, Ctx, Defaulted, Document, Message, Presence, Principal, RefusalClass, TableType, Type, Values,
} from "../document/document.js";

type Empty = Record<never, never>;
type YUpdate = { number: number; data: string; file: Blob | null };
type YAwareness = { client: number; clock: number; state: string };

/** The fields that store a Yjs document. Spread them into `state`. To use another compactor, redeclare `compactor` after them. */
export declare const yjsState: {
  readonly snapshot: Defaulted<Blob | null>;
  readonly through: Defaulted<number>;
  readonly last: Defaulted<number>;
  readonly updates: TableType<YUpdate, number, Record<string, YUpdate>, YUpdate>;
  readonly content_id: Defaulted<string>;
  readonly editable: Defaulted<boolean>;
  readonly log_bytes: Defaulted<number>;
  readonly compacting: Defaulted<number>;
  readonly compactor: Defaulted<Principal, string>;
};

/** The policy that admits the compactor. The gate and `mayRead` must include it. */
export declare const isCompactor: (doc: { readonly compactor: Principal }, who: Principal) => boolean;

/**
 * Returns the policies of the Yjs fields. Spread them into `visible`. `mayEdit` decides who may change the content, and `mayRead`
 * who sees it. To admit everyone who passes the gate, write `mayRead: anyone`.
 */
export declare function yjsVisible<E, R>(policies: { mayEdit: E; mayRead: R }): {
  readonly [K in "snapshot" | "through" | "last" | "updates" | "content_id"]: NoInfer<R>;
} & { readonly editable: NoInfer<E> };

/** Declares the handlers of a document that includes `yjsState` and `yjsVisible`. Export each one under its name. */
export declare function yjsParts<S extends typeof yjsState>(
  document: Document<S, any, any>,
  options?: {
    /** Runs after each update. If it throws a refusal, the update is not stored. */
    edited?(doc: Values<S>, ctx: Ctx): void | undefined;
    /** The size of the log at which updates are refused with `LogFull`. Default: 4 MiB. */
    logBytesMax?: number;
  },
): {
  LogFull: RefusalClass<Empty>;
  awareness: Presence<YAwareness>;
  push: Message<{ data: Type<string> }, never>;
  push_file: Message<{ file: Type<Blob> }, never>;
  compact: Message<{ through: Type<number>; snapshot: Type<Blob> }, never>;
  trim_log: Alarm<Empty>;
  compaction_ended: Answer<boolean>;
  request_compaction: Alarm<Empty>;
};
