// The cluster refuses the first token of a page, and after its next connection one more. Between them a request for a token
// hangs. Argument: the client. Writes how the page stands after each connection, and how often it has asked for a token.
const later = globalThis.setTimeout;
globalThis.setTimeout = (step, pause) => later(step, pause < 30_000 ? pause : 0);
const { sockets, until } = await import("./fake_socket.mjs");
const { connect } = await import(process.argv[2]);

let asked = 0;
const token = () => (++asked === 3 ? new Promise(() => {}) : Promise.resolve("token"));
const client = connect({ url: "http://node.example", token });
const refusal = { error: { reason: "UNAUTHENTICATED", message: "the token has expired" } };
const stands = [];
for (const [place, answer] of [refusal, { opened: {} }, refusal, { opened: {} }].entries()) {
  await until(() => sockets[place] || client.error);
  if (client.error) break;
  sockets[place].say(answer);
  stands.push(client.status);
  if (answer.opened) sockets[place].onclose();
}
console.log(JSON.stringify({ stands, asked }));
process.exit();
