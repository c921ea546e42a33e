// The cases of test_grpc_js.py, which deploys the space `journal`.
//
//   node grpc_features.js HOST:PORT
"use strict";

const assert = require("node:assert/strict");
const { randomUUID } = require("node:crypto");
const { once } = require("node:events");
const path = require("node:path");
const { test } = require("node:test");
const { promisify } = require("node:util");
const grpc = require("@grpc/grpc-js");
const loader = require("@grpc/proto-loader");

const { DEADLINE_EXCEEDED, FAILED_PRECONDITION, INVALID_ARGUMENT, RESOURCE_EXHAUSTED, UNIMPLEMENTED } = grpc.status;
const MIB = 1024 * 1024;
const definition = loader.loadSync("cluster/v1/documents.proto", { includeDirs: [path.join(__dirname, "..", "..", "proto")] });
const { DocumentService } = grpc.loadPackageDefinition(definition).cluster.v1;

/** A fresh document on a connection of its own. */
class Journal {
  document = { space: "journal", key: randomUUID() };
  metadata = new grpc.Metadata();
  timeoutMs = 120_000;

  constructor(context, channelOptions = {}) {
    const options = { "grpc.use_local_subchannel_pool": 1, ...channelOptions };
    this.client = new DocumentService(process.argv[2], grpc.credentials.createInsecure(), options);
    this.metadata.set("moot-principal", "nadia@acme");
    context.after(() => this.client.close());
  }

  #start(method, request, ...callback) {
    return this.client[method]({ document: this.document, ...request }, this.metadata, { deadline: Date.now() + this.timeoutMs }, ...callback);
  }

  #call = promisify(this.#start);

  send(line, request = {}) {
    return this.#call("Send", { channel: "append", payload: Buffer.from(JSON.stringify({ line })), ...request });
  }

  async lines() {
    return JSON.parse((await this.#call("Read", {})).view).lines;
  }

  /** Opens a watch and waits for its first view. `ended` resolves to the error that ends the stream. */
  async watch() {
    const stream = this.#start("Watch", {});
    const ended = once(stream, "error").then(([error]) => error);
    await once(stream, "data");
    return { stream, ended };
  }
}

const times = (count, start) => Promise.all(Array.from({ length: count }, start));
const withPolicy = (policy) => ({
  "grpc.service_config": JSON.stringify({ methodConfig: [{ name: [{ service: "cluster.v1.DocumentService" }], ...policy }] }),
});

for (const algorithm of ["identity", "deflate", "gzip"]) {
  test(`${algorithm}: a request arrives intact, and the limits apply to its decoded size`, async (context) => {
    const journal = new Journal(context, { "grpc.default_compression_algorithm": grpc.compressionAlgorithms[algorithm] });
    const line = "grüße ".repeat(70_000);
    await journal.send(line);
    await assert.rejects(journal.send("x".repeat(2 * MIB)), { code: INVALID_ARGUMENT });
    await assert.rejects(journal.send("x".repeat(10 * MIB)), { code: RESOURCE_EXHAUSTED });
    assert.deepEqual(await journal.lines(), [line]);
  });
}

test("a response can exceed gRPC's default size limit", async (context) => {
  const journal = new Journal(context, { "grpc.max_receive_message_length": 16 * MIB });
  const lines = [..."abcde"].map((letter) => letter.repeat(1_000_000));
  for (const line of lines) await journal.send(line);
  assert.deepEqual(await journal.lines(), lines);
});

test("a long error message that needs escaping keeps its status", async (context) => {
  const rejected = new Journal(context).send("100% 长\n".repeat(4000), { channel: "reject" });
  await assert.rejects(rejected, { code: FAILED_PRECONDITION, details: /100% 长/ });
});

test("metadata may be binary or large, up to a limit", async (context) => {
  const journal = new Journal(context);
  journal.metadata.set("context-bin", Buffer.from([255, 0, 128]));
  journal.metadata.set("padding", "x".repeat(8000));
  await journal.send("accepted");
  journal.metadata.set("padding", "x".repeat(28_000));
  await assert.rejects(journal.send("rejected"), { code: RESOURCE_EXHAUSTED });
});

test("an unknown method is unimplemented", async (context) => {
  const { client } = new Journal(context);
  const called = promisify(client.makeUnaryRequest).call(client, "/cluster.v1.DocumentService/Missing", Buffer.from, Buffer.from, "");
  await assert.rejects(called, { code: UNIMPLEMENTED });
});

test("a deadline may be decades away", async (context) => {
  const journal = new Journal(context);
  journal.timeoutMs = 90 * 365 * 86_400_000;
  await journal.send("patient");
});

test("an idle watch with keepalive pings lasts until its deadline", async (context) => {
  const journal = new Journal(context, { "grpc.keepalive_time_ms": 6000 });
  journal.timeoutMs = 27_000; // four pings, after which servers commonly disconnect a client
  const { ended } = await journal.watch();
  assert.equal((await ended).code, DEADLINE_EXCEEDED);
});

// More than 2,000 within ten seconds count as a flood, and end the connection (`Http2Limits.resets_max`).
test("1,800 cancellations do not affect another stream of the connection", async (context) => {
  const journal = new Journal(context);
  const { stream, ended } = await journal.watch();
  for (let batch = 0; batch < 6; batch++) {
    for (const other of await times(300, () => journal.watch())) other.stream.cancel();
  }
  const updated = Promise.race([once(stream, "data"), ended.then(assert.ifError)]);
  await Promise.all([updated, journal.send("still watched")]);
  stream.cancel();
});

test("calls beyond the limit of concurrent streams wait for their turn", async (context) => {
  const journal = new Journal(context);
  await journal.send("first"); // the client now knows the limit
  await times(1500, () => journal.send("next"));
  assert.equal((await journal.lines()).length, 1501);
});

test("a call under a retry policy ends with the server's status", async (context) => {
  const backoff = { initialBackoff: "0.01s", maxBackoff: "0.1s", backoffMultiplier: 2 };
  const journal = new Journal(context, withPolicy({ retryPolicy: { maxAttempts: 4, retryableStatusCodes: [FAILED_PRECONDITION], ...backoff } }));
  const idempotencyKey = Buffer.from("never");
  await assert.rejects(journal.send("never", { channel: "reject", idempotencyKey }), { code: FAILED_PRECONDITION, details: /never/ });
  await assert.rejects(journal.send("never", { channel: "reject" }), { code: grpc.status.UNKNOWN, details: /idempotency_key/ });
});

test("hedged calls with an idempotency key apply once", async (context) => {
  const journal = new Journal(context, withPolicy({ hedgingPolicy: { maxAttempts: 4, hedgingDelay: "0.001s" } }));
  const lines = [..."abcdefghijklmnop"];
  for (const line of lines) await journal.send(line, { idempotencyKey: Buffer.from(line) });
  assert.deepEqual(await journal.lines(), lines);
});
