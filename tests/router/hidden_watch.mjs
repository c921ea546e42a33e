// A hidden page loses its connection. Arguments: the client, and how it is lost. Writes how often the page dials while it has no
// watch, and the space that it watches on the next connection.
import { sockets } from "./fake_socket.mjs";
import { clock, runUntil } from "./simulated_time.mjs";

const [source, loss] = process.argv.slice(2);
globalThis.document = { hidden: true };
const { connect } = await import(source);
const room = connect({ url: "http://node.example" }).document("room/a");
const tick = () => setTimeout(tick, 1000);
tick();
await runUntil(() => sockets[0]?.onmessage);
sockets[0].say({ opened: {} });
if (loss === "before the watch") sockets[0].onclose();
await runUntil(() => clock.time > 60_000);
const idle = sockets.length;
room.subscribe(() => {});
if (loss === "closes") sockets[0].onclose();
await runUntil(() => sockets[1]?.operations.watch);
console.log(JSON.stringify({ idle, watched: sockets[1]?.operations.document.space }));
