// The entry point of the package in Node.js: the browser client, with a WebSocket implementation and a secure cluster's CA.

import { createRequire } from "node:module";

import { Client } from "./client.js";

export * from "./moot.js";

const UNTRUSTED = /CERT|^UNABLE_TO_VERIFY/; // the codes of the TLS errors that retrying does not cure

/** The package `ws`, or undefined if it is missing. */
function ws() {
  try {
    return require("ws"); // `require` exists only in a bundle, and this is the form that bundlers follow
  } catch {}
  try {
    return import.meta.url && createRequire(import.meta.url)("ws"); // a CommonJS bundle has no URL
  } catch (error) {
    if (error.code !== "MODULE_NOT_FOUND") throw error;
  }
}

/** The WebSocket class of the package `ws`, set up to trust this CA, or undefined if the package is missing. */
function socketOfWs(ca, servername) {
  const Socket = ws();
  if (!Socket) return undefined;
  return class extends Socket {
    constructor(url, protocol) {
      super(url, protocol, { ca, servername, perMessageDeflate: false });
      this.on("error", (error) => (this.failure = error));
    }
  };
}

/** A client that stops when it has no WebSocket implementation, or trusts the certificate of none of its addresses. */
export class NodeClient extends Client {
  constructor({ url, ca, serverName, actingAs, WebSocket, ...options }) {
    if (!url && !globalThis.location) throw new TypeError('connect needs a `url` outside a browser, such as "http://127.0.0.1:7400"');
    super({ ...options, url, WebSocket: WebSocket ?? ((!ca && globalThis.WebSocket) || socketOfWs(ca, serverName)) });
    this.hasDefaultSocket = !WebSocket && Boolean(this.Socket);
    this.actingAs = actingAs;
    this.tls = { ...(ca && { ca }), ...(serverName && { servername: serverName }) };
  }

  begin(link) {
    if (this.actingAs) link.metadata["moot-principal"] = this.actingAs;
    super.begin(link);
  }

  dial(url) {
    if (this.Socket) return super.dial(url);
    const message =
      "the client needs the package `ws` for its WebSocket: run `npm install ws`, or pass the option `WebSocket`. " +
      "An ES module bundle must also define `require`";
    this.end({ reason: "UNAVAILABLE", message, applied: "no" });
  }

  lost(link, hangs) {
    const { code, message } = link.socket?.failure ?? {};
    this.untrusted ??= new Set(); // not a field: the first dial can fail inside the base constructor
    if (UNTRUSTED.test(code)) this.untrusted.add(link.url);
    else this.untrusted.delete(link.url);
    if (!this.gateways.given.every((url) => this.untrusted.has(url))) return super.lost(link, hangs);
    this.end({ reason: "UNAVAILABLE", message: `cannot trust ${link.url}: ${message}; check the option \`ca\``, applied: "no" });
  }
}

/** Creates a client and returns immediately. It keeps the process alive until it is closed. */
export function connect(options = {}) {
  return new NodeClient(options);
}
