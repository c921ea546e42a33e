// The page's connection to the cluster. This module opens the WebSocket, detects its loss and reconnects, failing over to another
// gateway if necessary. It owns the socket and the timers: session.js decides what to send, and gateways.js where to connect.

import { LiveDocument } from "./document.js";
import { callAll } from "./editing.js";
import { Gateways } from "./gateways.js";
import { Incarnation } from "./incarnations.js";
import { jsonOf } from "./json.js";
import { LiveQuery } from "./query.js";
import { Refused, warn } from "./refused.js";
import { bytesOf, Session, SETTINGS } from "./session.js";
import { Shared } from "./shared.js";
import { statusText } from "./status.js";

const PATH = "/-/session";
const SUBPROTOCOL = "moot.v1";
const CLIENT_NAME = "moot-js";
const TOKEN_MS = 30_000; // requests for a token may hang after a change of network
const OPEN_MS = 3000; // a socket that a page's policy blocks fires `error`, and never `close`
const OPEN_MAX = 4; // times this limit, after failures of all gateways
const QUIET_MS = 9000; // after so long without a word the gateway is asked whether it is there
const ANSWER_MS = 1000; // the same while something has no answer. Up to twice as long later, another gateway is tried beside it
const OFFLINE_MS = 5000;
const STABLE_MS = 1000; // a connection that lasted so long did not fail
const DIAL_MIN_MS = 50;
const DIAL_MAX_MS = 2000;
const RETURNING = 4001; // the code that says: this page comes back. With any other, what it had open ends at once
const RENEWAL_MIN_MS = 1000; // some sources return the same token until it has almost expired
const RENEWAL_MAX_MS = 1e9; // browsers take a longer pause for none
const JUMP_MS = 1000; // if the device's two clocks drift further apart, it has slept or its time was set
const LOGIN = "moot-login"; // login.js keeps there who has logged in
const WRITTEN = "moot-written "; // with an address: written.js keeps there what was written before

const NOTHING = []; // the same for each call, as frameworks want it
const now = () => performance.now();
const visible = () => !globalThis.document?.hidden;

/** Whether a page needs a connection. A hidden page with a watch is still a viewer, and keeps its document from expiring. */
const isActive = (client) => visible() || client.promises.size || client.watches.size;

/** A frame as text. Half a character, as `slice` leaves it of an emoji, becomes U+FFFD as in all that browsers send: JSON would
 * escape it, and no gateway reads that. */
export const encode = (frame) => JSON.stringify(frame).replace(/\\(ud...|.)/g, (escape) => (escape[2] ? "\ufffd" : escape));

/** The document whose page this is, from its address: /space/key/... */
const ownName = () => (globalThis.location?.pathname ?? "").split("/").slice(1, 3).map(decodeURIComponent).join("/");

/** What the node said with this page, in the header `Server-Timing`. Pages of other sites, and those without TLS, are told nothing. */
const told = (name) => performance.getEntriesByType("navigation")[0]?.serverTiming?.find((each) => each.name === name)?.description;

const isInTab = (name) => {
  try {
    return name in sessionStorage;
  } catch {} // some frames may store nothing
};

/** Whether somebody has logged in here, or the page came through a proxy that knows who looks at it. */
const isKnown = () => isInTab(LOGIN) || (globalThis.document && told("moot-user") !== undefined);

/**
 * A client that connects one page to the cluster and reconnects automatically.
 *
 * documents: the handles, which are freed once nothing refers to them.
 * used: the handles that must survive even if the page drops them (see `LiveDocument.retain`).
 * back: the gateway that briefly retains this page's watches after a lost connection.
 * hostSpace: the space whose host name served this page, if any.
 * rung: the listeners to notify before the next animation frame.
 * reported: the reasons for not connecting that have been logged since the last connection.
 * unsaved: the state of each editor or field with input that no pending message covers (see `markUnsaved`).
 * written: messages from before a login that are still in the tab's storage.
 * begun: whether a gateway may have accepted an operation.
 * isOver: whether the client has stopped permanently. `error` does not imply this, because it also reports failed logins.
 * endsLogin: a callback that login.js sets. claims.js sets `renewed` and `identified`.
 */
