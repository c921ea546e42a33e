// Identifies through the browser client with two tokens in turn, and prints what happened.

const [module, url, key, ...tokens] = process.argv.slice(2);
const { connect } = await import(module);
const client = connect({ url, token: () => tokens[0] });
const desk = client.document(`desk/${key}`);
const until = (holds) => new Promise((resolve) => desk.subscribe(() => holds() && resolve()));
const changed = (holds) => new Promise((resolve) => desk.listeners.add(() => holds() && resolve())); // starts no watch

await until(() => desk.error);
const denied = desk.error.reason;
const named = await desk.identify({ groups: ["leads"] }).catch((error) => error.reason);
await Promise.all([changed(() => desk.view), desk.identify()]);
const first = desk.view.seen;

tokens.shift();
await Promise.all([changed(() => desk.view.seen !== first), client.renew()]);
console.log(JSON.stringify([denied, named, first, desk.view.seen]));
client.close();
