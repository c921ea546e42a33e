// The client side of the session protocol, as a sans-I/O state machine. It consumes the page's requests and the server's frames,
// and returns the frames to send and the events for the page.
//
// It is equivalent to cluster/foundation/session/client.py without per-operation deadlines, and tests compare the two step by step.
// - Every operation gets exactly one result. Writes to a document execute in order, each at most once.
// - After a reconnect, unacknowledged writes are resent with their sequence numbers, and watches resume from their positions.
// - The positions that the page observes for a document never decrease.
// Only the event `restored`, with which offline.js resumes the writes of an earlier page, and lazy pins (incarnations.js) have no
// counterpart in Python. This client also forgets idle documents sooner, and then keeps the session with which it connects.
// The build shortens the member names that package.json lists, so no other module may use them.

const UNWATCH_RESERVE = 64;
const FORGOTTEN_MAX = 3;
const PATIENCE_MAX = 8; // times that limit: a large operation may need it on a slow network
const FRAME_BYTES = 2000; // around the operations, and between them
// What an answer to a write means: it counts, the write is sent again, or after a pause.
const FINAL = 0;
const RESEND = 1;
const RESEND_LATER = 2;

export const SETTINGS = {
  window: 1000, // numbers of a document from the first write without an answer on
  queuedMax: 10_000, // operations without an answer
  documentsMax: 256, // beyond this number, idle documents are forgotten
  lostMs: 30_000, // then an answer counts as lost. client.js finds out sooner whether the gateway is there
  backoffMinMs: 10,
  backoffMaxMs: 250,
  watchCreditBytes: 256 * 1024,
};
/** Until the gateway has told its own. */
export const LIMITS = { frame_bytes_max: 1_048_576, operations_max: 1024, open_operations_max: 1024, payload_bytes_max: 1_048_576 };

const CONSUMING = new Set(["HANDLER_REFUSED", "HANDLER_FAILED", "BUDGET_EXCEEDED", "POISONED"]);
const MISROUTED = new Set(["NOT_LEADER", "STALE_ROUTE"]);
const START_OVER = new Set(["POSITION_REWOUND", "HISTORY_TRIMMED"]);

const isOutcome = (error) => !error || CONSUMING.has(error.reason) || error.details?.consumed === "yes";
const failure = (reason, message, applied) => ({ reason, message, applied });
const IN_DOUBT = { error: failure("OUTCOME_UNKNOWN", "outcome unknown", "unknown") };
/** The size of a value on its way. Files are ASCII, which is not copied to be measured. */
export const bytesOf = (value) => {
  const text = JSON.stringify(value) ?? "";
  return /[^\0-\x7f]/.test(text) ? new TextEncoder().encode(text).length : text.length;
};
/** Whether a position is before another one (below 0), the same (0), or after it. Without one it is the begin. */
export const compare = (one, other) => (one?.epoch ?? 0) - (other?.epoch ?? 0) || (one?.index ?? 0) - (other?.index ?? 0);

/**
 * The pending writes to one document, with their sequence numbers.
 *
 * position: the latest position of the document that this page has observed.
 * earlier: the number of write queues from earlier pages that must finish first.
 * later: the queue that waits for this one.
 */
class Writes {
  constructor(space, key, session) {
    Object.assign(this, { space, key, session });
    this.startAgain();
    this.sent = [];
    this.waiting = [];
    this.inFlight = this.earlier = 0;
    this.blocked = this.failed = this.pausing = false;
    this.resendAt = this.failures = 0;
  }

  startAgain() {
    this.next = 1;
    this.consumed = 0;
    this.expected = undefined;
    this.forgotten = this.reused = this.tainted = this.probing = false;
  }

  saw(position) {
    if (compare(position, this.position) > 0) this.position = position;
  }

  interrupted(now) {
    this.inFlight = 0;
    this.blocked = true;
    this.resendAt = now;
    this.expected = undefined;
  }

