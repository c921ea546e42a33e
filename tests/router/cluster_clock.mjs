// A device with a wrong clock connects, waits, and then sleeps while its monotonic clock stands still.
// Argument: the client. Writes `client.now()` at each stage, and the number of connections.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
let monotonic = 0, device = 5_000;
performance.now = () => monotonic;
Date.now = () => device + monotonic;
const client = connect({ url: "http://node.example" });
const times = [client.now()];
await until(() => client.link);
sockets[0].say({ opened: { time_ms: 900_000 } });
monotonic += 2_000;
times.push(client.now());
device += 60_000;
times.push(client.now());
await until(() => sockets[1] && client.link);
sockets[1].say({ opened: { time_ms: 962_000 } });
times.push(client.now());
console.log(JSON.stringify({ times, connections: sockets.length }));
process.exit();
