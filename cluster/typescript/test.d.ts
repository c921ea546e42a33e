// The types of test.js: tests of a document, in vitest or another runner.

import type { Page, Refused } from "../moot.js";
import type { Request } from "./document.js";
import type { AggregatesOf, CreationOf, EventsOf, Listed, Measured, MessagesOf, PresenceOf, ViewOf } from "./outside.js";

export interface Options {
  /** Who creates the document. Default: "creator@test". */
  by?: string;
  /** Of all that is random. Default: 0. */
  seed?: number;
  /** The document's name in its space. Default: "document". */
  key?: string;
  /** Of its code, if that is not this project's: the folder of another one, or a file in Python. */
  path?: string;
}
type Creation<M, O> = {} extends CreationOf<M> ? [args?: CreationOf<M>, options?: O] : [args: CreationOf<M>, options?: O];

/** Create a document in a cluster of one, without sockets, disks or waiting. M: the type of its module. args: of its constructor. */
export function simulate<M>(...given: Creation<M, Options>): Promise<Simulation<M>>;

/** Runs a scenario with each secret, and rejects unless the viewer receives the same bytes every time. The scenario creates its own
    simulations. It also rejects if two secrets are equal, the viewer receives nothing, or the scenario does not repeat itself. */
export function assertHidden<S>(scenario: (secret: S) => Promise<unknown>, options: { secrets: readonly S[]; viewer: string }): Promise<void>;

export interface Simulation<M> {
  /** Somebody with a connection: "ann@acme". */
  visitor(who: string): Visitor<M>;
  /** Creates another document in the same cluster, for links and messages. Time passes for both. */
  beside<O = M>(...given: Creation<O, Omit<Options, "seed">>): Promise<Simulation<O>>;
  /** Deploys other code to its space: by default this project's. force: also if messages of the old code would be refused. Resolves to
      the same simulation, with the types of the new code. */
  deploy<N = M>(options?: { path?: string; force?: boolean }): Promise<Simulation<N>>;
  /** Lets so many milliseconds pass. Alarms ring at their times. */
  advance(ms: number): Promise<void>;
  /** The time that handlers have now. */
  now(): Promise<Date>;
  /** Restarts the node. Nothing may be lost. */
  restart(): Promise<void>;
  /** Runs the whole log again. Resolves to whether everything was as before. */
  replay(): Promise<boolean>;
  /** All fields, also private ones. */
  state(): Promise<Record<string, any>>;
}

/** What a request brings: one of `json`, `form` and `body`, which has a `media_type`. */
export interface Sent {
  json?: unknown;
  form?: Record<string, string>;
  body?: string;
  media_type?: string;
  headers?: Record<string, string>;
}
export interface Answer {
  status: number;
  media_type: string;
  headers: Record<string, string>;
  text: string;
}

export interface Visitor<M> {
  /** Sends a message, like a page. A refusal rejects the promise: `name` is its export. */
  send<C extends keyof MessagesOf<M> & string>(
    channel: C,
    ...rest: {} extends MessagesOf<M>[C]["parameters"]
      ? [parameters?: MessagesOf<M>[C]["parameters"]]
      : [parameters: MessagesOf<M>[C]["parameters"]]
  ): Promise<MessagesOf<M>[C]["result"]>;
  /** Sends an HTTP request to the document: `ann.http("GET", "/bids/bob@acme")`. It fails like a message, without a status. */
  http(method: Request["method"], path: string, sent?: Sent): Promise<Answer>;
  /** What he sees now. arguments: of views, by their names. A view that fails rejects the promise. */
  view(args?: Record<string, object>): Promise<ViewOf<M>>;
  /** A screen that follows the document. */
  watch(args?: Record<string, object>): Promise<Screen<M>>;
  /** The measures of an aggregate over all documents of the space. */
  aggregate<A extends keyof AggregatesOf<M> & string>(name: A): Promise<Measured<AggregatesOf<M>[A]>>;
  /** A page of one of its indexes: `find("Board/mine", { limit: 20 })`. */
  find<A extends keyof AggregatesOf<M> & string>(index: `${A}/${string}`, page?: Page): Promise<{ rows: Listed<AggregatesOf<M>[A]>; next: string }>;
  /** The questions to him. */
  asks(): Promise<{ id: string; request: any }[]>;
  answer(ask: string, value: unknown): Promise<unknown>;
  delete(): Promise<void>;
}

type Shown<E> = { [N in keyof E]: { name: N; fields: E[N] } }[keyof E];
export interface Screen<M> {
  /** What it shows since the last call that was awaited. It throws while a view fails. */
  readonly view: ViewOf<M>;
  /** Why it follows no longer: the gate has closed, or the document was deleted. `view` stays as it was. */
  readonly error: Refused | undefined;
  readonly events: readonly Shown<EventsOf<M>>[];
  /** Shows the others something; null ends that. Of more than 30 values in a second, the last one is shown when time has passed. */
  present(value: PresenceOf<M> | null): Promise<void>;
  close(): Promise<void>;
}
