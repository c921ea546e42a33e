// The grpc-js client of test_stock_retries.py. It increments a counter through both services until its input ends,
// and then prints the results of each.
"use strict";

const { randomUUID } = require("node:crypto");
const { promisify } = require("node:util");
const grpc = require("@grpc/grpc-js");
const loader = require("@grpc/proto-loader");

const { folder, target, options, ca, token } = JSON.parse(process.argv[2]);
const definition = loader.loadSync(["counter.proto", "documents.proto"], { includeDirs: [folder], longs: Number });
const { counter, cluster } = grpc.loadPackageDefinition(definition);
let isOver = false;
process.stdin.on("end", () => (isOver = true)).resume();

async function write(Service, method, request, resultOf) {
  const client = new Service(target, grpc.credentials.createSsl(Buffer.from(ca)), options);
  const call = promisify(client[method].bind(client));
  const results = [];
  while (!isOver) {
    const metadata = new grpc.Metadata();
    metadata.set("authorization", `Bearer ${token}`);
    metadata.set("idempotency-key", randomUUID());
    results.push(resultOf(await call(request, metadata, { deadline: Date.now() + 60_000 })));
  }
  client.close();
  return results;
}

const send = { document: { space: "counter", key: "hits" }, channel: "add" };
Promise.all([
  write(counter.v1.CounterService, "Add", { key: "hits" }, (response) => response.result),
  write(cluster.v1.DocumentService, "Send", send, (response) => JSON.parse(response.payload)),
]).then((results) => console.log(JSON.stringify(results)));
