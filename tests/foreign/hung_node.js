// The grpc-js client of test_stock_keepalive.py. It behaves like hung_node.py, which describes the output.
"use strict";

const { randomUUID } = require("node:crypto");
const { once } = require("node:events");
const { promisify } = require("node:util");
const grpc = require("@grpc/grpc-js");
const loader = require("@grpc/proto-loader");

const { proto, target, options, timeout_s: timeoutS } = JSON.parse(process.argv[2]);
const { DocumentService } = grpc.loadPackageDefinition(loader.loadSync(proto)).cluster.v1;
const client = new DocumentService(target, grpc.credentials.createInsecure(), options);
const document = { space: "counter", key: "hits" };
const metadata = new grpc.Metadata();
metadata.set("moot-principal", "alice@acme");

async function watch() {
  const stream = client.Watch({ document }, metadata);
  const ended = new Promise((resolve) => stream.on("error", resolve));
  await once(stream, "data");
  return { stream, ended };
}

async function main() {
  const { ended } = await watch();
  let isEnded = false;
  ended.then(() => (isEnded = true));
  console.log("watching");
  await once(process.stdin, "data");
  console.log(isEnded ? "ended" : "open");

  const request = { document, channel: "add", idempotencyKey: Buffer.from(randomUUID()) };
  await promisify(client.Send.bind(client))(request, metadata, { deadline: Date.now() + timeoutS * 1000 });
  console.log("sent");
  console.log(grpc.status[(await ended).code]);
  await watch();
  console.log("watching");
}

main().then(() => process.exit(0));
