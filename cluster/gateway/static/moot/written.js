// Preserves unsent messages across a login redirect. They are stored in the tab's sessionStorage, and the next page sends them.
//
// Invariant: only the page that removes a message from the storage sends it.

const WRITTEN = "moot-written "; // in sessionStorage, with the address of the cluster; client.js looks whether it is there

const keyOf = (client) => WRITTEN + client.gateways.given[0];

/** Drops a message that was never sent. The page is told nothing, because another one sends it. */
export function takeBack(client, ticket) {
  client.promises.delete(ticket);
  client.step({ type: "withdrawn", ticket });
}

/**
 * The messages that were saved across a login redirect.
 *
 * by: the principal that wrote them, if known.
 * tickets: those of the messages that this page holds. It does not send them before `take`.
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
    const messages = waiting.map(({ intent: { space, key, write, add, epoch } }) => ({ document: `${space}/${key}`, write, add, epoch }));
    try {
      sessionStorage.setItem(keyOf(client), JSON.stringify({ by, messages }));
    } catch {
      return;
    }
    client.written = new Written(client, by, new Set(waiting.map(({ intent }) => intent.ticket)));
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

  /** The cluster says who this page is. What somebody else has written stays in the tab until that one is back. */
  take(principal) {
    const { client, by, tickets } = this;
    client.written = undefined;
    if (keyOf(client) in sessionStorage && (!by || by === principal)) return Written.forget(client);
    for (const ticket of tickets) takeBack(client, ticket);
    client.ring(client.listeners);
  }
}

/** Puts what was written before a login in front of what this page has written. */
export function restore(client) {
  const { by, messages } = JSON.parse(sessionStorage.getItem(keyOf(client)));
  const tickets = new Set();
  for (const { document, ...wanted } of messages) {
    const refused = (error) => {
      if (error !== client.error) throw error; // if the client ends, the next page has the message
    };
    client.submit(client.document(document), wanted).catch(refused);
    tickets.add(client.lastTicket);
  }
  client.flush();
  const isEarlier = ({ intent }) => tickets.has(intent.ticket);
  for (const { waiting } of client.session.documents.values()) waiting.sort((one, other) => isEarlier(other) - isEarlier(one));
  client.written = new Written(client, by, tickets);
}
