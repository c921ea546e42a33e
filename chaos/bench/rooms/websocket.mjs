// A minimal WebSocket client for unfragmented ASCII messages below 64 KiB. It bypasses Node's readable streams, because the
// generator shares the machine with the servers.
import { randomBytes } from "node:crypto";
import net from "node:net";

// The first byte of a final frame.
const TEXT = 0x81;
const CLOSE = 0x88;
const PING = 0x89;
const PONG = 0x8a;
// The second byte.
const MASKED = 0x80;
const LENGTH_16_BITS = 126;

const input = Buffer.alloc(1 << 16); // shared, because each read is processed synchronously

/** One connection. It throws if the server ends it. */
export class WebSocket {
  constructor(address, path, { protocol, onOpen, onMessage }) {
    Object.assign(this, { address, onOpen, onMessage, isOpen: false, isClosed: false, partial: null });
    const [host, port] = address.split(":");
    this.socket = net.connect({ host, port, noDelay: true, onread: { buffer: input, callback: (size) => this.read(size) } });
    this.socket.on("end", () => this.fail("closed by the server"));
    this.socket.on("error", (error) => this.fail(error.message));
    const request = [
      `GET ${path} HTTP/1.1`,
      `host: ${address}`,
      "connection: upgrade",
      "upgrade: websocket",
      "sec-websocket-version: 13",
      `sec-websocket-key: ${randomBytes(16).toString("base64")}`,
      ...(protocol ? [`sec-websocket-protocol: ${protocol}`] : []),
    ];
    this.socket.write(`${request.join("\r\n")}\r\n\r\n`);
  }

  send(text, kind = TEXT) {
    const isLong = text.length >= LENGTH_16_BITS;
    const mask = isLong ? 4 : 2;
    const frame = Buffer.allocUnsafe(mask + 4 + text.length);
    frame[0] = kind;
    frame[1] = MASKED | (isLong ? LENGTH_16_BITS : text.length);
    if (isLong) frame.writeUInt16BE(text.length, 2);
    frame.writeUInt32BE((Math.random() * 2 ** 32) >>> 0, mask);
    for (let at = 0; at < text.length; at++) frame[mask + 4 + at] = text.charCodeAt(at) ^ frame[mask + (at & 3)];
    this.socket.write(frame);
  }

  /** Closes the connection, and ignores whatever still arrives. */
  close() {
    this.isClosed = true;
    this.send("", CLOSE);
  }

  fail(why) {
    if (!this.isClosed) throw new Error(`a WebSocket to ${this.address} failed: ${why}`);
  }

  read(size) {
    const data = this.partial ? Buffer.concat([this.partial, input.subarray(0, size)]) : input;
    const end = this.partial ? data.length : size;
    let at = 0;
    while (at < end && !this.isClosed) {
      const next = this.isOpen ? this.readFrame(data, at, end) : this.readHandshake(data, end);
      if (next === at) break;
      at = next;
    }
    this.partial = at < end ? Buffer.from(data.subarray(at, end)) : null;
  }

  /** Returns the offset after the HTTP response, or 0 if it is incomplete. */
  readHandshake(data, end) {
    const response = data.toString("latin1", 0, end);
    const blank = response.indexOf("\r\n\r\n");
    if (blank < 0) return 0;
    if (!response.startsWith("HTTP/1.1 101")) this.fail(response.split("\r\n")[0]);
    this.isOpen = true;
    this.onOpen?.();
    return blank + 4;
  }

  /** Returns the offset after the frame, or `at` if it is incomplete. */
  readFrame(data, at, end) {
    const isLong = data[at + 1] === LENGTH_16_BITS;
    const start = at + (isLong ? 4 : 2);
    if (start > end) return at;
    if (data[at + 1] > LENGTH_16_BITS) this.fail("a frame is too long");
    const next = start + (isLong ? data.readUInt16BE(at + 2) : data[at + 1]);
    if (next > end) return at;
    const payload = data.toString("latin1", start, next);
    if (data[at] === TEXT) this.onMessage(payload);
    else if (data[at] === PING) this.send(payload, PONG);
    else this.fail(data[at] === CLOSE ? "closed by the server" : "a frame is binary or fragmented");
    return next;
  }
}
