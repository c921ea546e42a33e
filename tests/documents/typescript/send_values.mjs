// Sends values to a document. Writes the result or error of each message, and the final view.
// Arguments: the channels and expressions as JSON; then a document's path for the test kit, or its name, the client and a node's URL.

const [messages, name, client, url] = process.argv.slice(2);
setTimeout(() => process.exit(1), 90_000); // the kit does not keep Node.js running
const document = client
  ? (await import(client)).connect({ url, principal: "ann@acme" }).document(name)
  : (await (await import("moot-client/test")).simulate({}, { path: name })).visitor("ann@acme");
const outcomes = [];
for (const [channel, expression] of JSON.parse(messages)) {
  const sent = document.send(channel, { given: eval(`(${expression})`) });
  outcomes.push(await sent.then((result) => [true, result], (error) => [false, error.message]));
}
console.log(JSON.stringify([outcomes, await (client ? document.read() : document.view())]));
process.exit();
