// The connection on which a worker leases the asks of one space and answers them. It is a session of its own, because leases end
// with their connection. Reconnection, failover and token renewal are those of every client.

import { encode } from "../client.js";
import { NodeClient } from "../node.js";
import { bytesOf } from "../session.js";

const FIRST_ID = 2 ** 50; // above the IDs that the session assigns
const REPLY_MS = 30_000;
const REOPEN_MS = 1000;
export const LOST = { reason: "UNAVAILABLE", message: "the connection was lost", applied: "unknown", retryable: true };

/** The options with which a client was created. */
export function optionsOf({ gateways, as: principal, token, actingAs, tls, Socket: WebSocket }) {
  return { url: gateways.given, principal, token, actingAs, ca: tls?.ca, serverName: tls?.servername, WebSocket };
}

/** Makes a connection end when a client does, and returns it. */
export function closeWith(client, connection) {
  if (client.isOver) connection.end(client.error);
  else client.over.signal.addEventListener("abort", () => connection.end(client.error), { signal: connection.over.signal });
  return connection;
}

/** Opens a second connection of a client, which closes with it. */
export const connectBeside = (client, work, receive) => closeWith(client, new WorkConnection(optionsOf(client), work, receive));

/**
 * A client that leases and answers asks.
 *
 * work: the `WorkOpen` of the stream, or undefined to send answers only.
 * receive: called with each `LeasedAsk`.
 */
export class WorkConnection extends NodeClient {
  calls = new Map();
  lastCall = FIRST_ID;
  unconfirmed = new Map();

  constructor(options, work, receive) {
    super(options);
    Object.assign(this, { work, receive });
  }

  /** Sends a session operation once, as soon as there is a connection. Resolves to the reply, which may have an `error`. */
  call(operation) {
    const excess = this.session.excess(bytesOf(operation.answer));
    if (excess) return Promise.resolve({ error: excess });
    const id = ++this.lastCall;
    return new Promise((resolve) => {
      const timer = setTimeout(() => settle({ error: LOST }), REPLY_MS);
      const settle = (reply) => {
        clearTimeout(timer);
        this.calls.delete(id);
        resolve(reply);
      };
      this.calls.set(id, { settle, frame: encode({ operations: [{ id, ...operation }] }) });
      this.sendCalls();
    });
  }

  sendCalls() {
    for (const call of this.link?.isOpen ? this.calls.values() : []) {
      if (!call.link) (call.link = this.link).socket.send(call.frame);
    }
  }

  /** Says that an attempt starts, so that it counts as lost if this process dies. Resolves once that is confirmed or impossible. */
  async announce({ document, ask }) {
    if (!this.link?.isWorking || this.isOver) return;
    this.link.socket.send(encode({ work: { starting: [{ document, ask }] } }));
    await new Promise((resolve) => this.unconfirmed.set(ask, resolve));
  }

  confirm(ids = [...(this.unconfirmed?.keys() ?? [])]) {
    for (const id of ids) {
      this.unconfirmed.get(id)?.();
      this.unconfirmed.delete(id);
    }
  }

  /** Ends a lease. The gateway ignores one that it does not hold. */
  release({ document, ask }, afterMs) {
    if (this.link?.isWorking) this.link.socket.send(encode({ work: { finished: [{ document, ask, after_ms: Math.round(afterMs) }] } }));
  }

  opened(link, told) {
    super.opened(link, told);
    if (link.isOver) return;
    if (this.work && !link.isWorking) link.socket.send(encode({ work: { open: this.work } }));
    link.isWorking = true;
    this.sendCalls();
  }

  take(link, data) {
    if (link !== this.link) return;
    super.take(link, data);
    const { work: { asks = [], confirmed = [], error } = {}, events = [] } = JSON.parse(data);
    this.confirm(confirmed);
    for (const ask of asks) this.receive(ask);
    if (error?.retryable) setTimeout(() => this.lost(link), REOPEN_MS).unref();
    else if (error) this.end(error);
    for (const { reply } of events) {
      this.calls.get(reply.id)?.settle(reply);
      if (reply.error?.reason === "LEADER_OUT_OF_REACH") this.move(reply.error);
    }
  }

  drop(link, code) {
    super.drop(link, code);
    this.confirm();
    for (const call of this.calls?.values() ?? []) if (call.link === link) call.settle({ error: LOST });
  }

  end(error) {
    super.end(error);
    this.confirm();
    for (const { settle } of this.calls?.values() ?? []) settle({ error: { ...error, message: error.message, applied: "no" } });
  }
}