export class Client {
  constructor({ url = globalThis.location?.origin, principal, token, guest, warnUnsent = true, offline = false, traceparent, WebSocket }) {
    if (token && typeof token !== "function") throw new TypeError("`token` must be a function, such as `() => token`");
    const given = [url].flat().map((each) => new URL(PATH, each.replace(/^http/, "ws")).href);
    this.gateways = new Gateways(given, Math.random);
    this.as = principal ?? new URLSearchParams(globalThis.location?.search).get("as") ?? "";
    this.traceparent = traceparent;
    this.Socket = WebSocket;
    this.guest = guest && told("moot-user") === undefined;
    this.token = token ?? (!this.as && (guest || isKnown()) ? this.identify : undefined);
    this.status = "connecting";
    this.outdated = false;
    this.hostSpace = globalThis.document && told("moot-space");
    this.principal = "";
    this.rung = new Set();
    this.reported = new Set();
    this.listeners = new Set();
    this.documents = new Shared();
    this.used = new Set();
    this.incarnations = new Shared(SETTINGS.documentsMax);
    this.watches = new Map();
    this.promises = new Map();
    this.unsaved = new Map();
    this.intents = [];
    this.lastTicket = this.failures = 0;
    this.patience = 1;
    this.start = Date.now() - now(); // the time of the gateway when `now` was 0; this clock may be set at any time
    this.session = new Session(() => this.makeSession(), Math.random);
    if (this.guest) this.session.limits.payload_bytes_max = 512_000; // the limit for guests, until a node reports its own
    this.over = new AbortController();
    const on = (name, listener) => globalThis.addEventListener?.(name, listener, { signal: this.over.signal });
    // Browsers draw no hidden page, so what waits for its next picture is told now.
    const returned = ({ type }) => (visible() ? this.look(type !== "online") : this.tell());
    on("visibilitychange", returned);
    on("pageshow", returned);
    on("online", returned);
    on("offline", () => {
      if (this.status !== "login") this.show("offline");
      if (this.link) this.ask(this.link, false); // a node on this machine still answers
    });
    on("beforeunload", (event) => {
      const isStored = !this.unsaved.size && (this.written ?? this.kept)?.isComplete;
      if (warnUnsent && !this.saved && !isStored) event.preventDefault();
    });
    // The browser keeps a page that somebody has left, and its sockets open, for the button that leads back.
    on("pagehide", () => this.hangUp());
    this.offlineSoon();
    this.ready = offline && import("./offline.js").then(({ keep }) => keep(this)).catch((error) => warn("cannot store data", error));
    if (isInTab(WRITTEN + given[0])) {
      this.ready = Promise.all([this.ready, this.who("restore").catch((error) => warn("cannot restore messages", error))]);
    }
    this.dial();
  }

  /** Deletes the offline data of all pages of this site. */
  forget = async () => (await import("./offline.js")).forget();

  /** The unacknowledged writes, including those of closed pages. Empty unless offline storage is enabled. */
  get outbox() {
    return this.kept?.messages ?? NOTHING;
  }

  /** Returns the cluster's time in Unix milliseconds. Until the first connection, this is the device's time. */
  now = () => {
    const { link } = this;
    // The monotonic clock may stop during sleep. Resuming the session fetches the time again.
    if (Math.abs(Date.now() - now() - link?.deviceStart) > JUMP_MS) queueMicrotask(() => this.lost(link));
    return Math.floor(this.start + now());
  };

  /** The number of unacknowledged writes. */
  get unsent() {
    return [...this.promises.values()].filter((promise) => promise.writes).length;
  }

  /** Whether the cluster has acknowledged all of the user's changes. */
  get saved() {
    return !this.unsent && !this.unsaved.size;
  }

  get statusText() {
    return statusText(this);
  }

  /** Records whether `source` holds unsaved input. state: false, true, "saving", or the error that keeps it from being saved. */
  markUnsaved = (source, state) => {
    if ((this.unsaved.get(source) ?? false) === (state || false)) return;
    if (state) this.unsaved.set(source, state);
    else this.unsaved.delete(source);
    this.update();
  };

  /** Calls the listener when a public member, such as `status`, changes. Returns a function that unsubscribes. */
  subscribe = (listener) => {
    const own = () => listener();
    this.listeners.add(own);
    return () => this.listeners.delete(own);
  };

