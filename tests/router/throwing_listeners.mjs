// Listeners of a page throw, one for an event and one for a text. Argument: the client. Writes what the page has nevertheless, and
// what the listeners threw.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
const thrown = [];
process.on("uncaughtException", ({ message }) => thrown.push(message));
const client = connect({ url: "http://node.example" });
const dice = client.document("dice/a");
const fail = (message) => () => { throw new Error(message); };
const heard = [];
dice.on("Rolled", fail("event"));
dice.on("Rolled", (value) => heard.push(value));
dice.text("log").onChange(fail("text"));
const rolled = dice.send("roll");
await until(() => sockets[0]?.operations.send);
sockets[0].say({ opened: {} });
const [{ id: watch }, { id }] = [sockets[0].operations.watch, sockets[0].operations.send];
const [begin, first, second] = [1, 2, 3].map((index) => ({ epoch: 1, index }));
const step = (base, position, log) => ({ delta: { watch, base, position, patch: [{ op: "replace", path: "/log", value: log }] } });
const event = step(begin, first, "six");
event.delta.events = [{ name: "Rolled", payload: 6, position: first }];
const reply = { reply: { id, position: first, payload: 6 } };
sockets[0].say({ events: [{ delta: { watch, position: begin, view: { log: "" } } }, event, reply, step(first, second, "six, one")] });
const answer = await rolled;
await until(() => thrown.length > 3);
console.log(JSON.stringify({ answer, heard, view: dice.view, unsent: client.unsent, thrown: thrown.sort() }));
process.exit();
