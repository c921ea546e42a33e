// Preserves unsent messages across a login redirect. They are stored in the tab's sessionStorage, and the next page sends them.
//
// A duplicated tab has a copy of that storage, so each message belongs to a batch, which only one tab can claim. As in rotation.js,
// a claim is both a lock, which other processes see without delay, and an entry in localStorage, which outlives the tab.
//
// Invariant: a page sends a message only if it has removed the message from the storage and claimed its batch.

import { tryToStore } from "./logouts.js";

const WRITTEN = "moot-written "; // in sessionStorage, with the address of the cluster; client.js looks whether it is there
const CLAIMED = "moot-claimed-batches";
const CLAIMED_MAX = 256; // in localStorage; the oldest ones are dropped

const claimed = () => JSON.parse(globalThis.localStorage?.getItem(CLAIMED) ?? "[]");
const lockedElsewhere = new Set();

/** Locks a batch for the lifetime of this page, or notes that another page has done so. */
function lockBatch(batch) {
  return new Promise((resolve) => {
    const hold = (lock) => {
      if (!lock) lockedElsewhere.add(batch);
      resolve();
      return lock && new Promise(() => {});
    };
    navigator.locks.request(`${CLAIMED} ${batch}`, { ifAvailable: true }, hold).catch(resolve);
  });
}

const keyOf = (client) => WRITTEN + client.gateways.given[0];

/** Drops a message that was never sent. The page is told nothing, because another one sends it. */
export function takeBack(client, ticket) {
  client.promises.delete(ticket);
  client.ring(client.listeners);
  client.step({ type: "withdrawn", ticket });
}

/**
 * The messages that were saved across a login redirect.
 *
 * by: the principal that wrote them, if known.
 * tickets: the batch of each message that this page holds, by ticket. It does not send them before `take`. Messages that release
 * 0.3 saved have no batch.
 */
export class Written {
  constructor(client, by, tickets) {
    this.client = client;
    this.by = by;
    this.tickets = tickets;
  }

  /** Keeps what was never sent. What has no room stays in the page, and the browser asks before it is left. */
  static keep(client) {
    client.flush();
    const { session, written } = client;
    if (session.connected || client.kept?.who) return; // it is on its way, or offline.js has it
    const writes = [...session.documents.values()].flatMap((document) => document.waiting);
    const waiting = [...writes, ...session.reads.filter(({ intent }) => intent.add)].filter(({ attempts }) => !attempts);
    if (!waiting.length || (!written && keyOf(client) in sessionStorage)) return; // somebody else's messages wait there
    const by = client.principal || written?.by;
    const batch = crypto.getRandomValues(new Uint32Array(3)).join("-");
    const tickets = new Map(waiting.map(({ intent: { ticket } }) => [ticket, written?.tickets.get(ticket) ?? batch]));
    const messages = waiting.map(({ intent: { ticket, space, key, write, add, epoch } }) => {
      return { document: `${space}/${key}`, batch: tickets.get(ticket), write, add, epoch };
    });
    try {
      sessionStorage.setItem(keyOf(client), JSON.stringify({ by, messages }));
    } catch {
      return;
    }
    client.written = new Written(client, by, tickets);
    // The browser may keep this page for the button that leads back, and the next one has its messages.
    addEventListener("pageshow", ({ persisted }) => persisted && location.reload());
  }

  static forget(client) {
    sessionStorage.removeItem(keyOf(client));
  }

  /** Whether the next page will have everything that this one has not sent. */
  get isComplete() {
    return [...this.client.promises].every(([ticket, { writes }]) => !writes || this.tickets.has(ticket));
  }

  /** The unclaimed batches, or undefined if the storage holds nothing for this principal. */
  available(principal) {
    if (!(keyOf(this.client) in sessionStorage) || (this.by && this.by !== principal)) return;
    const taken = new Set([...claimed(), ...lockedElsewhere]);
    return [...new Set(this.tickets.values())].filter((batch) => !taken.has(batch));
  }

  /** Competes with duplicated tabs for the batches. Await it before `take`. */
  lock(principal) {
    const batches = globalThis.navigator?.locks && this.available(principal);
    return (this.locking ??= batches && Promise.all(batches.filter(Boolean).map(lockBatch)));
  }

  /** The cluster says who this page is. What somebody else has written stays in the tab until that one is back. */
  take(principal) {
    const { client, tickets } = this;
    client.written = undefined;
    const batches = this.available(principal);
    if (batches) {
      Written.forget(client);
      if (batches.length) tryToStore(CLAIMED, JSON.stringify([...claimed(), ...batches.filter(Boolean)].slice(-CLAIMED_MAX)));
    }
    for (const [ticket, batch] of tickets) if (!batches?.includes(batch)) takeBack(client, ticket);
    client.ring(client.listeners);
  }
}

/** Puts what was written before a login in front of what this page has written. */
export function restore(client) {
  const { by, messages } = JSON.parse(sessionStorage.getItem(keyOf(client)));
  const tickets = new Map();
  for (const { document, batch, ...wanted } of messages) {
    const refused = (error) => {
      if (error !== client.error) throw error; // if the client ends, the next page has the message
    };
    client.submit(client.document(document), wanted).catch(refused);
    tickets.set(client.lastTicket, batch);
  }
  client.flush();
  const isEarlier = ({ intent }) => tickets.has(intent.ticket);
  for (const { waiting } of client.session.documents.values()) waiting.sort((one, other) => isEarlier(other) - isEarlier(one));
  client.written = new Written(client, by, tickets);
}
