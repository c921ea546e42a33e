// The types of document.js: what authors of documents import. docs/authoring/typescript.md begins with an example.

/** Who acts: "ann@acme". */
export type Principal = `${string}@${string}`;

/** What documents in Python have, and those in TypeScript do not have yet. I: what to do instead, which the compiler shows. */
export interface NotYet<I extends string> {
  readonly instead: I;
}

// Values

/** What a field, an argument or a result holds. T: in handlers. W: in pages, which get JSON. */
export interface Type<out T, out W = T> {
  /** Its name in the schema. */
  readonly spelt: string;
  readonly wire?: W;
  /** What it is if nobody has given it. An argument with a default may be left out. */
  default(value: T): Defaulted<T, W>;
  /** The name of this field in the version before. */
  was(name: string): this;
  readonly private: NotYet<"fields of records are public: keep what is secret in a table or field of its own">;
}

export interface Defaulted<out T, out W = T> extends Type<T, W> {
  readonly given: {} | null;
}

export declare const bool: Type<boolean>;
export declare const str: Type<string>;
/** A whole number up to 2 ** 53 - 1. `bigint` has 64 bits. */
export declare const int: Type<number>;
export declare const float: Type<number>;
export declare const bigint: Type<bigint, number | string>;
/** A number of up to 34 digits, as text: "12.50". */
export declare const decimal: Type<string>;
/** A moment, in milliseconds. */
export declare const datetime: Type<Date, string>;
/** A length of time in milliseconds: see `seconds` and `minutes`. */
export declare const duration: Type<number, string>;
/** A day: "2030-01-31". */
export declare const date: Type<string>;
export declare const uuid: Type<string>;
/** Pages and tests have it as a plain text, such as `client.principal`. */
export declare const principal: Type<Principal, string>;
/** One of these texts. */
export declare function literal<const L extends readonly string[]>(...values: L): Type<L[number]>;
/** A value or null, which it is if nobody has given it. */
export declare function maybe<T, W>(of: Type<T, W>): Defaulted<T | null, W | null>;
/** It begins empty. */
export declare function list<T, W>(of: Type<T, W>): Defaulted<T[], W[]>;
/** It begins empty. */
export declare function dict<T, W>(of: Type<T, W>): Defaulted<Record<string, T>, Record<string, W>>;
export declare function dict<K extends string, T, W>(key: Type<K>, of: Type<T, W>): Defaulted<Record<K, T>, Record<Name<K>, W>>;
/** Values that cannot change, in the order in which they came. It begins empty. */
export declare function set<T, W>(of: Type<T, W>): Defaulted<Set<T>, W[]>;

/** A file. Its bytes are at /SPACE/KEY/-blob/HASH. */
export interface Blob {
  readonly hash: string;
  readonly size: number;
  readonly media_type: string;
}
export declare const blob: Type<Blob>;
export declare const bytes: NotYet<"there are no bytes: use a blob, or a text">;
/** A sum, which a crowd may add to: see `add` of `document`. */
export declare const tally: Defaulted<number>;
/** A long text. Only what changes in it is sent to those who look. */
export declare const text: Defaulted<string>;

export type Fields = Readonly<Record<string, Type<unknown, unknown>>>;
export type Value<T> = T extends Type<infer V, any> ? V : never;
export type Wire<T> = T extends Type<any, infer W> ? W : never;
export type Flat<T> = { [K in keyof T]: T[K] } & {};
/** What handlers have: the values of all fields. */
export type Values<F extends Fields> = Flat<{ -readonly [K in keyof F]: Value<F[K]> }>;
/** Those that need not be given. */
export type Optional<F extends Fields> = { [K in keyof F]: F[K] extends Defaulted<any, any> ? K : never }[keyof F];
/** What callers give. Arguments with a default may be left out. */
export type Given<F extends Fields> = Flat<
  { [K in Exclude<keyof F, Optional<F>>]: Value<F[K]> } & { [K in Optional<F>]?: Value<F[K]> }
>;

/** An object with these fields. name: in the schema. */
export declare function record<F extends Fields>(name: string, fields: F): RecordType<F>;
export interface RecordType<F extends Fields> extends Type<Values<F>, Flat<{ -readonly [K in keyof F]: Wire<F[K]> }>> {
  readonly fields: F;
}

