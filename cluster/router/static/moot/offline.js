// Offline support, which lets a page survive a reload even without a network. client.js loads this module for `connect({ offline:
// true })` and forwards its events to it. disk.js implements the database, outbox.js and kept_views.js manage its contents, and
// service_worker.js caches the page itself.
//
// Invariants:
// - Nothing is sent until the cluster has confirmed the page's principal, so no message is sent under another user's identity.
// - One user's stored data is neither shown nor sent while another user is logged in.

import { Disk, erase } from "./disk.js";
import { KeptViews } from "./kept_views.js";
import { Outbox } from "./outbox.js";
import { warn } from "./refused.js";

const WRITES_MAX = 1000;
const AHEAD_MS = 5000; // nodes refuse sessions that are further ahead of their clocks
const WORKER = "/-/service_worker.js";
const CACHE = "moot"; // of the worker

const unknown = (message) => ({ reason: "OUTCOME_UNKNOWN", message, applied: "unknown" });
const madeAt = (session) => parseInt(session.slice(0, 12), 16);

/** Goes on where the last page has ended, and keeps what this one has. The client does not connect before. */
export async function keep(client) {
  let kept;
  const disk = await Disk.open(() => kept?.leave());
  kept = new Kept(client, disk);
  await kept.begin();
  keepPage(client);
}

/** Deletes the offline data of all pages of this site. */
export async function forget() {
  const nothing = () => {}; // a browser that keeps nothing has no databases, caches or workers
  await erase().catch(nothing);
  await globalThis.caches?.delete(CACHE).catch(nothing);
  const workers = (await navigator.serviceWorker?.getRegistrations().catch(nothing)) ?? [];
  const isOwn = ({ active }) => active?.scriptURL === new URL(WORKER, location).href;
  await Promise.all(workers.filter(isOwn).map((worker) => worker.unregister()));
}

/** Keeps a page of a node with its files. isNew: nothing of it is kept yet, although the worker is there. */
async function keepPage(client, isNew = false) {
  if (new URL(client.gateways.given[0]).host !== location.host) return; // other sites have workers of their own
  try {
    const { serviceWorker } = navigator;
    await serviceWorker.register(WORKER, { scope: client.hostSpace ? "/" : "./" });
    const { active } = await serviceWorker.ready;
    const files = performance.getEntriesByType("resource").map(({ name }) => name);
    if (isNew || !serviceWorker.controller) active.postMessage(files); // it has not seen them pass
  } catch (error) {
    warn("cannot cache this page for offline use", error);
  }
}

/**
 * The offline state of one client, which persists its views and pending writes.
 *
 * last: the principal and cluster of the last page that connected under the same name.
 * who: the principal and cluster of this page, once known.
 * left: the tickets of messages from closed pages that the session has not received yet.
 * unsaved: the batches of changes whose transaction has not completed. Leaving the page may abort it.
 * gone: aborted when other pages may take over this page's writes.
 */
class Kept {
  constructor(client, disk) {
    this.client = client;
    this.disk = disk;
    this.views = new KeptViews(client, disk);
    [this.url] = client.gateways.given;
    this.left = [];
    this.answers = new Map();
    this.writing = this.sending = Promise.resolve();
    this.unsaved = new Set();
    this.held = 0;
    this.gone = new AbortController();
  }

  async begin() {
    const { client, disk } = this;
    if (!navigator.onLine && !client.isOver) client.show("offline"); // no event tells a page that opens so
    const name = client.makeSession();
    await disk.hold(name, this.gone.signal);
    const last = (this.last = await disk.find("people", this.idOf(client.as)));
    this.outbox = new Outbox(client.session, name);
    client.kept = this;
    this.relist();
    const { signal } = client.over;
    signal.addEventListener("abort", () => this.stop());
    globalThis.addEventListener("pagehide", () => this.hidden(), { signal });
    globalThis.addEventListener("pageshow", ({ persisted }) => persisted && location.reload(), { signal });
    if (last) {
      client.cluster = last.cluster;
      client.gateways.learn(last.gateways);
      if (client.as || !navigator.onLine) await this.assume();
    }
    if (!navigator.onLine) this.alone();
  }