  /**
   * Returns the document "space/key", by default the page's own. `options.arguments` configures its views and windows. With
   * `options.wait`, its watch waits for the document to be created.
   */
  document(name = ownName(), { arguments: wanted, wait } = {}) {
    return this.same(LiveDocument, name, jsonOf(wanted), !!wait);
  }

  /** Returns a live query for an aggregate over a space ("Boards") or for a page of one of its indexes ("Boards/mine"). */
  query(space, name, page = {}) {
    return this.same(LiveQuery, space, name, jsonOf(page));
  }

  /** The same object for the same names. */
  same(Kind, ...names) {
    return this.documents.get(JSON.stringify(names), () => new Kind(this, ...names));
  }

  incarnation(name) {
    return this.incarnations.get(name, () => new Incarnation());
  }

  /** Closes the client. Pending operations are rejected, although they may have executed. */
  close() {
    this.end({ reason: "OUTCOME_UNKNOWN", message: "the client is closed" });
  }

  // Who it is

  /** Calls a function of login.js, which few pages need. */
  who = async (what, options) => (await import("./login.js"))[what](this, options);

  /** Redirects to the identity provider and then back to this page. */
  login = (options) => this.who("login", options);

  logout = () => this.who("logout");

  identify = () => this.who("identify");

  // Operations

  /** guess: what the page shows meanwhile, see `LiveDocument.send`. */
  submit(document, wanted, signal, guess) {
    const ticket = ++this.lastTicket;
    return new Promise((resolve, reject) => {
      if (this.isOver) throw this.error;
      signal?.throwIfAborted();
      const intent = {
        ...JSON.parse(JSON.stringify(wanted)), // a copy, because the page may change its object before this is sent
        ticket,
        space: document.space,
        key: document.key,
        size: bytesOf(wanted),
        traceparent: this.traceparent?.(),
      };
      if (!this.intents.length) {
        queueMicrotask(() => {
          this.flush();
          this.again();
        });
      }
      this.intents.push(intent);
      const concluded = document.incarnation.track(intent, this.session.watches.get(document.watch)?.shown);
      const withdraw = () => this.step({ type: "withdrawn", ticket });
      const settle = (position, error) => {
        signal?.removeEventListener("abort", withdraw); // a long-lived signal would keep the handle alive
        document.settle(guess, position);
        concluded(position, error);
      };
      this.promises.set(ticket, { resolve, reject, writes: !intent.read, signal, settle });
      if (guess) {
        document.guesses.push(guess);
        document.redraw();
      }
      signal?.addEventListener("abort", withdraw);
      this.update();
    });
  }

  flush() {
    const intents = this.intents;
    this.intents = [];
    if (intents.length) this.step({ type: "submitted", intents });
  }

  step(event) {
    if (event.type !== "submitted") this.flush();
    const effects = this.session.step(event, now());
    const { link } = this;
    const send = () => effects.frames.forEach((frame) => link.socket.send(encode(frame)));
    if (this.kept) this.kept.stepped(event, effects, send);
    else send();
    for (const happened of effects.happened) {
      if (happened.type === "answered") this.answered(happened);
      else this.watches.get(happened.watch)?.[happened.type](happened);
    }
    if (effects.disconnect && this.link) this.lost(this.link, true);
    else if (effects.elsewhere) this.move(effects.elsewhere);
    clearTimeout(this.timer);
    const wakeAt = this.session.wakeAt;
    if (wakeAt < Infinity) this.timer = setTimeout(() => this.step({ type: "time" }), wakeAt - now());
  }

  answered({ ticket, error, payload, position }) {
    const promise = this.promises.get(ticket);
    if (!promise) return;
    this.promises.delete(ticket);
    promise.settle(error ? undefined : position, error);
    if (error) promise.reject(error.reason === "WITHDRAWN" ? promise.signal.reason : new Refused(error));
    else promise.resolve({ value: payload, position });
    this.update();
  }

  makeSession() {
    const hex = (number, digits) => number.toString(16).padStart(digits, "0");
    const random = Array.from(crypto.getRandomValues(new Uint8Array(10)), (byte) => hex(byte, 2)).join("");
    return `${hex(Math.floor(this.start + now()), 12)}7${random.slice(1, 4)}8${random.slice(5)}`;
  }

