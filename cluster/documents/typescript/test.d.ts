// Type declarations for test.js, the API for testing documents with Vitest or another test runner.

import type { Page, Refused } from "../moot.js";
import type { Identity, Request } from "./document.js";
import type { AggregatesOf, CreationOf, EventsOf, Listed, Measured, MeasuredInScope, MessagesOf, PresenceOf, ViewOf } from "./outside.js";

type WithComplete<R> = "complete" extends keyof R ? R : R & { readonly complete?: boolean };

/** The options of `simulate`. */
export interface Options {
  /** The principal that creates the document, or null to leave that to a message or a visitor. Default: "creator@test". */
  by?: string | null;
  /** The seed for all randomness. Default: 0. */
  seed?: number;
  /** The document's key within its space. Default: "document". */
  key?: string;
  /** The path of the document's code, if it is not this project: another project's directory, or a Python file. */
  path?: string;
}
type Creation<M, O> =
  | ({} extends CreationOf<M> ? [args?: CreationOf<M>, options?: O] : [args: CreationOf<M>, options?: O])
  | [args: undefined, options: O & { by: null }];

/**
 * Creates a document in a simulated single-node cluster, without sockets, disks or real delays. M is the type of the document's
 * module, and `args` are the constructor's arguments.
 */
export function simulate<M>(...given: Creation<M, Options>): Promise<Simulation<M>>;

/**
 * Asserts that a viewer cannot learn a secret. Runs the scenario once with each secret, and rejects unless the viewer receives
 * the same bytes every time, including from a final read of everything that it may read. The scenario must create its own
 * simulations. Also rejects if two secrets are equal, no secret reaches a handler or changes a state, the viewer receives
 * nothing, or the scenario is not deterministic. To test a secret that `ctx.random` deals, use seeds as secrets.
 */
export function assertHidden<S>(scenario: (secret: S) => Promise<unknown>, options: { secrets: readonly S[]; viewer: string }): Promise<void>;

/** A simulated document. Background failures, such as those of alarms and exports, are printed. */
export interface Simulation<M> {
  /** Returns a client that acts as the given principal, such as "ann@acme". */
  visitor(who: string): Visitor<M>;
  /** Returns a client that acts as a guest. The same name always yields the same guest. */
  guest(name: string): Visitor<M>;
  /** Delivers a webhook as if its signature were valid. Repeat an `id` to test a redelivery. */
  webhook(name: string, sent?: Sent & { id?: string }): Promise<Answer>;
  /** Creates another document in the same cluster, to test links and messages. Both documents share one clock. */
  beside<O = M>(...given: Creation<O, Omit<Options, "seed">>): Promise<Simulation<O>>;
  /**
   * Deploys new code to the document's space, by default this project's code. With `force`, deploys even if the new code would
   * reject messages that the old code accepts. Resolves to the same simulation, typed for the new code.
   */
  deploy<N = M>(options?: { path?: string; force?: boolean }): Promise<Simulation<N>>;
  /**
   * Rolls the space back to its previous code, like `moot space rollback`. Resolves to the fields and the pending work that
   * documents lose, and to whether they revert at all. They do not if that needs an upgrade hook, or one may have converted values.
   */
  rollback(): Promise<{ returns: boolean; fieldsDropped: string[]; fieldsReset: string[]; workCancelled: string[] }>;
  /**
   * Simulates a network partition between this document and another until `join`. Without `other`, all of this document's
   * messages are delayed, including those that would create a document.
   */
  part(other?: Simulation<any>): Promise<void>;
  /** Heals all partitions that involve this document, and delivers the delayed messages. */
  join(): Promise<void>;
  /** Advances the clock by the given number of milliseconds. Alarms fire at their scheduled times. */
  advance(ms: number): Promise<void>;
  /** Returns the current time as handlers see it. */
  now(): Promise<Date>;
  /** Restarts the node. All state must survive the restart. */
  restart(): Promise<void>;
  /** Replays the entire log, and resolves to whether the results are identical. */
  replay(): Promise<boolean>;
  /** Returns all fields, including private ones. */
  state(): Promise<Record<string, any>>;
}

