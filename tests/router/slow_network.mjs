// A page follows a document with a large view, and sends a large message, over a slow network: 50 bytes in a millisecond, and a
// second to any answer. Time is simulated. Argument: the client. Writes the sizes of what has arrived, and whether few connections
// were enough.
import { clock, runUntil } from "./simulated_time.mjs";

const TRIP_MS = 1000;
const BYTES_PER_MS = 50;
const position = { epoch: 1, index: 1 };
let connections = 0;
let received = 0;

globalThis.WebSocket = class {
  constructor() {
    connections++;
    this.upAt = this.downAt = 0; // until when the network has something to carry
    setTimeout(() => this.isOver || this.onopen(), 3 * TRIP_MS);
  }

  send(text) {
    this.upAt = Math.max(this.upAt, clock.time) + text.length / BYTES_PER_MS;
    setTimeout(() => this.isOver || this.take(JSON.parse(text)), this.upAt - clock.time);
  }

  take({ open, operations = [] }) {
    if (open) this.say({ opened: {} });
    else if (!operations.length) this.say({});
    for (const { id, watch, send } of operations) {
      if (watch) this.say({ events: [{ delta: { watch: id, position, view: { text: "x".repeat(800_000) } } }] });
      if (send) received = send.payload.text.length;
      if (send) this.say({ events: [{ reply: { id, position, payload: "saved" } }] });
    }
  }

  say(message) {
    const data = JSON.stringify(message);
    this.downAt = Math.max(this.downAt, clock.time) + data.length / BYTES_PER_MS;
    setTimeout(() => this.isOver || this.onmessage({ data }), this.downAt - clock.time + TRIP_MS);
  }

  close() {
    this.isOver = true;
  }
};

const { connect } = await import(process.argv[2]);
const album = connect({ url: "http://node.example" }).document("albums/a");
album.subscribe(() => {});
let answer;
album.send("hang", { text: "x".repeat(700_000) }).then((value) => { answer = value; });
await runUntil(() => answer && album.view);
console.log(JSON.stringify({ received, answer, shown: album.view?.text.length, few: connections < 9 }));
process.exit();
