// The JavaScript interface of `moot bench features`. Each line of stdin is a list of steps; interfaces.py describes their verbs.
import { EventEmitter, on } from "node:events";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";

// The package's location is an argument, because it is written for each run.
const [location, address, principal] = process.argv.slice(2);
const { connect } = await import(`${location}/node.js`);
const { asks } = await import(`${location}/worker/worker.js`);

const client = connect({ url: `http://${address}`, principal });
const at = (space, key) => client.document(`${space}/${key}`);
let views, unwatch, leased;

const verbs = {
  async create(space, key, content) {
    await at(space, key).create(content);
  },
  async send(space, key, channel, payload) {
    await at(space, key).send(channel, payload);
  },
  async read(space, key) {
    const view = await at(space, key).read();
    return [view.revision, view.comments.length];
  },
  async watch(space, key) {
    const emitter = new EventEmitter();
    views = on(emitter, "view");
    let seen;
    unwatch = at(space, key).subscribe((view) => {
      if (view !== seen) emitter.emit("view", view);
      seen = view;
    });
  },
  async see() {
    const [view] = (await views.next()).value;
    return view.revision;
  },
  async find(space, start, limit) {
    let stop = () => {};
    const rows = await new Promise((resolve) => {
      stop = client.query(space, "Board/queue", { start, limit }).watch(resolve);
    });
    stop();
    return rows.map((row) => row.document);
  },
  async answer(space, _key, value) {
    leased ??= asks(client, space);
    const { value: ask } = await leased.next();
    await ask.answer(value);
    return ask.request;
  },
  async upload(space, key, path) {
    return (await at(space, key).upload(new Blob([readFileSync(path)]))).hash;
  },
  async closeStreams() {
    unwatch?.();
    await leased?.return();
    unwatch = leased = undefined;
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const steps = JSON.parse(line);
  const results = [];
  const before = process.cpuUsage();
  const beganMs = performance.now();
  for (const [verb, args] of steps) results.push((await verbs[verb](...args)) ?? null);
  const wallS = (performance.now() - beganMs) / 1000;
  const { user, system } = process.cpuUsage(before);
  console.log(JSON.stringify([results, wallS, (user + system) / 1e6]));
}
client.close();