/** Rows by their key, in the order in which they came. Change a row like any object. G: what a new one needs. */
export interface Table<R, K = string, G = R> extends ReadonlyTable<R, K> {
  get(key: K): R | undefined;
  /** Stores a row, in place of the one with its key. Fields with a default may be left out. Returns the key. */
  put(row: G): K;
  delete(key: K): boolean;
  /** Deletes all rows. */
  clear(): void;
  entries(): [K, R][];
  values(): R[];
  [Symbol.iterator](): Iterator<R>;
}
/** A table as views see it. Looking up a row reads only that row. */
export interface ReadonlyTable<R, K = string> extends Iterable<Readonly<R>> {
  get(key: K): Readonly<R> | undefined;
  has(key: K): boolean;
  readonly size: number;
  entries(): [K, Readonly<R>][];
  keys(): K[];
  values(): Readonly<R>[];
  readonly where: NotYet<"tables have no indexes: go through the rows, or keep a dict beside them">;
}
export interface TableType<R, K, W, G = any> extends Type<Table<R, K, G>, W> {
  readonly row: Type<R>;
}
/** The rows of a table that shows only the newest ones. older: how many come before them. */
export interface Window<R> {
  rows: R;
  total: number | string;
  older?: number;
}
/** A key in JSON. Pages look up principals by plain texts, such as `client.principal`. */
type Name<K> = [K] extends [string] ? (Principal extends K ? string : K) : string;
type Rows<F extends Fields, K> = Record<Name<K>, Wire<RecordType<F>>>;
/** key: the field that names a row. latest: pages get only so many rows, the newest ones, and turn back to the others. */
export declare function table<F extends Fields, K extends keyof F & string>(
  row: RecordType<F>,
  key: K,
): TableType<Values<F>, Value<F[K]>, Rows<F, Value<F[K]>>, Given<F>>;
export declare function table<F extends Fields, K extends keyof F & string>(
  row: RecordType<F>,
  key: K,
  options: { latest: number },
): TableType<Values<F>, Value<F[K]>, Window<Rows<F, Value<F[K]>>>, Given<F>>;
/** Without a key, each row gets an id. */
export declare function table<F extends Fields>(row: RecordType<F>): TableType<Values<F>, string, Rows<F, string>, Given<F>>;
export declare function table<F extends Fields>(
  row: RecordType<F>,
  options: { latest: number },
): TableType<Values<F>, string, Window<Rows<F, string>>, Given<F>>;

// Who may do and see what

/** Everybody. */
export declare const anyone: Anyone;
export interface Anyone {
  readonly anyone: true;
}
/** What a condition has of a value: itself, or what it can ask a collection. */
type Asked<V> = [V] extends [string | number | boolean | null]
  ? V
  : [V] extends [Set<infer T>]
    ? { has(value: T): boolean; readonly size: number }
    : [V] extends [ReadonlyTable<infer R, infer K>]
      ? { has(key: K): boolean; get(key: K): Conditional<R> | undefined; readonly size: number }
      : [V] extends [readonly (infer T)[]]
        ? ListInPolicy<T>
        : {} extends V // a dictionary
          ? { readonly [K in keyof V]: Entry<V[K]> }
          : NotYet<"policies cannot use a field of this type: let a handler store the answer in another one">;
type Entry<T> = [T] extends [string | number | boolean | null] ? T : Conditional<T>;
interface ListInPolicy<T> extends Readonly<Record<"some" | "every" | "find" | "filter" | "map" | "indexOf", NoLoops>> {
  includes(value: T): boolean;
  readonly length: number;
  readonly [at: number]: Entry<T>;
}
type NoLoops = NotYet<"policies go through nothing: ask a table by its key, or let a handler store the answer in a field">;
type Conditional<S> = { readonly [K in keyof S]: Asked<S[K]> };
/** A condition: an arrow function that compares and looks up fields and constants. The build reads its text, so it calls nothing but other
    policies. */