  /** The page is left. The next one has its messages, also if the browser keeps this one for the button that leads back. */
  hidden() {
    this.views.save();
    this.flush();
    this.gone.abort();
  }

  stop() {
    this.flush();
    this.gone.abort();
    this.client.kept = undefined;
    this.relist();
    this.disk.close();
  }

  /** The page goes on without a disk, so the next one must not find what this one will send. */
  leave() {
    this.next = undefined;
    const own = [...this.outbox.records].filter(([ticket]) => !this.left.includes(ticket));
    this.disk.saveWrites({ put: [], drop: own.map(([, record]) => record) }).catch(() => {}); // the database may be gone already
    this.drop();
    this.stop();
  }

  // Who it is

  /** Of a person in the database. People of different clusters are others. */
  idOf(name) {
    return `${this.url} ${name}`;
  }

  get owner() {
    return this.who && this.idOf(this.who.principal);
  }

  /** The page is whose it was last, until the cluster says something else. */
  assume() {
    this.who = this.last;
    this.write({ put: [...this.outbox.records.values()], drop: [] });
    return this.adopt();
  }

  /** Nobody answers. If the page names nobody, only a missing network shows that nobody else has come. */
  alone() {
    this.isAlone = true;
    if (!this.who && this.last && !navigator.onLine && !this.client.unsent) this.assume();
    if (this.who) this.views.show(this.owner, () => this.isAlone);
  }

  /** A gateway says who this page is. Returns whether it goes on, which it does not with messages of two people. */
  async admit({ isGiven }, { principal = "", cluster_id: cluster = "", time_ms: time, gateways = [] }) {
    const { client, disk, last, who } = this;
    if (this.gone.signal.aborted) return false;
    if (!isGiven && cluster !== client.cluster) return true; // an address that the client will leave
    this.isAlone = false;
    this.who = this.last = { id: this.idOf(client.as), principal, cluster, gateways: client.addresses(gateways) };
    const isNew = last && last.principal !== principal;
    const isOther = isNew && who;
    if (isOther) {
      this.drop();
      this.views.empty();
    }
    const stale = (isNew || last?.cluster !== cluster) && last && this.idOf(last.principal);
    const saved = disk.savePerson(this.who, stale).catch((error) => warn("cannot store data", error));
    if (isOther && client.unsent) {
      client.end(unknown(`the user changed from ${who.principal} to ${principal} while messages were pending: reload the page`));
      return false;
    }
    if (!who) await this.write({ put: [...this.outbox.records.values()], drop: [] });
    await saved;
    if (isNew) caches.delete(CACHE).then(() => keepPage(client, true));
    await this.adopt();
    this.goOn(Number(time));
    return true;
  }

  // Messages

  /** Notes that `client.outbox` has changed. */
  relist() {
    this.listed = undefined;
    this.client.ring(this.client.listeners);
  }

  /** What `client.outbox` is. */
  get messages() {
    this.listed ??= [...this.outbox.records]
      .sort(([, one], [, other]) => one.id[1] - other.id[1])
      .map(([ticket, { space, key, write }]) => {
        const [[kind, { channel, payload, ask, value }]] = Object.entries(write);
        return { document: `${space}/${key}`, kind, channel: channel ?? ask, parameters: payload ?? value, answer: this.answers.get(ticket) };
      });
    return this.listed;
  }

  /** Whether the next page will have every message that this one has not sent. */
  get isComplete() {
    const isSaving = [...this.unsaved].some(({ put }) => put.size);
    return this.who && !this.isFull && !isSaving && this.client.unsent === this.outbox.records.size;
  }

  /** Takes a step of the session. `send` sends its frames, after those before. */
  stepped(event, effects, send) {
    for (const news of effects.happened) this.views[news.type]?.(news, this.owner);
    if (event.type === "watched" && this.isAlone) this.alone();
    const changes = this.outbox.step(event, effects, this.client.cluster);
    const written = this.write(changes);
    if (!effects.frames.length || this.gone.signal.aborted) return;
    if (!changes.isLate && !this.held) return send();
    this.held++;
    this.sending = Promise.all([this.sending, written]).then(() => {
      this.held--;
      send();
    });
  }