  // What the page is told

  /** Changes public members. Every change must notify the listeners, because React compares snapshots only then. */
  update(members) {
    Object.assign(this, members);
    this.ring(this.listeners);
  }

  /** Tells listeners about changes, each once for all changes before the next picture. */
  ring(listeners) {
    if (!this.rung.size && listeners.size) {
      const next = globalThis.requestAnimationFrame && visible() ? requestAnimationFrame : setTimeout;
      next(() => this.tell());
    }
    for (const listener of listeners) this.rung.add(listener);
  }

  tell() {
    const { rung } = this;
    this.rung = new Set();
    callAll(rung);
  }

  // The connection

  /** A document runs this code. Its page came with the same, or is older. */
  runs(document, code) {
    document.code ??= (!this.hostSpace && `${document.space}/${document.key}` === ownName() && told("moot")) || code;
    if (document.code !== code && !this.outdated) this.update({ outdated: true });
  }

  show(status) {
    if (this.status !== status) this.update({ status });
  }

  showError(error) {
    this.update({ error: error && new Refused(error) });
  }

  /** Logs a reason for not connecting, unless the page already knows it. */
  report(error) {
    const reason = error?.message || error?.reason || error;
    if (!this.reported.has(reason) && reason !== this.error?.message) warn("cannot connect", { reason });
    this.reported.add(reason);
  }

  offlineSoon() {
    this.offline = setTimeout(() => this.show("offline"), OFFLINE_MS);
  }

  /** Opens the next connection. The one before, if there is any, goes on until this one is open. */
  async dial(url = this.back ?? this.gateways.take()) {
    clearTimeout(this.dialling);
    this.dialling = undefined;
    if (this.next || this.isOver || this.status === "login") return;
    this.back = undefined;
    const isGiven = this.gateways.given.includes(url);
    const link = (this.next = { url, isGiven, since: now(), heard: 0 });
    const fail = (error) => {
      if (!link.isOver && !link.isOpen) this.report(error);
      this.lost(link);
    };
    const lost = () => fail(`${url} is unreachable`);
    link.timer = setTimeout(() => fail("the token function timed out"), TOKEN_MS);
    if (this.ready) await this.ready;
    try {
      link.metadata = this.token ? { authorization: `Bearer ${await this.token()}` } : this.as ? { "moot-principal": this.as } : {};
      if (link.isOver || this.isOver) return;
      clearTimeout(link.timer);
      const rounds = this.failures / this.gateways.order.length;
      link.timer = setTimeout(lost, OPEN_MS * Math.min(1 + rounds, OPEN_MAX));
      link.socket = new (this.Socket ?? WebSocket)(url, SUBPROTOCOL);
    } catch (error) {
      fail(error); // there is no token at the moment, or the page's policy forbids the address
      return this.Socket || globalThis.WebSocket || this.end({ reason: "UNAVAILABLE", message: "WebSocket is not defined", applied: "no" });
    }
    link.socket.onopen = () => this.begin(link);
    link.socket.onmessage = ({ data }) => this.take(link, data);
    link.socket.onclose = link.socket.onerror = lost;
  }

  /** The socket is open. At the page's own addresses all is sent at once, so that the first view takes one round trip. Others may
   * lead to another cluster from here. */
  begin(link) {
    if (link.isOver) return;
    if (this.link) this.drop(this.link, RETURNING); // its gateway keeps the connections until this one has reopened them
    this.next = undefined;
    this.link = link;
    link.isFirst = !this.begun;
    this.begun = true;
    const open = { session: this.session.session, client_name: CLIENT_NAME, resumes: true };
    link.socket.send(JSON.stringify({ open, metadata: link.metadata }));
    if (link.isGiven && !this.kept && !this.written) this.step({ type: "opened", limits: {} });
  }

  /** Ends a connection. code: RETURNING or none. */
  drop(link, code) {
    link.isOver = true;
    if (this.link === link) this.flush(); // what was sent just before still leaves
    clearTimeout(link.timer);
    link.socket?.close(code);
    if (this.next === link) this.next = undefined;
    if (this.link !== link) return;
    this.link = undefined;
    this.step({ type: "disconnected", untaken: link.untaken });
  }