/** The contents of an HTTP request. Set one of `json`, `form` and `body`. `media_type` describes `body`. */
export interface Sent {
  json?: unknown;
  form?: Record<string, string | string[]>;
  body?: string;
  media_type?: string;
  headers?: Record<string, string>;
}
/** An HTTP response. */
export interface Answer {
  status: number;
  media_type: string;
  headers: Record<string, string>;
  text: string;
}

/** A simulated client. */
export interface Visitor<M> {
  /** The principal. */
  readonly who: string;
  /** Runs the `identify` handler with these verified claims. By default, they are issued now and expire in an hour. */
  identify(claims?: Partial<Identity>): Promise<void>;
  /** Runs the `adopt` handler, as a page does after this guest has logged in. */
  adoptGuest(guest: { readonly who: string }): Promise<void>;
  /** Creates the document, after a deletion or with `by: null`. */
  create(...args: {} extends CreationOf<M> ? [args?: CreationOf<M>] : [args: CreationOf<M>]): Promise<unknown>;
  /** Sends a message, as a page would. A refusal rejects the promise with an error whose `name` is the refusal's export name. */
  send<C extends keyof MessagesOf<M> & string>(
    channel: C,
    ...rest: {} extends MessagesOf<M>[C]["parameters"]
      ? [parameters?: MessagesOf<M>[C]["parameters"]]
      : [parameters: MessagesOf<M>[C]["parameters"]]
  ): Promise<MessagesOf<M>[C]["result"]>;
  /**
   * Sends an HTTP request to the document, such as `ann.http("GET", "/bids/bob@acme")`. A failure rejects the promise as for a
   * message, without an HTTP status.
   */
  http(method: Request["method"], path: string, sent?: Sent): Promise<Answer>;
  /** Returns the principal's current view. `args` holds the view arguments by view name. Rejects if a computed view fails. */
  view(args?: Record<string, object>): Promise<ViewOf<M>>;
  /**
   * Subscribes to the document. With `wait`, the document need not exist yet. The screen's view is then undefined until the
   * client's next attempt after the creation, so advance the clock by 2 s.
   */
  watch(args?: Record<string, object>, options?: { wait?: boolean }): Promise<Screen<M>>;
  /** Returns the measures of an aggregate over all documents of the space, and `complete` unless a measure has that name. */
  aggregate<A extends keyof AggregatesOf<M> & string>(name: A): Promise<WithComplete<Measured<AggregatesOf<M>[A]>>>;
  /** Returns a scoped measure under its name, such as `aggregate("Board/best", { where: { club: "chess" } })`. */
  aggregate<A extends keyof AggregatesOf<M> & string, K extends string>(
    name: `${A}/${K}`,
    scope: { where: Record<string, string> },
  ): Promise<WithComplete<MeasuredInScope<AggregatesOf<M>[A], K>>>;
  /** Returns a page of an aggregate's index, such as `find("Board/mine", { limit: 20 })`. */
  find<A extends keyof AggregatesOf<M> & string>(index: `${A}/${string}`, page?: Page): Promise<{ rows: Listed<AggregatesOf<M>[A]>; next: string; complete?: boolean }>;
  /** Returns the open asks that are addressed to this principal. */
  asks(): Promise<{ id: string; request: any }[]>;
  /** Answers the ask with this ID, and resolves to the handler's result. */
  answer(ask: string, value: unknown): Promise<unknown>;
  /** Deletes the document. */
  delete(): Promise<void>;
}

type Shown<E> = { [N in keyof E]: { name: N; fields: E[N] } }[keyof E];
/** A visitor's watch. */
export interface Screen<M> {
  /** The view as of the last awaited call. Reading it throws while a computed view fails. */
  readonly view: ViewOf<M>;
  /**
   * The error that ended the subscription, because access was revoked or the document was deleted. `view` keeps its last value.
   */
  readonly error: Refused | undefined;
  /** The events received so far, each with `name` and `fields`. */
  readonly events: readonly Shown<EventsOf<M>>[];
  /** Replaces all arguments of views and windows. */
  show(args?: Record<string, object>): Promise<void>;
  /**
   * Publishes a presence value to the other viewers. null clears it. Above 30 updates per second, the latest value appears once
   * the clock advances.
   */
  present(value: PresenceOf<M> | null): Promise<void>;
  /** Closes the watch. */
  close(): Promise<void>;
}
