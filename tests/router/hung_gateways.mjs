// Two gateways hang soon, as if the network was slow. The third one serves the page for long, and then hangs too. Then the first one
// does not even open a connection. Time is simulated. Argument: the client. Writes after how many milliseconds without a word the
// page tries another one than the third, and after how many it gives the first one up.
import { clock, runUntil } from "./simulated_time.mjs";

const SERVED_MS = 100_000;
const sockets = [];
globalThis.WebSocket = class {
  constructor() {
    this.isThird = sockets.push(this) === 3;
    this.since = clock.time;
    if (sockets.length <= 3) setTimeout(() => this.onopen());
  }

  send(text) {
    const { open } = JSON.parse(text);
    if (!open && !(this.isThird && clock.time < this.since + SERVED_MS)) return;
    this.heard = clock.time;
    this.onmessage({ data: JSON.stringify(open ? { opened: {} } : {}) });
  }

  close() {
    this.closed ??= clock.time;
  }
};

const { connect } = await import(process.argv[2]);
connect({ url: ["http://a.example", "http://b.example", "http://c.example"] });
await runUntil(() => sockets[3]?.closed);
const [, , third, dead] = sockets;
console.log(JSON.stringify({ silent: Math.round(dead.since - third.heard), opening: Math.round(dead.closed - dead.since) }));
process.exit();
