// HTTP handlers, with documents/wall.ts as it was built: what they are given, and what they answer.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Host } from "./host.js";

const http = (body, more) => ({ http: { method: "GET", path: "/", query: {}, headers: {}, media_type: "", body, ...more } });

test("names of the path are texts if nothing else is said", () => {
  const { routes } = new Host("wall/build").manifest;
  assert.deepEqual(routes.color, { method: "GET", path: "/labels/{name}", args: { name: "str" }, repeated_names: true });
  const safe_integers = ["request.body.stars"];
  assert.deepEqual(routes.add, { method: "POST", path: "/notes", args: {}, body: "Note", repeated_names: true, result: "int", safe_integers });
  assert.deepEqual(routes.label, { method: "POST", path: "/labels", args: {}, body: "form", repeated_names: true, allow: "sends_label" });
});

test("a text, an object and nothing are responses", () => {
  const host = new Host("wall/build");
  assert.deepEqual(host.write("route", "paint", { name: "a" }, "ann@acme", http("red")).ok, { body: "ann@acme" });
  assert.deepEqual(host.read("route", "color", { name: "a" }, "ann@acme", http("")).ok, { body: "red" });
  assert.deepEqual(host.read("route", "color", { name: "b" }, "ann@acme", http("")).ok, { status: 204 });
  const refused = host.read("route", "note", { at: 5 }, "ann@acme", http(""));
  assert.deepEqual(refused, { refused: { name: "BadRequest", arguments: ["there is no such note"] }, log: [] });
});
