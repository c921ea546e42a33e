// A router behind a load balancer cannot reach the leader, and names no other gateway. Argument: the client. Writes the addresses
// that the page dials.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
connect({ url: "http://routers.example" }).document("album/a").read();
await until(() => sockets[0]?.operations.read);
const error = { reason: "LEADER_OUT_OF_REACH", retryable: true, details: { gateways: "" } };
sockets[0].say({ events: [{ reply: { id: sockets[0].operations.read.id, error } }] });
await until(() => sockets[1]);
console.log(JSON.stringify(sockets.map(({ url }) => url)));
process.exit();
