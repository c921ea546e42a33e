// A page renews its token while it is connected. Argument: the client. Writes for how long it waits with tokens that are valid for an
// hour, a year and no time at all, and which tokens it has sent.
const planned = [];
const later = globalThis.setTimeout;
globalThis.setTimeout = (step, pause) => {
  planned.push({ step, pause });
  return later(step, pause);
};
const { sockets, until } = await import("./fake_socket.mjs");
const { connect } = await import(process.argv[2]);

const tokens = ["first", "second", undefined, "third"];
const source = () => tokens.shift() ?? Promise.reject(new Error("the login page is down"));
connect({ url: "http://node.example", token: source }).document("notes/a").read();
await until(() => sockets[0]?.operations.read);
const [page] = sockets;
const sent = [];
page.send = (text) => sent.push(JSON.parse(text).token);
const now = Date.now();
const pauses = [3600, 365 * 86_400, 0].map((seconds) => {
  planned.length = 0;
  page.say({ opened: { time_ms: now, token_expires_ms: now + seconds * 1000 } });
  return planned[0].pause;
});
for (let attempt = 0; attempt < 3; attempt++) await planned[0].step();
await until(() => sent.length === 2);
console.log(JSON.stringify({ pauses, sent }));
process.exit();