  hangUp() {
    if (this.link) this.drop(this.link);
    if (this.next) this.drop(this.next);
  }

  /** hangs: the gateway takes connections, and says nothing; the next one is better than to dial it again. */
  lost(link, hangs = false) {
    if (link.isOver) return;
    this.drop(link, RETURNING);
    if (!hangs) this.failed(link);
    if (this.link || this.isOver) return;
    this.kept?.alone();
    if (this.status === "connected") {
      this.show("reconnecting");
      this.offlineSoon();
    }
    this.again();
  }

  /** A connection that has worked is opened again where it was. */
  failed(link) {
    const worked = link.isOpen && now() - link.since > STABLE_MS;
    this.failures = worked ? 0 : this.failures + 1;
    if (worked) [this.back] = this.gateways.openTo([link.url], "", now());
  }

  /** Dials again: at once at the next address, and after a pause when all have failed. */
  again() {
    if (this.link || this.dialling || this.next || this.isOver || !isActive(this)) return;
    const rounds = Math.floor(this.failures / this.gateways.order.length);
    const [spare] = rounds && !this.isSpare && !this.back ? this.gateways.spare(now()) : [];
    this.isSpare = spare;
    if (spare) this.gateways.avoid(spare, now());
    const wait = rounds && !spare ? Math.min(DIAL_MIN_MS * 2 ** (rounds - 1), DIAL_MAX_MS) * (0.5 + Math.random()) : 0;
    this.dialling = setTimeout(() => this.dial(spare), wait);
  }

  /** The page is seen again, or has a network again. Without an answer the gateway hangs, unless it was the network. */
  look(hangs) {
    if (this.link) this.ask(this.link, hangs);
    else this.dial();
  }

  /** Asks the gateway whether it is there. If it is only busy, its answer comes before another gateway has taken a connection. */
  ask(link, hangs = true) {
    clearTimeout(link.timer);
    const asked = now();
    link.socket.send("{}");
    link.timer = setTimeout(() => {
      if (link.heard >= asked) {
        this.patience = 1;
        this.listen(link);
      } else if (link.beside || !hangs) {
        this.lost(link, hangs);
      } else {
        this.patience *= 2; // on a slow network an answer may wait behind a large view or message
        this.dial(this.gateways.spare(now())[0]);
        link.beside = this.next;
        this.ask(link);
      }
    }, ANSWER_MS * this.patience * (1 + Math.random()));
  }

  /** Asks the gateway after a silence, which is shorter while something has no answer. */
  listen(link) {
    clearTimeout(link.timer);
    const limit = this.promises.size ? ANSWER_MS : isActive(this) ? QUIET_MS : Infinity;
    if (now() - link.heard > limit) this.ask(link);
    else link.timer = setTimeout(() => this.listen(link), ANSWER_MS);
  }

  /** Another gateway reaches the leader that this one does not reach. A router names none, so the page dials its next address,
   * which may be the same load balancer. */
  move({ details: { gateways } = {} }) {
    const here = this.link?.url;
    const named = gateways === "" ? this.gateways.order : this.addresses(gateways?.split(",") ?? []);
    const [there] = this.gateways.openTo(named, gateways && here, now());
    if (!here || !there || this.next) return;
    this.gateways.avoid(here, now());
    this.gateways.prefer(there);
    this.dial();
  }

  /** Addresses as the cluster tells them, as those of WebSockets. */
  addresses(told) {
    return told.map((address) => `${new URL(this.gateways.given[0]).protocol}//${address}${PATH}`);
  }

  take(link, data) {
    if (link !== this.link) return;
    link.heard = now();
    if (link.isOpen) this.show("connected"); // although the browser has no network
    if (link.beside) this.drop(link.beside);
    link.beside = undefined;
    const { opened, events, goaway, error } = JSON.parse(data);
    if (opened) this.admitted(link, opened);
    // The size of a frame is at least that of what it brings. Credit that is given back twice does not count.
    if (events) this.step({ type: "received", events, size: 3 * data.length });
    if (goaway) {
      const others = this.addresses(goaway.gateways ?? []);
      this.gateways.learn(others);
      this.gateways.avoid(link.url, now());
      clearTimeout(this.dialling);
      this.dialling = setTimeout(() => this.dial(this.gateways.openTo(others, link.url, now())[0]), goaway.retry_after_ms ?? 0);
    }
    if (error) this.refused(link, error);
  }

