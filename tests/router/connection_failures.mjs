// A page cannot connect for three minutes. Arguments: the client, and the fault. Writes its warnings, status and pending read.
import { clock, runUntil } from "./simulated_time.mjs";

const [source, fault] = process.argv.slice(2);
const warnings = [];
console.warn = (text) => warnings.push(text);
globalThis.WebSocket = class {
  constructor() {
    if (fault === "forbidden address") throw new Error("insecure connection");
    if (fault === "port closed") setTimeout(() => this.onerror());
    if (fault === "overloaded") setTimeout(() => this.onopen());
  }

  send() {
    const error = { reason: "OVERLOADED", message: "too many sockets", retryable: true };
    setTimeout(() => this.onmessage({ data: JSON.stringify({ error }) }));
  }

  close() {}
};
if (fault === "no WebSocket") delete globalThis.WebSocket;
const tokens = { "token fails": () => Promise.reject(new Error("token endpoint is down")), "token hangs": () => new Promise(() => {}) };
const { connect } = await import(source);
const client = connect({ url: "http://node.example", token: tokens[fault] });
let read = "pending";
client.document("room/a").read().catch((error) => (read = error.message));
const tick = () => setTimeout(tick, 1000);
tick();
await runUntil(() => clock.time > 180_000);
console.log(JSON.stringify({ warnings, status: client.status, read }));
