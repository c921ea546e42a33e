// The load generator of `moot bench editors`: editors that type one character at a time, each at its own cursor.
import WebSocket from "ws";
import { WebsocketProvider } from "y-websocket";
import * as Y from "yjs";

import { generate, totals } from "../rooms/schedule.mjs";

globalThis.WebSocket = WebSocket; // all systems get the same implementation
process.setMaxListeners(0); // each WebsocketProvider listens for the exit
const { connect } = await import("moot-client");
const { MootProvider } = await import("moot-client/yjs");

const SPACE = "rooms";
/** A first text of this size fills the log up to its compaction threshold. */
const TEXT_CHARACTERS_MAX = 48_000;
const GOLDEN_RATIO = 0.618034;

const PROVIDERS = {
  "y-websocket": (address, key, user, doc) => new WebsocketProvider(`ws://${address}`, key, doc, { params: { user }, disableBc: true }),
  provider: (address, key, principal, doc) => new MootProvider(connect({ url: `http://${address}`, principal }).document(`${SPACE}/${key}`), doc),
};
let rooms = 0;

class Editor {
  doc = new Y.Doc();
  text = this.doc.getText();
  expected = new Map(); // for each peer, its keystrokes that have not arrived here

  constructor(protocol, room, number, address) {
    Object.assign(this, { room, address });
    // Evenly spread first texts make the rooms compact at different times, at the rate of a long run.
    if (room.players.size === 0) this.first = "x".repeat(TEXT_CHARACTERS_MAX * ((++rooms * GOLDEN_RATIO) % 1));
    room.players.set(number, this);
    room.characters ??= 0;
    let joined = false;
    PROVIDERS[protocol](address, room.key, `p${number}@bench`, this.doc).on("synced", () => {
      if (!joined) totals.joined++;
      joined = true;
    });
    this.doc.on("update", () => this.received());
  }

  type(dueAt, latencies) {
    const { doc, room, text } = this;
    const at = this.cursor ? Y.createAbsolutePositionFromRelativePosition(this.cursor, doc).index : 0;
    const typed = this.cursor ? "a" : `${this.first ?? ""}a`;
    text.insert(at, typed);
    this.cursor = Y.createRelativePositionFromTypeIndex(text, at + typed.length, -1);
    room.characters += typed.length;
    totals.sent++;
    const keystroke = { clock: Y.getState(doc.store, doc.clientID), dueAt, latencies, waiting: room.players.size - 1 };
    for (const peer of room.players.values()) {
      if (peer !== this) (peer.expected.get(this) ?? peer.expected.set(this, []).get(this)).push(keystroke);
    }
  }

  received() {
    for (const [peer, keystrokes] of this.expected) {
      const clock = Y.getState(this.doc.store, peer.doc.clientID);
      while (keystrokes[0]?.clock <= clock) {
        const keystroke = keystrokes.shift();
        keystroke.latencies.push(performance.now() - keystroke.dueAt);
        if (--keystroke.waiting === 0) totals.delivered++;
      }
    }
  }
}

await generate({
  connect: (...place) => new Editor(...place),
  send: (editor, dueAt, latencies) => editor.type(dueAt, latencies),
  placeOf: ({ room, address }) => [room.key, address],
  verify(editors) {
    for (const { room, text } of editors) {
      const [first] = room.players.values();
      if (text.length !== room.characters || `${text}` !== `${first.text}`) throw new Error(`${room.key} has a wrong text`);
    }
  },
});