  /** What the answer to an attempt means, and which numbers are used. */
  judge(pending, error) {
    const told = error?.details?.expected;
    const expected = told && Number(told);
    const reason = error?.reason;
    const isUnknown = reason === "OUTCOME_UNKNOWN"; // with a number the document knows the session, but not this answer any more
    if (isOutcome(error) || (isUnknown && expected > 0)) {
      this.consumed = Math.max(this.consumed, pending.sequence);
      return FINAL;
    }
    if (reason === "SEQUENCE_GAP") return this.resendFrom(expected, pending);
    if (reason === "KEY_REUSED" && pending.renumbered && expected !== undefined) {
      this.reused = true; // a late copy of another write has used the number, and this one has not run
      return this.resendFrom(expected, pending);
    }
    if (isUnknown && expected !== undefined) {
      this.forgotten = true;
      return this.again();
    }
    if (error.applied !== "no") pending.ambiguous = true;
    if (error.retryable || isUnknown) return RESEND_LATER;
    this.tainted ||= pending.ambiguous;
    return FINAL;
  }

  resendFrom(expected, pending) {
    if (expected === undefined) return RESEND_LATER;
    if (expected <= pending.floor) this.forgotten = true;
    this.expected = expected;
    return this.again();
  }

  again() {
    return this.failures < 2 ? RESEND : RESEND_LATER;
  }

  /** Numbers the writes without an answer for their next attempt. Returns those that may have run and cannot be sent again. */
  renumber(makeSession) {
    let givenUp = [];
    if (this.expected <= this.consumed) this.expected = this.consumed + 1; // another write has used this number since it was told
    const moves = this.expected !== undefined && this.sent.length && (this.reused || this.expected < this.sent[0].sequence);
    if (this.forgotten || (moves && (this.tainted || this.sent.some((pending) => pending.ambiguous)))) {
      if (this.forgotten || this.tainted) {
        givenUp = this.sent.filter((pending) => pending.ambiguous);
        this.sent = this.sent.filter((pending) => !pending.ambiguous);
      }
      for (const pending of this.sent) pending.ambiguous = false;
      this.session = makeSession();
      this.tainted = false;
      this.consumed = 0;
      this.numberFrom(1);
    } else if (moves) {
      this.numberFrom(this.expected);
    }
    this.forgotten = this.reused = false;
    this.expected = undefined;
    return givenUp;
  }

  numberFrom(sequence) {
    this.probing = true;
    for (const pending of this.sent) {
      pending.renumbered = true;
      pending.sequence = sequence++;
    }
    this.next = sequence;
  }
}

/** One watch of the page. It has one subscription after the other.
 *
 * here: where the next patch must start. shown: the last position; what is before it is outdated. presence: what others are shown. */
class Watch {
  constructor({ watch, query, arguments: wanted, version = 0 }, document, credit) {
    Object.assign(this, { watch, query, document, credit, version });
    this.arguments = new Map([[version, wanted]]); // by version: the last ones that the server has taken, and newer ones
    this.shownVersion = 0;
    this.openedVersion = version; // of the arguments that the last subscription began with
    this.wireId = this.outstanding = this.granted = this.failures = 0;
    this.lostId = 0; // of the subscription that a lost connection had: the next one takes it over, and the document notices nothing
  }

  lose() {
    this.lostId = this.wireId || this.lostId;
    this.wireId = 0;
  }

  open(id) {
    this.wireId = id;
    this.lostId = 0;
    this.openedVersion = this.version;
    this.granted = 0;
    if (this.shownVersion !== this.version) this.here = undefined; // the shown view was made with other arguments
    const watch = {
      credit_bytes: Math.max(1, this.credit - this.outstanding),
      presence: this.presence,
      arguments: this.arguments.get(this.version),
      arguments_version: this.version,
      resume_after: this.here,
      query: this.query,
    };
    return operation(id, this.document, { watch });
  }

  /** How a delta fits to what was shown: "show", "duplicate", "gap" or "stale". If it can be shown, the position moves on. */
  fit(delta, size) {
    const { view, position, base, arguments: version = 0, base_arguments: from = 0 } = delta;
    if (view !== undefined) {
      if (compare(position, this.shown) < 0) {
        // A query's positions are cluster time, which can be set back. A new subscription starts with a current result.
        if (this.query) this.here = this.shown = undefined;
        return "stale";
      }
    } else if (!this.here || compare(base, this.here) || from !== this.shownVersion) {
      return this.here && (compare(position, this.here) || version - this.shownVersion) <= 0 ? "duplicate" : "gap";
    }
    this.here = this.shown = position;
    this.shownVersion = version;
    if (this.arguments.has(version)) for (const older of this.arguments.keys()) if (older < version) this.arguments.delete(older);
    this.failures = 0;
    this.outstanding += size;
    return "show";
  }

