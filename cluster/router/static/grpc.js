// Unary gRPC calls from Node.js, for the operations that the WebSocket protocol lacks. A call goes to the gateway of the client's
// session, and so follows its failover.

import { connect } from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";

import { encode, Message } from "./protobuf.js";
import { Refused } from "./refused.js";

const CALL_MS = 30_000;
const RETRY_MS = 200;
const HEADER_BYTES = 5; // of a gRPC message: a compression flag and the length
const NO_HTTP2 = /^ERR_HTTP2_ERROR$|NO_APPLICATION_PROTOCOL/;

const channels = new WeakMap();

/** The error of one attempt. */
class Failure extends Refused {
  constructor({ retryable, ...error }) {
    super(error);
    this.retryable = retryable;
  }
}

const unavailable = (message, retryable = true) => new Failure({ reason: "UNAVAILABLE", message, retryable });

/**
 * Calls a method that is safe to repeat, and retries transient failures for 30 seconds. Resolves to a `Message`.
 *
 * fields: the request, by field number.
 */
export async function call(client, method, fields, signal) {
  const deadline = performance.now() + CALL_MS;
  for (let isRenewed = false; ; await sleep(RETRY_MS)) {
    signal?.throwIfAborted();
    if (client.isOver) throw client.error;
    const channel = channelOf(client);
    try {
      if (!channel) throw unavailable("the client is not connected");
      return await channel.request(method, encode(fields), deadline - performance.now(), signal);
    } catch (error) {
      if (error.reason === "LEADER_OUT_OF_REACH") client.move(error);
      if (error.reason === "UNAUTHENTICATED" && client.token && !isRenewed) {
        isRenewed = true;
        channel.metadata.authorization = `Bearer ${await client.token()}`;
      } else if (!error.retryable || performance.now() + RETRY_MS >= deadline) {
        throw error;
      }
    }
  }
}

function channelOf(client) {
  if (!client.link?.isOpen) return undefined;
  if (!channels.get(client.link)?.isOpen) channels.set(client.link, new Channel(client));
  return channels.get(client.link);
}

/** An HTTP/2 connection that ends with the client's current WebSocket, whose probes detect a dead gateway. */
class Channel {
  constructor(client) {
    const { link } = client;
    this.origin = new URL(link.url.replace(/^ws/, "http")).origin;
    this.metadata = { ...link.metadata };
    this.session = connect(this.origin, client.tls);
    const unsubscribe = client.subscribe(() => link.isOver && this.session.destroy());
    this.session.on("close", unsubscribe).on("error", () => {}); // its streams report the error
    this.session.unref(); // an open client keeps the process alive
  }

  get isOpen() {
    return !this.session.closed && !this.session.destroyed;
  }

  request(method, body, limitMs, signal) {
    const headers = { ":method": "POST", ":path": `/cluster.v1.${method}`, "content-type": "application/grpc", te: "trailers" };
    const stream = this.session.request({ ...headers, ...this.metadata }, { signal });
    const timer = setTimeout(() => stream.destroy(new Error("no response in time")), limitMs);
    const header = Buffer.alloc(HEADER_BYTES), received = {}, chunks = [];
    let failure;
    header.writeUInt32BE(body.length, 1);
    stream.end(Buffer.concat([header, body]));
    for (const name of ["response", "trailers"]) stream.on(name, (fields) => Object.assign(received, fields));
    stream.on("data", (chunk) => chunks.push(chunk)).on("error", (error) => (failure = error));
    return new Promise((resolve) => stream.on("close", resolve)).then(() => {
      clearTimeout(timer);
      signal?.throwIfAborted();
      if (received["grpc-status"] === "0") return new Message(Buffer.concat(chunks).subarray(HEADER_BYTES));
      throw errorOfNode(received["grpc-status-details-bin"]) ?? this.#errorOfTransport(received, failure);
    });
  }

  #errorOfTransport({ ":status": status, "grpc-status": code, "grpc-message": text }, failure) {
    const isForeign = NO_HTTP2.test(failure?.cause?.code ?? failure?.code) || (status > 200 && status < 500 && status !== 429);
    if (isForeign) return unavailable(`${this.origin} does not serve gRPC: connect to the client port of a node or router`, false);
    const cause = failure?.message ?? (code ? `gRPC status ${code}: ${text}` : "the connection was lost");
    return unavailable(`the call to ${this.origin} failed: ${cause}`, code !== "12"); // UNIMPLEMENTED
  }
}

/** Returns the error in a `google.rpc.Status`, if its `ErrorInfo` is from a node rather than from a proxy. */
function errorOfNode(base64 = "") {
  const status = new Message(Buffer.from(base64, "base64"));
  const infos = status.messages(3).flatMap((any) => (any.text(1).endsWith("/google.rpc.ErrorInfo") ? any.messages(2) : []));
  const info = infos.find((each) => each.text(2) === "moot");
  if (!info) return undefined;
  const { retryable, applied, ...details } = Object.fromEntries(info.messages(3).map((entry) => [entry.text(1), entry.text(2)]));
  return new Failure({ reason: info.text(1), message: status.text(2), retryable: retryable === "true", applied, details });
}