export type Policy<S extends Fields> = Anyone | ((doc: Conditional<Values<S>>, who: Principal) => boolean);
type RowPolicy<S extends Fields, R> = Anyone | ((doc: Conditional<Values<S>>, who: Principal, row: Conditional<R>) => boolean);
type PolicyFor<S extends Fields, T> = T extends TableType<infer R, any, any> ? RowPolicy<S, R> : Policy<S>;

// Handlers

export declare const seconds: (count: number) => number;
export declare const minutes: (count: number) => number;
export declare const hours: (count: number) => number;
export declare const days: (count: number) => number;

/** `{}` would take every object, also options in the place of arguments. */
type Exactly<A extends Fields> = [keyof A] extends [never] ? Record<string, never> : Given<A>;
type Args<A extends Fields> = {} extends Given<A> ? [args?: Exactly<A>, options?: AlarmOptions] : [args: Given<A>, options?: AlarmOptions];
export interface AlarmOptions {
  /** A second alarm with the same id replaces the first one. Without an id there can be many. */
  id?: string;
}

type SendArgs<A extends Fields, R> = {} extends Given<A>
  ? [args?: Exactly<A>, options?: SendOptions<R>]
  : [args: Given<A>, options?: SendOptions<R>];
export interface SendOptions<R> {
  /** Gets the result, or null if the message has not run: see `ctx.refused`. Only messages with a result tell that. */
  then?: [R] extends [never] ? never : Answer<R>;
  /** After so many milliseconds it is taken back, unless it has run. */
  within?: number;
  /** "create": the other document is created if there never was one. */
  onMissing?: "refuse" | "create";
}

/** The command that a handler answers. */
export interface Ctx {
  /** Who sent it. */
  readonly sender: Principal;
  /** The document's own name in its space: "lobby" in chat/lobby. */
  readonly key: string;
  /** What has called the handler: the name of the connection, the id of the alarm, the key that a link has news of. Empty for messages. */
  readonly cause: string;
  /** Its time, which is the same on all nodes and in a replay. `Date.now()` is the same. */
  readonly now: Date;
  /** Calls an alarm in so many milliseconds. */
  after<A extends Fields>(ms: number, alarm: Alarm<A>, ...args: Args<A>): void;
  /** Calls it again and again. */
  every<A extends Fields>(ms: number, alarm: Alarm<A>, ...args: Args<A>): void;
  at<A extends Fields>(time: Date, alarm: Alarm<A>, ...args: Args<A>): void;
  /** Cancels all calls of an alarm, all questions for an answer, or what has this id. */
  cancel(what: Alarm<any> | Answer<any> | string): void;
  /** Asks a principal, such as a program outside. then: gets the answer, or null if there was none within so many milliseconds. */
  ask(who: Principal, request: unknown, then: Answer<any>, within: number): void;
  /** Shows an event to those who look at the document. */
  emit<F extends Fields>(event: Event<F>, ...fields: {} extends F ? [fields?: Empty] : [fields: Values<F>]): void;
  /** A whole number from 0 to stop - 1, each equally likely. */
  random(stop: number): number;
  /** A new array with these items, each order equally likely. */
  shuffled<T>(items: Iterable<T>): T[];
  /** 16 random digits, as rows without a key have them. */
  newId(): string;
  /** Sends a message to another document, when this command has ended. message: an export of its file. to: its key. */
  send<A extends Fields, R>(message: Message<A, R, any>, to: string, ...args: SendArgs<A, R>): void;
  /** In an answer to `send`: why there is none, such as the name of a refusal. "" if the time was up. */
  readonly refused: string;
  readonly start: NotYet<"there are no flows, and no handler is async: use alarms and answers">;
}

/** An HTTP request. B: what its body holds. */
export interface Request<B = string> {
  readonly method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
  /** Below the address of the document. */
  readonly path: string;
  readonly query: Readonly<Record<string, string>>;
  /** Those that documents see, by their names in lower case. */
  readonly headers: Readonly<Record<string, string>>;
  readonly media_type: string;
  readonly body: B;
  readonly files: NotYet<"requests bring no files: send a message with a blob">;
}
export interface Response {
  /** Escape what somebody wrote. */
  body?: string;
  /** Default: 200. */
  status?: number;
  /** Default: "text/plain; charset=utf-8". */
  media_type?: string;
  headers?: Record<string, string>;
}
/** The body of a request that is the form of a page: its fields. */
export declare const form: Type<Record<string, string>>;
/** Thrown by HTTP handlers: nothing is changed, and the answer has the status 400. */
export declare class BadRequest extends Error {
  constructor(message: string);
}