  /** What is kept is for somebody, so it waits until the gateway has said who this is. */
  async admitted(link, told) {
    if (this.written) await this.written.lock(told.principal);
    this.written?.take(told.principal);
    if (this.kept && !link.isOpen && !(await this.kept.admit(link, told))) return;
    if (!link.isOver) this.opened(link, told);
  }

  /** The connection is open, or has taken a newer token. */
  opened(link, { principal = "", time_ms: time, token_expires_ms: expires, gateways = [], cluster_id: cluster = "", ...limits }) {
    const isOther = this.cluster !== undefined && cluster !== this.cluster;
    if (isOther && !link.isGiven) {
      this.gateways.forget(link.url);
      return this.lost(link);
    }
    if (isOther) {
      this.step({ type: "moved" }); // the page's own address leads there now
      for (const incarnation of this.incarnations.values()) incarnation.epoch = 0;
    }
    this.cluster = cluster;
    if (time) this.start = time - now();
    link.deviceStart = Date.now() - now();
    this.gateways.learn(this.addresses(gateways));
    if (this.session.connected) Object.assign(this.session.limits, limits);
    else this.step({ type: "opened", limits });
    link.isOpen = true;
    this.denied = false;
    this.reported.clear();
    if (this.principal !== principal) this.update({ principal });
    this.renewed?.(expires);
    clearTimeout(this.renewal);
    if (expires) this.renewal = setTimeout(() => this.renew(), Math.min(Math.max(0.75 * (expires - time), RENEWAL_MIN_MS), RENEWAL_MAX_MS));
    clearTimeout(this.offline);
    this.show("connected");
    this.listen(link);
    import("./files.js").catch(() => {}); // now, since the page may go on without the node that has it
  }

  /** Sends a newer token. If there is none, the connection ends with the old one, and the next one asks again. */
  async renew() {
    try {
      this.link.socket.send(JSON.stringify({ token: await this.token() }));
    } catch {}
  }

  /** The gateway says why it ends the connection. */
  refused(link, error) {
    const ahead = Number(error.details?.ahead_ms);
    const isNew = (link.untaken = !link.isOpen);
    this.drop(link);
    if (isNew && link.isFirst && error.reason === "UNAUTHENTICATED" && !this.kept) {
      this.begun = false; // what went with the opening was never sent, so it can wait for a login
      this.session.beginAnew();
    }
    if (isNew && ahead) {
      this.start -= ahead; // this clock is ahead, and the gateway took nothing
      this.session.beginAnew();
    } else if (isNew && error.reason === "UNAUTHENTICATED" && this.token && !this.denied) {
      this.denied = error; // ask for one more at once. `retryable` says whether a later one may count
    } else if (isNew && error.reason === "UNAUTHENTICATED" && !this.token && !this.as && globalThis.location) {
      this.token = this.identify;
    } else {
      this.report(error);
      if (this.endsLogin?.(link, error)) return;
      if (!isNew || error.retryable) this.failed(link);
      else if (link.isGiven) return this.end(error);
      else this.gateways.forget(link.url);
    }
    if (this.status === "connected") this.offlineSoon();
    if (this.status !== "offline" && this.status !== "connecting") this.show("reconnecting");
    this.again();
  }

  end(error) {
    if (this.isOver) return;
    this.isOver = true;
    this.showError(error);
    this.over.abort();
    this.hangUp();
    for (const timer of [this.timer, this.dialling, this.offline, this.renewal]) clearTimeout(timer);
    // The error describes this connection, but a write may have executed on an earlier one.
    for (const { sent } of this.session.busy) {
      for (const { ambiguous, intent } of sent) if (ambiguous) this.answered({ ...intent, error: { ...error, applied: "unknown" } });
    }
    for (const { reject, settle } of this.promises.values()) {
      settle();
      reject(this.error);
    }
    this.promises.clear();
    for (const document of this.watches.values()) document.ended({ error });
    this.show("refused");
  }
}
