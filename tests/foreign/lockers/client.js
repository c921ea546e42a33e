// The grpc-js client of test_stock_typed_clients.py. It does what client.py does, with only the generated .proto file.
"use strict";

const { randomBytes, randomUUID } = require("node:crypto");
const { createInterface } = require("node:readline");
const { promisify } = require("node:util");
const grpc = require("@grpc/grpc-js");
const loader = require("@grpc/proto-loader");

const PHOTO_BYTES = 300_000;
const CHUNK_BYTES = 64 * 1024;
const HELD_DOOR = 0;

const settings = JSON.parse(process.argv[2]);
const { space, key } = settings;
const definition = loader.loadSync(`${space}.proto`, { includeDirs: [process.cwd()], longs: Number, defaults: true });
const services = grpc.loadPackageDefinition(definition)[space].v1;

function connect(service, token) {
  const metadata = new grpc.Metadata();
  metadata.set("authorization", `Bearer ${token}`);
  const bearer = grpc.credentials.createFromMetadataGenerator((_, done) => done(null, metadata));
  const credentials = grpc.credentials.combineChannelCredentials(grpc.credentials.createSsl(Buffer.from(settings.ca)), bearer);
  return new services[space[0].toUpperCase() + space.slice(1) + service](settings.target, credentials, settings.options);
}

const soon = () => ({ deadline: Date.now() + 60_000 });
const call = (client, method, request) => promisify(client[method].bind(client))(request, soon());
const write = (client, method, fields) => call(client, method, { key, idempotencyKey: randomUUID(), ...fields });
const say = (value) => console.log(JSON.stringify(value));

const device = connect("SpaceService", settings.device);
const asks = device.Asks({ key, take: 4, leaseMs: 3_600_000 });
const delivered = [];
const accepted = [];

async function answer(ask) {
  const { door } = ask.opened;
  const isFirst = !delivered.some(([, earlier]) => earlier === door);
  delivered.push([ask.key, door]);
  if (door === HELD_DOOR && isFirst) return;
  try {
    await write(device, "AnswerOpened", { ask: ask.ask, value: door });
    accepted.push(door);
  } catch (error) {
    if (!error.metadata.get("grpc-status-details-bin")[0]?.includes("ASK_CLOSED")) throw error;
  }
}

async function serve() {
  try {
    for await (const ask of asks) await answer(ask);
  } catch (error) {
    if (error.code !== grpc.status.CANCELLED) throw error;
  }
}

const bank = connect("Service", settings.user);
const banks = connect("SpaceService", settings.user);
let results;
let doors = 0;
let openings = 0;

const unlock = () => write(bank, "Unlock", { door: doors++ });

async function watch() {
  for (;;) {
    results = banks.WatchFleetStreets({ where: { street: key } })[Symbol.asyncIterator]();
    try {
      return await results.next();
    } catch (error) {
      if (error.code !== grpc.status.UNAVAILABLE) throw error;
    }
  }
}

async function follow(goal) {
  while (openings < goal) openings = (await results.next()).value.rows[0].value.openings;
}

function send(photo) {
  return new Promise((resolve, reject) => {
    const stream = banks.Upload(soon(), (error, response) => (error ? reject(error) : resolve(response.blob)));
    stream.write({ key, size: photo.length, mediaType: "image/png" });
    for (let at = 0; at < photo.length; at += CHUNK_BYTES) stream.write({ data: photo.subarray(at, at + CHUNK_BYTES) });
    stream.end();
  });
}

const steps = {
  async identify() {
    await write(banks, "Identify", {});
    return (await call(bank, "Read", { key })).view.email;
  },
  async ask() {
    await unlock();
    await follow(doors - 1);
    return true;
  },
  async search() {
    const pages = [];
    let pageToken = "";
    do {
      const page = await call(banks, "FindFleetStreets", { where: { street: "harb*" }, pageSize: 2, pageToken });
      pages.push(page.rows.map((row) => row.key));
      pageToken = page.nextPageToken;
    } while (pageToken);
    return pages;
  },
  async upload() {
    const photo = randomBytes(PHOTO_BYTES);
    for (;;) {
      try {
        await write(bank, "Attach", { photo: await send(photo) });
        break;
      } catch (error) {
        if (error.code !== grpc.status.ABORTED) throw error; // an upload does not outlast its leader
      }
    }
    const { hash } = (await call(bank, "Read", { key })).view.photo;
    const chunks = await banks.Download({ key, hash }, soon()).toArray();
    return Buffer.concat(chunks.map((chunk) => chunk.data)).equals(photo);
  },
};

async function main() {
  const serving = serve();
  await watch();
  await call(bank, "Read", { key }).catch((error) => say(grpc.status[error.code]));
  await steps.identify();
  await unlock();

  for await (const step of createInterface({ input: process.stdin })) say(await steps[step]());
  await follow(doors);
  asks.cancel();
  await serving;
  say({ delivered, accepted });
  process.exit(0);
}

main();
