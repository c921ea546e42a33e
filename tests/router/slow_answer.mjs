// A gateway needs 25 s for the answer to a message. Meanwhile it is so busy that it says late that it is there, and takes further
// connections as late.
// Then the page is hidden, that gateway hangs, and the page sends one more. Time is simulated. Argument: the client. Writes over how
// many connections the page has spoken until then, and after how many milliseconds it has left the gateway that hangs.
import { clock, runUntil } from "./simulated_time.mjs";

const SLOW_MS = 25_000;
const LATE_MS = 2500;
const sockets = [];
let hangs = false;
let sessions = 0;
globalThis.document = { hidden: false };
globalThis.WebSocket = class {
  constructor() {
    sockets.push(this);
    setTimeout(() => this.closed || this.onopen(), hangs || sockets.length === 1 ? 0 : LATE_MS);
  }

  send(text) {
    const { open, operations = [] } = JSON.parse(text);
    if (open) sessions++;
    if (hangs && this === sockets[0]) return;
    if (open) this.say({ opened: {} }, 0);
    else if (!operations.length) this.say({}, LATE_MS);
    for (const { id, send } of operations) if (send) this.say({ events: [{ reply: { id, payload: "tea" } }] }, SLOW_MS);
  }

  say(message, late) {
    setTimeout(() => this.closed || this.onmessage({ data: JSON.stringify(message) }), late);
  }

  close() {
    this.closed ??= clock.time;
  }
};

const { connect } = await import(process.argv[2]);
const chat = connect({ url: "http://node.example" }).document("chat/a");
let answer;
chat.send("say").then((value) => { answer = value; });
await runUntil(() => answer);
const connections = sessions;
document.hidden = hangs = true;
await runUntil(() => clock.time > 100_000);
const sent = clock.time;
chat.send("say").catch(() => {});
await runUntil(() => sockets[0].closed);
console.log(JSON.stringify({ answer, connections, left: Math.round(sockets[0].closed - sent) }));
process.exit();
