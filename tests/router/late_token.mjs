// A gateway refuses the tokens of a page for a while, and says that this passes. Then it takes one. Argument: the client. Writes
// how the page stands after each answer, and whether the message that waited in it is sent.
const later = globalThis.setTimeout;
globalThis.setTimeout = (step, pause) => later(step, pause < 5000 ? 0 : pause);
const { sockets, until } = await import("./fake_socket.mjs");
const { connect } = await import(process.argv[2]);

const client = connect({ url: "http://node.example", token: async () => "token" });
client.document("clicks/a").send("click", { by: 1 });
const refusal = { error: { reason: "UNAUTHENTICATED", retryable: true, details: { cause: "not_yet_valid" } } };
const stands = [];
for (const [place, answer] of [refusal, refusal, refusal, refusal, { opened: {} }].entries()) {
  await until(() => sockets[place] || client.error);
  if (client.error) break;
  sockets[place].say(answer);
  stands.push(client.status);
}
await until(() => sockets[4]?.operations.send || client.error);
console.log(JSON.stringify({ stands, sent: sockets[4]?.operations.send?.payload }));
process.exit();