  /** Returns when the disk has these changes. What comes while it is busy goes together. */
  write({ put, drop, isLate = false }) {
    if (!put.length && !drop.length) return;
    this.relist();
    const { owner } = this;
    if (!owner || this.gone.signal.aborted) return; // nobody knows yet whose they are, or another page has them
    if (!this.next) {
      this.next = { owner, put: new Set(), drop: new Set() };
      this.unsaved.add(this.next);
      this.writing = this.writing.then(() => this.flush());
    }
    for (const record of put) this.next.put.add(record);
    for (const record of drop) this.next.drop.add(record);
    this.next.isLate ||= isLate;
    return this.writing;
  }

  async flush() {
    const { client, disk, next } = this;
    if (!next) return;
    this.next = undefined;
    const { owner, isLate } = next;
    const changes = { put: [...next.put].map((record) => ({ ...record, owner })), drop: [...next.drop], isLate };
    try {
      await disk.saveWrites(changes).catch(() => disk.dropViews().then(() => disk.saveWrites(changes))); // there may be no room
    } catch (error) {
      if (client.kept !== this) return;
      this.isFull = true;
      warn("cannot store pending messages", error);
      // The next page would send once more what it finds without a number.
      const failed = () => isLate && client.end(unknown("the browser's database has failed"));
      await disk.saveWrites({ put: [], drop: changes.put }).catch(failed);
    } finally {
      this.unsaved.delete(next);
    }
  }

  /** Takes over what closed pages have left, and later what open ones leave. */
  async adopt() {
    const { client, outbox, owner } = this;
    const take = (records) => {
      if (client.kept !== this || this.owner !== owner) return;
      for (const record of records) this.take(record);
      if (client.session.connected) this.goOn();
    };
    const renamed = (records) => outbox.renamed(records);
    const failed = (error) => warn("cannot restore the messages of closed pages", error);
    await this.disk.adopt(owner, outbox.name, { renamed, take, signal: this.gone.signal }).catch(failed);
    client.session.settings.queuedMax = WRITES_MAX - this.left.length;
  }

  take(record) {
    const { client, answers } = this;
    const ticket = ++client.lastTicket;
    const settle = () => {
      answers.delete(ticket);
      const document = client.document(`${record.space}/${record.key}`);
      if (document.error) document.follow(); // it may exist now
    };
    const answer = new Promise((resolve, reject) => {
      const refuse = (error) => error === client.error || reject(error); // if the client ends, the next page has the message
      client.promises.set(ticket, { writes: true, settle, resolve: ({ value }) => resolve(value), reject: refuse });
    });
    answers.set(ticket, answer);
    this.outbox.records.set(ticket, record);
    this.left.push(ticket);
    this.relist();
  }

  /** Gives the session what closed pages have left. time: of the gateway. */
  goOn(time = madeAt(this.client.makeSession())) {
    const { client, outbox, who } = this;
    const tickets = this.left.splice(0);
    client.session.settings.queuedMax = WRITES_MAX;
    const isLost = (ticket) => {
      const { session, cluster } = outbox.records.get(ticket);
      return session && (cluster !== who.cluster || madeAt(session) > time + AHEAD_MS);
    };
    for (const event of outbox.restored(tickets.filter((ticket) => !isLost(ticket)))) client.step(event);
    const error = unknown("the message may have executed, but the cluster has since been replaced or its clock was wrong");
    for (const ticket of tickets.filter(isLost)) {
      const answered = { type: "answered", ticket, error };
      this.write(outbox.step({}, { frames: [], happened: [answered] }));
      client.answered(answered);
    }
  }

  /** Leaves messages of closed pages to others. */
  drop() {
    for (const ticket of this.left.splice(0)) {
      for (const each of [this.client.promises, this.outbox.records, this.answers]) each.delete(ticket);
    }
    this.relist();
  }
}
