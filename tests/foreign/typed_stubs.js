// Loads typed services with grpc-js, and checks their clients and messages. It opens no connection.
//
//   node typed_stubs.js FOLDER FILE...
"use strict";

const assert = require("assert");
const grpc = require("@grpc/grpc-js");
const loader = require("@grpc/proto-loader");

const [folder, ...files] = process.argv.slice(2);
const NUMBERS = { TYPE_INT32: 7, TYPE_INT64: 7, TYPE_UINT32: 7, TYPE_DOUBLE: 1.5 };
const SAMPLES = { ...NUMBERS, TYPE_STRING: "a", TYPE_BOOL: true, TYPE_BYTES: Buffer.from("a"), TYPE_MESSAGE: {} };

function checkService(name, service, loaded) {
  const Stub = name.split(".").reduce((parent, part) => parent[part], loaded);
  for (const member of Object.getOwnPropertyNames(grpc.Client.prototype)) {
    if (member !== "constructor") assert.strictEqual(Stub.prototype[member], grpc.Client.prototype[member], `${member} is hidden`);
  }
  for (const method of Object.keys(service)) assert.ok(Stub.prototype[method].path.endsWith(`/${method}`));
}

function checkMessage(name, { type, serialize, deserialize }) {
  assert.strictEqual(serialize({}).length, 0, `an empty ${name} has a field`);
  for (const field of type.field) {
    const sample = SAMPLES[field.type];
    const sent = { [field.name]: field.label === "LABEL_REPEATED" ? [sample] : sample };
    assert.deepStrictEqual(deserialize(serialize(sent)), sent, `${name}.${field.name} is lost`);
  }
}

for (const file of files) {
  const definition = loader.loadSync(file, { includeDirs: [folder], longs: Number });
  const loaded = grpc.loadPackageDefinition(definition);
  for (const [name, each] of Object.entries(definition)) {
    if (each.format === undefined) checkService(name, each, loaded);
    else checkMessage(name, each);
  }
  console.log(file);
}