  consumed(size) {
    const taken = Math.min(size, this.outstanding);
    this.outstanding -= taken;
    return this.grant(taken);
  }

  /** Collects credit, and returns it once it is half of the limit. */
  grant(size) {
    this.granted += size;
    if (!this.wireId || 2 * this.granted < this.credit) return 0;
    const due = this.granted;
    this.granted = 0;
    return due;
  }

  ask(version, wanted) {
    if (!this.wireId && this.version) this.refuse(this.version); // nobody has asked for them, or nobody will answer
    this.arguments.set(version, wanted);
    this.version = version;
  }

  /** The server has not taken the arguments of this version, so the newest others hold. 0 is the presence. */
  refuse(version) {
    if (!version) this.presence = undefined;
    else if (this.arguments.size > 1) this.arguments.delete(version);
    this.version = [...this.arguments.keys()].at(-1);
  }

  wants(asked) {
    return asked.version ? asked.version === this.version : asked.value === this.presence;
  }
}

function operation(id, { space, key }, wanted) {
  return { id, document: { space, key }, ...wanted };
}

export class Session {
  /** makeSession: a new session id (UUID version 7) in hexadecimal. jitter: random numbers from 0 to 1. */
  constructor(makeSession, jitter, settings = {}) {
    this.settings = { ...SETTINGS, ...settings };
    this.makeSession = makeSession;
    this.jitter = jitter;
    this.session = this.writer = makeSession(); // connections open with the first, and new write queues use the second
    this.forgetAt = this.settings.documentsMax;
    this.limits = { ...LIMITS };
    this.lastId = this.queued = this.connections = 0;
    this.documents = new Map();
    this.ready = new Set();
    this.busy = new Set();
    this.reads = [];
    this.inFlight = new Map();
    this.watches = new Map();
    this.subscriptions = new Map();
    this.toWatch = new Set();
    this.asked = new Map();
    this.pauses = [];
  }

  /** When to step "time", if nothing else happens before. */
  get wakeAt() {
    return Math.min(this.pauses[0]?.until ?? Infinity, this.answerDue);
  }

  /** When the connection is given up, if the oldest operation under way has no answer until then. */
  get answerDue() {
    const [oldest] = this.inFlight.values();
    return oldest ? oldest.sentAt + this.settings.lostMs * oldest.patience : Infinity;
  }

  /** Takes a new name, because no gateway took the last one: nothing that was sent has run. */
  beginAnew() {
    this.session = this.writer = this.makeSession();
    for (const document of this.documents.values()) {
      document.startAgain();
      document.session = this.session;
      document.waiting = [...document.sent, ...document.waiting];
      document.sent = [];
      document.blocked = document.failed = false;
      for (const pending of document.waiting) {
        pending.attempts = 0;
        pending.ambiguous = pending.renumbered = false;
      }
      if (document.waiting.length) this.ready.add(document);
    }
  }

  step(event, now) {
    this.now = now;
    const effects = (this.effects = { frames: [], happened: [], disconnect: false });
    this[event.type]?.(event); // of "time" there is no more to do than this:
    this.onTime();
    if (this.connected) {
      this.transmit();
      effects.frames = this.frames;
      this.frames = [];
    }
    if (this.documents.size > this.forgetAt) this.forgetIdle();
    return effects;
  }

  // What the page wants

