// The two kinds of editor: a user's page with MootProvider, and one with stock y-websocket. Each has its own network.

import { connect } from "moot-client";
import { MootProvider } from "moot-client/yjs";
import WebSocket from "ws";
import { WebsocketProvider } from "y-websocket";
import * as Y from "yjs";

/**
 * provider: undefined while no note is open.
 * entered: the edits that the user has made since opening the note.
 * revocation: `{ kind, clock }` while the user may not edit. `clock` is the Yjs clock of the first forbidden insertion.
 */
class Editor {
  sockets = new Set();
  isOffline = false;
  entered = [];
  #logins = 0;

  constructor(session, name) {
    Object.assign(this, { session, name, site: session.site });
    const editor = this;
    this.Socket = class extends WebSocket {
      constructor(url, protocols) {
        if (editor.isOffline && editor.acknowledges) throw new Error("the network is down"); // y-websocket would not catch this
        super(url, protocols, { secureContext: editor.site.secureContext, perMessageDeflate: false });
        editor.sockets.add(this);
        this.on("error", () => {}).on("close", () => editor.sockets.delete(this));
        if (editor.isOffline) queueMicrotask(() => this.terminate());
      }

      send(frame) {
        editor.sent?.(this, frame);
        super.send(frame);
      }
    };
  }

  /** Each login has a new principal, because revoking a principal's tokens also rejects those of the next seconds. */
  async logIn() {
    this.principal = `${this.name}-${this.session.seed}-${++this.#logins}@acme`;
    this.token = await this.site.tokenOf(this.principal);
  }

  /** Opens a note, with an empty Y.Doc or with a copy of the previous one, as y-indexeddb would keep it. */
  open(note, keepsCopy) {
    const doc = new Y.Doc();
    doc.clientID = this.session.nextClientId();
    if (keepsCopy && this.doc) Y.applyUpdate(doc, Y.encodeStateAsUpdate(this.doc));
    this.doc = doc;
    this.entered = [];
    const undoable = [doc.getText("text"), doc.getXmlFragment("xml"), doc.getMap("map")];
    this.history = new Y.UndoManager(undoable, { captureTimeout: 0, trackedOrigins: new Set([this]) });
    doc.on("update", (update, origin) => {
      const { oracle, steps } = this.session;
      if (origin === null && this instanceof MootEditor) this.session.fail(`${this.name} made an edit that its user did not enter`);
      if (origin === null) oracle.recordCleanup(update);
      if (origin === this || origin === this.history) this.entered.push(oracle.record(update, `an edit of ${this.name} in step ${steps.length}`));
    });
    this.provider = this.provide(note);
  }

  change(run) {
    this.doc.transact(() => run(this.doc), this);
  }

  close() {
    this.provider?.destroy();
    this.provider = undefined;
    this.doc?.destroy();
  }

  cut() {
    for (const socket of this.sockets) socket.terminate();
  }

  /** Reconnects with this token, and returns a function that tells whether that connection has ended. */
  reconnectWith(token) {
    const connection = { token };
    this.brief = connection;
    this.cut();
    return () => connection.socket?.readyState === WebSocket.CLOSED;
  }

  end() {
    this.close();
  }
}

export class MootEditor extends Editor {
  acknowledges = true;

  async logIn() {
    await super.logIn();
    this.client?.close();
    this.client = connect({ url: this.site.nodes, WebSocket: this.Socket, token: () => this.#token() });
  }

  /** A short-lived token is not renewed, so that it does expire. */
  #token() {
    if (!this.brief || this.brief.socket?.readyState > WebSocket.OPEN) return this.token;
    if (this.brief.socket) throw new Error("the token endpoint is down");
    return this.brief.token;
  }

  sent(socket, frame) {
    if (frame.includes(this.brief?.token)) this.brief.socket ??= socket;
    if (/"(un)?watch":\{/.test(frame)) socket.isWatching = !frame.includes('"unwatch":{');
  }

  /** Whether the client is connected, and has no watch from which a new provider could take its first view. */
  get isIdle() {
    return this.client.status === "connected" && [...this.sockets].every((socket) => !socket.isWatching);
  }

  get showsError() {
    return Boolean(this.provider.error);
  }

  get obstacle() {
    const { synced, saved, readOnly, error } = this.provider;
    return (!synced || !saved || readOnly || error) && `${this.name} stays at ${JSON.stringify({ synced, saved, readOnly, error: error?.message })}`;
  }

  provide(note) {
    const handle = this.client.document(note), provider = new MootProvider(handle, this.doc);
    this.handle = new WeakRef(handle);
    provider.on("change", () => provider.saved && this.session.reportSaved(this.entered));
    return provider;
  }

  end() {
    super.end();
    this.client?.close();
  }
}

export class StockEditor extends Editor {
  acknowledges = false;
  isIdle = true;

  sent(socket) {
    if (socket.url.endsWith(this.brief?.token)) this.brief.socket ??= socket;
  }

  get showsError() {
    return !this.provider.shouldConnect;
  }

  get obstacle() {
    return !this.provider.synced && `${this.name} does not connect`;
  }

  provide(note) {
    const editor = this, params = { get token() { return editor.brief && !editor.brief.socket ? editor.brief.token : editor.token; } };
    const options = { params, WebSocketPolyfill: this.Socket, disableBc: true, maxBackoffTime: 300 };
    const provider = new WebsocketProvider(`${this.site.backend.replace("http", "ws")}/yjs`, note, this.doc, options);
    let hadSynced, token;
    provider.on("connection-close", () => ([hadSynced, token] = [provider.synced, new URL(provider.ws.url).searchParams.get("token")]));
    provider.on("closed", ({ code, reason }) => {
      if (hadSynced) this.session.fail(`the socket of ${this.name} had synced, but closed with ${code} ${reason}, which allows no retry`);
      else if (token !== this.token) provider.connect(); // the short-lived token expired before the socket had synced
    });
    return provider;
  }
}
