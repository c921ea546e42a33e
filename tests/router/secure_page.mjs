// Uses a secure cluster as a page of another site does. Arguments: the client, an address, and tokens, of which each is given once.
const [client, url, ...tokens] = process.argv.slice(2);
const { connect } = await import(client);

const cluster = connect({ url, token: async () => tokens.shift() ?? "none" });
const text = cluster.document("text/a");
const controller = new AbortController();
const withdrawn = text.send("echo", {}, { signal: controller.signal }).catch(({ name }) => name);
controller.abort(); // there is no connection yet
await text.create();
const echoed = await text.send("echo", { text: "tea" });
const refused = await text.send("refuse").catch(({ reason, applied }) => [reason, applied]);
const { principal, status, unsent } = cluster;
cluster.close();

const stranger = connect({ url, token: () => "garbage" });
const why = await stranger.document("text/a").read().catch(({ reason }) => reason);
console.log(JSON.stringify({ withdrawn: await withdrawn, echoed, refused, principal, status, unsent, why, stranger: stranger.status }));
process.exit();