  submitted({ intents }) {
    for (const intent of intents) {
      const { queuedMax } = this.settings;
      const error =
        this.queued >= queuedMax
          ? failure("OVERLOADED", `${queuedMax} operations queued`, "no")
          : this.excess(intent.size);
      if (error) {
        this.effects.happened.push({ type: "answered", ticket: intent.ticket, error });
        continue;
      }
      this.queued++;
      const document = this.document(intent);
      const pending = { intent, document, attempts: 0, patience: 1 };
      if (intent.isLazy) pending.unpinnedOn = this.connections; // if this connection is lost already, the pin always applies
      if (!intent.write) {
        this.reads.push(pending);
      } else {
        document.waiting.push(pending);
        this.busy.add(document);
        this.ready.add(document);
      }
    }
  }

  /** Goes on with an earlier page. What it has sent goes again under its session and its numbers, before all else for the document.
   * If the document does not go on there, it has forgotten them. waiting: what was never sent. */
  restored({ space, key, session, sent, waiting }) {
    const document = this.document({ space, key });
    const pendingOf = (of) => (intent) => ({ intent, document: of, attempts: 0, patience: 1 });
    document.waiting.unshift(...waiting.map(pendingOf(document)));
    this.busy.add(document);
    this.ready.add(document);
    this.queued += sent.length + waiting.length;
    if (!sent.length) return;
    const earlier = new Writes(space, key, session);
    earlier.sent = sent.map(({ sequence, ...intent }) => ({ ...pendingOf(earlier)(intent), sequence, attempts: 1, ambiguous: true }));
    earlier.consumed = sent[0].sequence - 1;
    earlier.next = sent.at(-1).sequence + 1;
    earlier.blocked = true;
    earlier.later = document;
    document.earlier++;
    this.busy.add(earlier);
    this.ready.add(earlier);
  }

  /** Why no gateway takes a payload of this size; nothing if it does. */
  excess(size) {
    const most = this.limits.payload_bytes_max;
    return size > most && failure("TOO_LARGE", `payload exceeds ${most} bytes`, "no");
  }

  /** Takes back a write or an addition that was never sent. Another one goes on. */
  withdrawn({ ticket }) {
    for (const { waiting } of [...this.documents.values(), { waiting: this.reads }]) {
      const place = waiting.findIndex((pending) => pending.intent.ticket === ticket && !pending.attempts);
      if (place >= 0) this.conclude(waiting.splice(place, 1)[0], { error: { reason: "WITHDRAWN" } });
    }
  }

  watched(event) {
    const error = this.excess(bytesOf(event.arguments));
    if (error) return this.effects.happened.push({ type: "ended", watch: event.watch, error });
    const watch = new Watch(event, this.document(event), this.settings.watchCreditBytes);
    this.watches.set(event.watch, watch);
    this.toWatch.add(watch);
  }

  unwatched({ watch: name }) {
    const watch = this.watches.get(name);
    if (!watch) return;
    this.watches.delete(name);
    this.toWatch.delete(watch);
    this.closeSubscription(watch);
  }

  /** New arguments of a watch (with a version), or a new presence. */
  wanted(event) {
    const watch = this.watches.get(event.watch);
    if (!watch) return;
    const { version = 0 } = event;
    const error = this.excess(bytesOf(event.arguments ?? event.value));
    if (error) {
      this.refuse(watch, version, error);
      if (version) return;
      event.value = undefined; // others must not go on to see the last one
    }
    const id = ++this.lastId;
    let request;
    if (version) {
      watch.ask(version, event.arguments);
      request = { arguments: { watch: watch.wireId, arguments: event.arguments, version } };
    } else {
      watch.presence = event.value;
      request = { present: { watch: watch.wireId, value: event.value } };
    }
    if (watch.wireId && this.connected) {
      this.asked.set(id, [watch, watch.wireId, event]);
      this.add(operation(id, watch.document, request));
    }
  }

  consumed({ watch: name, size }) {
    const watch = this.watches.get(name);
    if (watch) this.giveCredit(watch, watch.consumed(size));
  }

  /** Whether a write of this document may have run, and has no answer. */
  isInDoubt({ space, key }) {
    return this.documents.get(`${space}/${key}`)?.sent.some((pending) => pending.ambiguous);
  }

  document({ space, key }) {
    const name = `${space}/${key}`;
    if (!this.documents.has(name)) this.documents.set(name, new Writes(space, key, this.writer));
    return this.documents.get(name);
  }

