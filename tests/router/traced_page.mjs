// A page belongs to a trace while it sends its first message. Argument: the client. Writes what it says of each message.
const { sockets, until } = await import("./fake_socket.mjs");
const { connect } = await import(process.argv[2]);

const frames = [];
const { send } = WebSocket.prototype;
WebSocket.prototype.send = function (text) {
  frames.push(JSON.parse(text));
  send.call(this, text);
};
let trace = "00-11111111111111111111111111111111-2222222222222222-01";
const client = connect({ url: "http://node.example", token: async () => "token", traceparent: () => trace });
client.document("clicks/a").send("click", { by: 1 });
trace = undefined;
client.document("clicks/a").send("click", { by: 2 });
await until(() => sockets[0]);
sockets[0].say({ opened: {} });
await until(() => sockets[0].operations.send?.payload.by === 2);
const traced = frames.flatMap((frame) => frame.traces ?? []);
const ids = frames.flatMap((frame) => frame.operations ?? []).map(({ id }) => id);
console.log(JSON.stringify(traced.map(({ operation, parent }) => [ids.indexOf(operation), parent])));
process.exit();