type Empty = Record<never, never>;
/** `void` alone would accept every function, also an async one. */
type Nothing = void | undefined;
type Result<R> = [R] extends [never] ? Nothing : R;
/** Without `returns`: a response, a text, or nothing, which is status 204. */
type Answered<R> = [R] extends [never] ? Response | string | Nothing : R;
type Named<P extends string> = P extends `${string}{${infer N}}${infer Rest}` ? N | Named<Rest> : never;
/** Names in the path are texts if `args` does not say otherwise. */
type RouteArgs<P extends string, A extends Fields> = Flat<Values<A> & { [K in Exclude<Named<P>, keyof A>]: string }>;
/** args: names in braces of the path that are no texts, and values of the query, which have defaults. body: the type of the JSON that is
    sent, or `form`. returns: the type of the JSON that is answered. */
type Route<S extends Fields> = <const P extends string, A extends Fields = Empty, B = string, R = never, W = R>(
  path: P,
  of: {
    args?: A;
    body?: Type<B, unknown>;
    returns?: Type<R, W>;
    allow?: Policy<S>;
    run(doc: Values<S>, ctx: Ctx, args: RouteArgs<P, A>, request: Request<NoInfer<B>>): Answered<NoInfer<R>>;
  },
) => Part<"route">;
/** What views have. A function that takes `Reading<typeof auction.state>` serves handlers too. */
export type Reading<S extends Fields> = {
  readonly [K in keyof S]: S[K] extends TableType<infer R, infer K, any> ? ReadonlyTable<R, K> : Value<S[K]>;
};

export interface Construct<A extends Fields> {
  readonly kind: "construct";
  readonly args: A;
}
export interface Message<A extends Fields, R, W = R> {
  readonly kind: "message";
  readonly args: A;
  readonly returns?: Type<R, W>;
}
export interface Alarm<A extends Fields> {
  readonly kind: "alarm";
  readonly args: A;
}
export interface Answer<T> {
  readonly kind: "answer";
  readonly value: Type<T, unknown>;
}
export interface ViewPart<A extends Fields, R, W> {
  readonly kind: "view";
  readonly args: A;
  readonly returns: Type<R, W>;
}
export interface Event<F extends Fields> {
  readonly kind: "event";
  readonly fields: F;
}
export interface Export<R, W = R> {
  readonly kind: "export";
  readonly returns: Type<R, W>;
}
export interface Link<S extends Fields, T> {
  readonly kind: "link";
  /** What has last arrived, for handlers, views and exports. null while there is nothing. */
  of(doc: Reading<S>): T;
  readonly position: NotYet<"links have no position: let the other document export a number">;
}
interface News<S extends Fields> {
  /** Called when something new has arrived, also while nobody uses the document. `ctx.cause` is the key of the other one. */
  run?(doc: Values<S>, ctx: Ctx): Nothing;
}
export interface Presence<W> {
  readonly kind: "presence";
  readonly value: Type<unknown, W>;
}
export interface Part<K extends string> {
  readonly kind: K;
}

// All documents of a space