  /** Drops the documents that have no pending write and no watch. A new session ensures that their numbers are not reused. */
  forgetIdle() {
    const watched = new Set([...this.watches.values()].map((watch) => watch.document));
    for (const [name, document] of this.documents) {
      if (!this.busy.has(document) && !watched.has(document)) this.documents.delete(name);
    }
    this.writer = this.makeSession();
    this.forgetAt = Math.max(this.settings.documentsMax, 2 * this.documents.size); // or each step would scan the busy ones again
  }

  // The connection

  /** A connection is open, for the session `this.session`. No frame of an earlier one can arrive any more. */
  opened({ limits }) {
    this.connected = true;
    this.connections++;
    Object.assign(this.limits, limits);
    this.named = this.session;
    this.frames = [];
    for (const watch of this.watches.values()) if (!watch.wireId) this.toWatch.add(watch);
  }

  /** The connection leads to another cluster than before: what was seen of documents counts no more. */
  moved() {
    for (const document of this.documents.values()) document.position = undefined;
    for (const watch of this.watches.values()) {
      this.closeSubscription(watch);
      watch.here = watch.shown = undefined;
      this.toWatch.add(watch);
    }
  }

  /** The connection is lost. What was under way may have run or not. untaken: the gateway has refused to open it, so nothing has. */
  disconnected({ untaken } = {}) {
    this.connected = false;
    for (const pending of this.inFlight.values()) {
      if (pending.intent.read) {
        this.reads.push(pending);
      } else if (pending.intent.write) {
        pending.ambiguous ||= !untaken;
        pending.document.interrupted(this.now);
      } else if (untaken) {
        pending.attempts = 0;
        this.reads.push(pending);
      } else {
        this.conclude(pending, IN_DOUBT); // it has no number, so it is sent once
      }
    }
    this.inFlight.clear();
    for (const document of this.busy) this.ready.add(document);
    this.subscriptions.clear();
    this.asked.clear();
    for (const watch of this.watches.values()) watch.lose();
  }

  // What the server says

  received({ events, size = 0 }) {
    const [awaited] = this.inFlight.values();
    for (const { reply, delta } of events) {
      if (reply) this.onReply(reply);
      else if (delta) this.onDelta(delta, size);
    }
    const [oldest] = this.inFlight.values();
    if (oldest && oldest !== awaited) oldest.sentAt = this.now; // its answer had to wait behind the one before
    if (this.effects.disconnect) this.disconnected();
  }

  onReply(reply) {
    const pending = this.inFlight.get(reply.id);
    if (!pending) {
      const watch = this.subscriptions.get(reply.id);
      const asked = this.asked.get(reply.id);
      this.asked.delete(reply.id);
      if (asked) this.onAsked(...asked, reply.error);
      else if (watch && reply.error) this.subscriptionEnded(watch, reply.error);
      else if (watch && reply.payload) this.effects.happened.push({ type: "named", watch: watch.watch, connection: reply.payload });
      return;
    }
    this.inFlight.delete(reply.id);
    const { document } = pending;
    if (!pending.intent.write) {
      if (pending.intent.read && reply.error?.retryable) {
        this.refused(reply.error);
        this.pause(this.now + this.backoff(pending.attempts, reply.error), () => this.reads.push(pending));
      } else {
        this.conclude(pending, reply);
      }
      return;
    }
    document.inFlight--;
    const verdict = document.judge(pending, reply.error);
    if (verdict === FINAL) {
      document.failures = 0;
      document.sent.splice(document.sent.indexOf(pending), 1);
      const isOpen = pending.ambiguous && !isOutcome(reply.error); // a refusal speaks only for its own attempt
      this.conclude(pending, isOpen ? { ...reply, error: { ...reply.error, applied: "unknown" } } : reply);
    } else {
      this.block(document, reply.error, verdict);
    }
    this.ready.add(document);
  }

