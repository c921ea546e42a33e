// The client-side types of a TypeScript document, as pages and tests see it. M is the type of the document's module: `typeof
// auction`, after `import type * as auction from "./auction"`.

import type {
  Aggregate, Anyone, Blob, Construct, Document, Event, Fields, Flat, Measure, Message, Optional, Presence, TableType, ViewPart, Wire,
} from "./document.js";

type DocumentOf<M> = { [K in keyof M]: M[K] extends Document<any, any, any> ? M[K] : never }[keyof M];
/** The fields that have a visibility policy. If `visible` is omitted, V contains every field, but only as optional. */
type Visible<S, V> = { [K in keyof S & keyof V]: {} extends Pick<V, K> ? never : K }[keyof S & keyof V];
/** The fields that are in every view: tables, which may be empty, and public fields. Other fields depend on the viewer. */
type Certain<S, V> = { [K in Visible<S, V>]: V[K] extends Anyone ? K : S[K] extends TableType<any, any, any> ? K : never }[Visible<S, V>];
type Shown<S extends Fields, V> = { readonly [K in Certain<S, V>]: Wire<S[K]> } & {
  readonly [K in Exclude<Visible<S, V>, Certain<S, V>>]?: Wire<S[K]>;
};

/** A principal's view of the document. A computed view that fails is omitted, and `-errors` maps its name to an error ID. */
export type ViewOf<M> = Flat<
  (DocumentOf<M> extends Document<infer S, infer V, any> ? Shown<S, V> : never) & {
    readonly [K in keyof M as M[K] extends ViewPart<any, any, any> ? K : never]: M[K] extends ViewPart<any, any, infer W> ? W : never;
  } & { readonly [K in keyof M as M[K] extends Presence<any> ? K : never]: Record<string, PresenceOf<M>> } & {
    readonly "-errors"?: Record<string, string>;
  }
>;
/** The presence value that a connection publishes to other viewers. */
export type PresenceOf<M> = { [K in keyof M]: M[K] extends Presence<infer W> ? W : never }[keyof M];
/** A file as a message parameter. See `upload` in the browser client. */
type SentFile = { data: string; media_type: string } | (Blob & { upload: string });
type Sent<T> = Wire<T> extends Blob ? SentFile : Wire<T>;
type Parameters<A extends Fields> = Flat<{ [K in Exclude<keyof A, Optional<A>>]: Sent<A[K]> } & { [K in Optional<A>]?: Sent<A[K]> }>;
/** The messages that the document accepts. */
export type MessagesOf<M> = Flat<{
  [K in keyof M as M[K] extends Message<any, any, any> ? K : never]: M[K] extends Message<infer A, any, infer W>
    ? { parameters: Parameters<A>; result: [W] extends [never] ? null : W }
    : never;
}>;
/** The events that the document emits to its current viewers. */
export type EventsOf<M> = Flat<{
  [K in keyof M as M[K] extends Event<any> ? K : never]: M[K] extends Event<infer F> ? { readonly [N in keyof F]: Wire<F[N]> } : never;
}>;

type ConstructOf<M> = { [K in keyof M]: M[K] extends Construct<infer A> ? Parameters<A> : never }[keyof M];
/** The parameters of the document's constructor. */
export type CreationOf<M> = [ConstructOf<M>] extends [never] ? {} : ConstructOf<M>;

type FieldAt<W, B> = [B] extends [never] ? W : NonNullable<W[B & keyof W]>;
type Amount<W, B> = [B] extends [never] ? number : FieldAt<W, B>;
type Result<W, E> = E extends Measure<infer K, infer B, infer O>
  ? {
      count: number;
      sum: FieldAt<W, B>;
      min: FieldAt<W, B> | null;
      max: FieldAt<W, B> | null;
      top: { document: string; value: W }[];
      group: Record<string, O extends Measure<string, infer A> ? Amount<W, A> : never> | null;
    }[K & ("count" | "sum" | "min" | "max" | "top" | "group")]
  : never;
/** The results of an aggregate's measures. A is the aggregate's type, such as `typeof module.Board`. */
export type Measured<A> = A extends Aggregate<infer W, infer M>
  ? { readonly [K in keyof M as M[K] extends Measure<"index", any> | { scope: string } ? never : K]: Result<W, M[K]> }
  : never;
/** The result of the scoped measure N of the aggregate A. */
export type MeasuredInScope<A, N> = A extends Aggregate<infer W, infer M> ? { readonly [K in keyof M & N]: Result<W, M[K]> } : never;
type Omitted<E> = E extends Measure<"index", any, infer F> ? Extract<F, string> : never;
type Row<W, F extends keyof W> = [F] extends [never] ? W : Omit<W, F> & Partial<Pick<W, F>>;
/** The rows of an aggregate's indexes. A field that one of them omits is optional. */
export type Listed<A> = A extends Aggregate<infer W, infer M> ? { document: string; value: Row<W, Omitted<M[keyof M]> & keyof W> }[] : never;
/** The aggregates of a document, by name. */
export type AggregatesOf<M> = { [K in keyof M as M[K] extends Aggregate<any, any> ? K : never]: M[K] };