/** K: its kind. B: the fields of the export that it uses. O: what a group measures. */
export interface Measure<K extends string, B extends string = never, O = unknown> {
  readonly kind: K;
  readonly by?: B | readonly B[];
  readonly of?: O;
}
type FieldsOf<W> = NonNullable<W> extends object ? keyof NonNullable<W> & string : never;
/** `by` names a field of the exported record, and is left out for a single value. Documents in which it is null do not count. */
export declare const measure: {
  count(): Measure<"count">;
  /** Of an `int` or a `decimal`. */
  sum<const B extends string = never>(by?: B): Measure<"sum", NoInfer<B>>;
  min<const B extends string = never>(by?: B): Measure<"min", NoInfer<B>>;
  max<const B extends string = never>(by?: B): Measure<"max", NoInfer<B>>;
  /** The documents with the highest values, or with the lowest: at most 1,000. */
  top<const B extends string = never>(most: number, options?: { by?: B; lowest?: boolean }): Measure<"top", NoInfer<B>>;
  /** Counts the documents for each value of a field, or adds up another one. With more than 4,096 values it is null. */
  group<const B extends string, const A extends string = never>(
    by: B,
    of?: Measure<"count" | "sum", A>,
  ): Measure<"group", NoInfer<B | A>, Measure<"sum", NoInfer<A>>>;
  /** Lists the documents in the order of these fields, page by page. of: a field with principals, of whom each finds only their own. */
  index<const B extends string = never, const O extends string = never>(by: readonly B[], options?: { of?: O }): Measure<"index", NoInfer<B | O>>;
};
export interface Aggregate<W, M> {
  readonly kind: "aggregate";
  readonly source: Export<unknown, W | null>;
  readonly measures: M;
}

/** Its functions make the parts of the document. Export each part: the export is its name. Handlers cannot be async. */
export interface Document<S extends Fields, V = unknown, T = unknown> {
  readonly kind: "document";
  readonly state: S;
  readonly visible: V;
  readonly add: T;
  /** Called when the document is created. */
  construct<A extends Fields = Empty>(of: { args?: A; run(doc: Values<S>, ctx: Ctx, args: Values<A>): Nothing }): Construct<A>;
  /** allow: who may send it, of those whom the gate admits. */
  message<A extends Fields = Empty, R = never, W = R>(of: {
    args?: A;
    returns?: Type<R, W>;
    allow?: Policy<S>;
    run(doc: Values<S>, ctx: Ctx, args: Values<A>): Result<NoInfer<R>>;
  }): Message<A, R, W>;
  /** Called by `ctx.after`, `ctx.every` or `ctx.at`. */
  alarm<A extends Fields = Empty>(of: { args?: A; run(doc: Values<S>, ctx: Ctx, args: Values<A>): Nothing }): Alarm<A>;
  /** Called with the answer to `ctx.ask`. */
  answer<T>(of: { value: Type<T, unknown>; run(doc: Values<S>, ctx: Ctx, value: NoInfer<T> | null): Nothing }): Answer<T>;
  /** A value that is the same for all who look. It is made again when something that it has read changes. */
  view<R, W, A extends Fields = Empty>(of: {
    args?: A;
    returns: Type<R, W>;
    run(doc: Reading<S>, args: Values<A>): NoInfer<R>;
  }): ViewPart<A, R, W>;
  /** A view that each viewer has for himself. */
  personal<R, W, A extends Fields = Empty>(of: {
    args?: A;
    returns: Type<R, W>;
    run(doc: Reading<S>, who: Principal, args: Values<A>): NoInfer<R>;
  }): ViewPart<A, R, W>;
  /** to: who gets it, of those who look. */
  event<F extends Fields = Empty>(of: { fields?: F; to?: Policy<S> }): Event<F>;
  /** A value for other documents, which link to it. to: for whom. */
  export<R, W>(of: { returns: Type<R, W>; to?: Policy<S>; run(doc: Reading<S>): NoInfer<R> }): Export<R, W>;
  /** Follows what another document exports. key: says which one; null or "" for none. */
  link<R>(source: Export<R, any>, of: { key(doc: Reading<S>): string | null } & News<S>): Link<S, R | null>;
  /** The same for up to 256 documents. */
  links<R>(source: Export<R, any>, of: { keys(doc: Reading<S>): Iterable<string> } & News<S>): Link<S, ReadonlyMap<string, R | null>>;
  /** What each connection shows the others, such as a cursor: at most 256 bytes. Nothing stores it, and handlers cannot read it. A
      document has at most one. to: who sees it. */
  presence<F extends Fields>(of: { value: RecordType<F>; to?: Policy<S> }): Presence<Wire<RecordType<F>>>;
  /** Called when somebody begins to look, or comes back. */
  connect(of: { run(doc: Values<S>, ctx: Ctx): Nothing }): Part<"connect">;
  /** Called when somebody's last connection has ended. */
  disconnect(of: { run(doc: Values<S>, ctx: Ctx): Nothing }): Part<"disconnect">;
  /** Answers GET below the address of the document, at a path such as "/bids/{bidder}". See `post`. */
  get<const P extends string, A extends Fields = Empty, R = never, W = R>(
    path: P,
    of: {
      args?: A;
      returns?: Type<R, W>;
      allow?: Policy<S>;
      run(doc: Reading<S>, who: Principal, args: RouteArgs<P, A>, request: Request): Answered<NoInfer<R>>;
    },
  ): Part<"get">;
  /** Answers an HTTP request that writes, like a message. */
  readonly post: Route<S>;
  readonly put: Route<S>;
  readonly patch: Route<S>;
  /** With a path: answers DELETE. Without one: says whether the sender may delete the document. */
  readonly delete: Route<S> & ((of: { run(doc: Values<S>, ctx: Ctx): boolean }) => Part<"delete">);
  /** Makes a new record of each old one of its name, wherever the document has one, before the hook of the document runs. before: fields
      of the old record that it reads. */
  upgrade<F extends Fields, B extends Fields = Empty>(
    since: number,
    of: { record: RecordType<F>; before?: B; run(doc: Values<S>, ctx: Ctx, before: Values<B>): NoInfer<Values<F>> },
  ): Part<"upgrade">;
  /** Called once, when a document of an older version gets this code. before: fields of the old code that it reads. */
  upgrade<B extends Fields = Empty>(
    since: number,
    of: { before?: B; run(doc: Values<S>, ctx: Ctx, before: Values<B>): Nothing },
  ): Part<"upgrade">;
  /** Adds up what all documents of the space export, except those that export null. gate: who may ask. */
  aggregate<W, M extends Record<string, Measure<string, FieldsOf<NoInfer<W>>>>>(
    source: Export<any, W>,
    of: { gate: Anyone | ((who: Principal) => boolean); measures: M },
  ): Aggregate<NonNullable<W>, M>;
}