  onAsked(watch, of, asked, error) {
    if (!error || watch.wireId !== of || this.watches.get(watch.watch) !== watch) return;
    const { version = 0 } = asked;
    if (!watch.wants(asked)) {
      if (version) watch.refuse(version); // they are replaced; but the newer ones may be refused too
    } else if (error.reason === "INVALID_ARGUMENTS" || (!version && !error.retryable)) {
      this.refuse(watch, version, error);
    } else if (!version && error.details?.limit === "open_operations_max") {
      this.wanted(asked); // after any other failure the gateway has the value, and reopens the watch with it
    } else if (version && watch.shownVersion !== version) {
      this.closeSubscription(watch);
      this.subscribeLater(watch, error);
    }
  }

  /** The newest arguments of a watch were refused, or with version 0 its presence. */
  refuse(watch, version, error) {
    watch.refuse(version);
    this.effects.happened.push({ type: "refused", watch: watch.watch, version, arguments: watch.arguments.get(watch.version), error });
  }

  conclude(pending, { position, payload, error }) {
    this.queued--;
    if (!error) this.document(pending.document).saw(position);
    this.effects.happened.push({ type: "answered", ticket: pending.intent.ticket, position, payload, error });
  }

  /** Sends no writes of this document for now. Later all without an answer are sent again, from the first one on. */
  block(document, error, verdict) {
    document.blocked = true;
    if (!document.failed) {
      document.failed = true; // since its writes were sent last
      document.failures++;
      if (document.forgotten && document.failures % FORGOTTEN_MAX === 0) this.effects.disconnect = true;
    }
    if (verdict === RESEND_LATER) {
      this.refused(error);
      document.resendAt = Math.max(document.resendAt, this.now + this.backoff(document.failures, error));
    }
  }

  refused(error) {
    if (error?.reason === "LEADER_OUT_OF_REACH") this.effects.elsewhere = error;
  }

  onDelta(delta, size) {
    const watch = this.subscriptions.get(delta.watch);
    if (!watch) return; // of a subscription that was closed
    if (delta.error) return this.subscriptionEnded(watch, delta.error);
    const fit = watch.fit(delta, size);
    if (fit === "show") {
      watch.document.saw(delta.position);
      this.effects.happened.push({ type: "changed", watch: watch.watch, delta });
    } else if (fit === "duplicate") {
      this.giveCredit(watch, watch.grant(size));
    } else {
      this.closeSubscription(watch);
      if (fit === "gap") watch.here = undefined;
      this.subscribeLater(watch);
    }
  }

  subscriptionEnded(watch, error) {
    this.subscriptions.delete(watch.wireId);
    watch.wireId = 0;
    if (error.reason === "INVALID_ARGUMENTS" && watch.openedVersion !== watch.version) {
      // It may mean earlier arguments; the next subscription shows that.
    } else if (error.reason === "INVALID_ARGUMENTS" && watch.arguments.size > 1) {
      this.refuse(watch, watch.version, error);
    } else if (error.details?.limit === "presence_bytes_max") {
      this.refuse(watch, 0, error); // the watch has opened with a presence that is too large
    } else if (START_OVER.has(error.reason)) {
      watch.here = undefined;
    } else if (!error.retryable && error.reason !== "OUTCOME_UNKNOWN") {
      this.watches.delete(watch.watch);
      this.effects.happened.push({ type: "ended", watch: watch.watch, error });
      return;
    }
    this.subscribeLater(watch, error);
  }

  subscribeLater(watch, error) {
    watch.failures++;
    this.refused(error);
    this.pause(this.now + this.backoff(watch.failures, error), () => {
      if (this.watches.get(watch.watch) === watch && !watch.wireId) this.toWatch.add(watch);
    });
  }

  closeSubscription(watch) {
    if (!watch.wireId) return;
    this.subscriptions.delete(watch.wireId);
    if (this.connected) this.add(operation(watch.wireId, watch.document, { unwatch: {} }));
    watch.wireId = 0;
  }

  giveCredit(watch, due) {
    if (due && this.connected) this.add({ id: watch.wireId, grant: { credit_bytes: due } });
  }

  // Time

  backoff(failures, error) {
    if (failures <= 1 && MISROUTED.has(error?.reason) && error.details?.leader) return 0; // the gateway knows the leader now, too
    const length = Math.min(this.settings.backoffMinMs * 2 ** Math.max(failures - 1, 0), this.settings.backoffMaxMs);
    return Math.max(error?.retry_after_ms ?? 0, length * (0.5 + this.jitter()));
  }

