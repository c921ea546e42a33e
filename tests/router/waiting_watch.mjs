// A page waits for a missing document, which appears and later disappears. Argument: the client. Writes the pauses between its
// attempts, and the handle's state after each phase.
import { sockets, until } from "./fake_socket.mjs";
import { clock, runUntil } from "./simulated_time.mjs";

const { connect } = await import(process.argv[2]);
const match = connect({ url: "http://node.example" }).document("matches/final", { wait: true });
const error = { reason: "UNKNOWN_DOCUMENT", applied: "no" };
const states = [];
const note = () => states.push([match.view ?? null, match.error?.reason ?? null]);
match.subscribe(() => {});
await until(() => sockets[0]?.operations.watch);
const [socket] = sockets;
socket.say({ opened: {} });

const pauses = [];
for (let attempt = 0; attempt < 25; attempt++) {
  const { id } = socket.operations.watch;
  const failedAt = clock.time;
  socket.say({ events: [{ reply: { id, error } }] });
  await runUntil(() => socket.operations.watch.id !== id);
  pauses.push(Math.round(clock.time - failedAt));
}
note();
const watch = socket.operations.watch.id;
socket.say({ events: [{ delta: { watch, view: { turn: 1 }, position: { epoch: 1, index: 1 } } }] });
note();
socket.say({ events: [{ delta: { watch, error } }] });
note();
console.log(JSON.stringify({ pauses, states }));
