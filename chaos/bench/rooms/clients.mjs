// Connects a player to its room, in the protocol of Moot or of workerd.js.
import { randomBytes } from "node:crypto";

import { totals } from "./schedule.mjs";
import { WebSocket } from "./websocket.mjs";

// The browser client's location is an argument, because it differs between a checkout and a wheel.
const { Session } = await import(`${process.argv[2]}/session.js`);

const SPACE = "rooms";
const WATCH = 1;

/** Returns a UUID version 7 in hexadecimal. */
function makeSession() {
  const random = randomBytes(9).toString("hex");
  return `${Date.now().toString(16).padStart(12, "0")}7${random.slice(0, 3)}8${random.slice(3)}`;
}

/** A page. The browser client's own state machine produces its operations, credit grants and retries. */
class MootClient {
  constructor(player, address) {
    this.player = player;
    this.session = new Session(makeSession, Math.random, { lostMs: Infinity }); // load.mjs detects lost messages
    this.wakeAt = Infinity;
    this.step({ type: "watched", watch: WATCH, space: SPACE, key: player.room.key });
    this.dial(address);
  }

  send(payload) {
    const { moves, room } = this.player;
    const write = { send: { channel: "move", payload } };
    totals.unanswered++;
    this.step({ type: "submitted", intents: [{ ticket: moves, space: SPACE, key: room.key, write }] });
  }

  /** Opens a connection. As in a page, the previous one stays in use until then. */
  dial(address) {
    const socket = new WebSocket(address, "/-/session", {
      protocol: "moot.v1",
      onOpen: () => this.switchTo(socket),
      onMessage: (text) => this.receive(text),
    });
  }

  switchTo(socket) {
    this.socket?.close();
    this.socket = socket;
    this.step({ type: "disconnected" });
    const open = { session: this.session.session, client_name: "moot-js", resumes: true };
    socket.send(JSON.stringify({ open, metadata: { "moot-principal": this.player.name } }));
  }

  receive(text) {
    const { opened, events, goaway, error } = JSON.parse(text);
    if (error) this.player.reject(error, "an error");
    if (opened) this.step({ type: "opened", limits: opened });
    if (events) this.step({ type: "received", events, size: 3 * text.length }); // the same estimate as in client.js
    if (goaway) {
      if (goaway.reason !== "BALANCING") this.player.reject(goaway, "a goaway");
      totals.redirects++;
      setTimeout(() => this.dial(goaway.gateways[0]), goaway.retry_after_ms ?? 0);
    }
  }

  step(event) {
    const { frames, happened } = this.session.step(event, performance.now());
    for (const frame of frames) this.socket.send(JSON.stringify(frame));
    for (const each of happened) {
      if (each.error) this.player.reject(each.error, "an error");
      else if (each.type === "changed") this.changed(each.delta);
      else if (each.type === "answered") this.answered(each);
    }
    const { wakeAt } = this.session;
    if (wakeAt < this.wakeAt) {
      this.wakeAt = wakeAt;
      setTimeout(() => this.wake(), Math.max(0, wakeAt - performance.now()));
    }
  }

  wake() {
    this.wakeAt = Infinity;
    this.step({ type: "time" });
  }

  answered({ ticket, payload }) {
    if (payload !== ticket) this.player.reject(payload, `a wrong reply to move ${ticket}`);
    totals.unanswered--;
  }

  /** Patches the view in place, which is cheaper than the immutable updates of patch.js. */
  changed({ view, patch = [] }) {
    if (!this.view) totals.joined++;
    if (view) this.view = view;
    for (const { op, path, value } of patch) {
      if (op !== "add" && op !== "replace") this.player.reject(patch, "an unexpected patch");
      const steps = path.split("/");
      let parent = this.view;
      for (let at = 1; at < steps.length - 1; at++) parent = parent[steps[at]];
      parent[steps.at(-1)] = value;
    }
    for (const name in this.view.players) this.player.saw(this.view.players[name]);
    this.step({ type: "consumed", watch: WATCH, size: Infinity });
  }
}

/** A client of workerd.js, which sends bare payloads, and receives the room followed by each changed row. */
class WorkerdClient {
  constructor(player, address) {
    this.player = player;
    this.socket = new WebSocket(address, `/${player.room.key}/${player.name}`, { onMessage: (text) => this.receive(text) });
  }

  send(payload) {
    this.socket.send(JSON.stringify(payload));
  }

  receive(text) {
    const message = JSON.parse(text);
    if (message.players) totals.joined++;
    else this.player.saw(message);
  }
}

export const CLIENTS = { moot: MootClient, workerd: WorkerdClient };