  pause(until, then) {
    this.pauses.push({ until, then });
    this.pauses.sort((one, other) => one.until - other.until);
  }

  onTime() {
    while (this.pauses.length && this.pauses[0].until <= this.now) this.pauses.shift().then();
    if (this.connected && this.answerDue <= this.now) {
      for (const pending of this.inFlight.values()) pending.patience = Math.min(2 * pending.patience, PATIENCE_MAX);
      this.effects.disconnect = true;
      this.disconnected();
    }
  }

  // Sending

  transmit() {
    for (const watch of this.toWatch) {
      this.lastId++;
      this.add(watch.open(watch.lostId || this.lastId));
      this.subscriptions.set(watch.wireId, watch);
    }
    this.toWatch.clear();
    const room = this.limits.open_operations_max - UNWATCH_RESERVE;
    while (this.reads.length && this.inFlight.size < room) {
      const pending = this.reads.shift();
      const { read, add, send } = pending.intent;
      this.send(pending, send ? { send } : { add, read: read && { ...read, at_least: pending.document.position } });
    }
    const { ready } = this;
    this.ready = new Set();
    for (const document of ready) this.sendWrites(document, room);
  }

  sendWrites(document, room) {
    if (document.earlier) return;
    if (document.blocked) {
      if (document.inFlight) return; // wait for the answers under way; each makes the document ready again
      if (document.resendAt > this.now) {
        if (!document.pausing) {
          document.pausing = true;
          this.pause(document.resendAt, () => {
            document.pausing = false;
            this.ready.add(document);
          });
        }
        return;
      }
      this.resend(document);
      if (document.blocked) return;
    }
    // Answers may come out of order, and the document keeps only those of the last numbers.
    while (document.waiting.length && document.next < (document.sent[0]?.sequence ?? Infinity) + this.settings.window) {
      if (this.inFlight.size >= room) {
        this.ready.add(document);
        return;
      }
      const pending = document.waiting.shift();
      pending.sequence = document.next++;
      document.sent.push(pending);
      this.sendWrite(pending);
    }
    if (document.sent.length || document.waiting.length || !this.busy.delete(document) || !document.later) return;
    document.later.earlier--;
    this.sendWrites(document.later, room);
  }

  /** Sends the writes without an answer again, in order. If only the first may go, the document stays blocked. */
  resend(document) {
    for (const pending of document.renumber(this.makeSession)) this.conclude(pending, IN_DOUBT);
    document.blocked = document.probing && document.sent.length > 1;
    document.failed = document.probing = false;
    document.resendAt = 0;
    for (const pending of document.blocked ? document.sent.slice(0, 1) : document.sent) this.sendWrite(pending);
  }

  sendWrite(pending) {
    const { document } = pending;
    document.inFlight++;
    pending.floor = document.consumed; // the answer can be older than later news
    const through = document.sent[0].sequence - 1;
    this.send(pending, { sequence: pending.sequence, acked_through: through, ...pending.intent.write }, document.session);
  }

  send(pending, wanted, session) {
    const id = ++this.lastId;
    pending.attempts++;
    pending.sentAt = this.now;
    this.inFlight.set(id, pending);
    const epoch = pending.unpinnedOn !== this.connections && pending.intent.epoch;
    this.add(operation(id, pending.document, epoch ? { ...wanted, epoch } : wanted), session);
    const parent = pending.intent.traceparent;
    if (parent) (this.frames.at(-1).traces ??= []).push({ operation: id, parent });
  }

  /** Puts an operation into the last frame if it fits there, else into a new one. session: that of a write. */
  add(wanted, session) {
    const size = bytesOf(wanted);
    const renamed = session && session !== this.named;
    let frame = this.frames.at(-1);
    if (!frame || renamed || frame.operations.length >= this.limits.operations_max || this.size + size > this.limits.frame_bytes_max) {
      this.frames.push((frame = { operations: [] }));
      if (renamed) frame.open = { session: (this.named = session) };
      this.size = FRAME_BYTES;
    }
    this.size += size;
    frame.operations.push(wanted);
  }
}