type Tallies<S extends Fields> = { [K in keyof S]: S[K] extends typeof tally ? K : never }[keyof S];
type Unknown<V, S extends Fields> = { readonly [K in Exclude<keyof V, keyof S>]: never };

/** A document. Its file has exactly one. */
export declare function document<
  S extends Fields,
  const V extends { readonly [K in keyof S]?: PolicyFor<S, S[K]> },
  const T extends { readonly [K in Tallies<S>]?: Policy<S> },
>(of: {
  state: S;
  /** Who may use it at all. */
  gate: Policy<S>;
  /** Who sees which field, or which rows of it. Fields that are not here are private. */
  visible?: V & Unknown<V, S>;
  /** Who may add to which tally. */
  add?: T & Unknown<T, S>;
  /** Raise it when the state changes. Default: 1. */
  version?: number;
  /** Where it is deployed. Default: the name of its file. */
  space?: string;
  /** What happens if somebody uses a document that does not exist. "create": it begins to. */
  onMissing?: "refuse" | "create";
  /** Who may list all documents of the space. */
  listing?: Anyone | ((who: Principal) => boolean);
}): Document<S, V, T>;

/** Parts of the documents in a space, where no file can be imported: they are in another language, or their file imports this one.
    Call it outside of handlers, and do not export what it gives. */
export declare function space(name: string): {
  /** For `link` and `links`. */
  export<R, W>(name: string, returns: Type<R, W>): Export<R, W>;
  /** For `ctx.send`. */
  message<A extends Fields = Empty, R = never, W = R>(name: string, of?: { args?: A; returns?: Type<R, W> }): Message<A, R, W>;
};

/** A class that handlers throw: nothing is changed, and the caller gets its name, text and fields. Export it: the export is its name. */
export declare function refusal<F extends Fields = Empty>(text: string, fields?: F): RefusalClass<F>;
export interface RefusalClass<F extends Fields> {
  new (...given: {} extends F ? [] : [fields: Values<F>]): Error;
  readonly kind: "refusal";
  readonly text: string;
}

declare global {
  /** Writes to the document's log. */
  interface Console {
    log(...values: unknown[]): void;
  }
  var console: Console;
  /** A copy of a value of the state, with copies of all that is in it. */
  function structuredClone<T>(value: T): T;
}
