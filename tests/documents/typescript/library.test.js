// What the library promises authors, with documents/ as it was built: `node --test library.test.js`, in a folder of test_library.py.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Host } from "./host.js";

const auction = () => {
  const host = new Host("auction/build");
  host.write("construct", "", { title: "A vase" });
  return host;
};
const club = () => {
  const host = new Host("club/build");
  host.write("construct", "");
  host.send("join", { name: "Ann" });
  return host;
};

test("a handler changes the document, and arms an alarm by itself", () => {
  const host = new Host("auction/build");
  const { effects, patch } = host.write("construct", "", { title: "A vase" });
  assert.deepEqual(effects, [{ do: "after", ms: 60_000, call: "close", args: {} }]);
  assert.deepEqual(patch, [{ op: "add", path: "/title", value: "A vase" }]);
  host.write("alarm", "close");
  assert.equal(host.state.closed, true);
});

test("a refusal changes nothing, and is named by its export", () => {
  const host = auction();
  host.state.closed = true;
  assert.deepEqual(host.write("message", "bid", { cents: 5 }), { refused: { name: "Closed", arguments: [] }, log: [] });
  const since = "2030-01-01T12:00:00.000Z";
  assert.deepEqual(club().write("message", "rejoin", {}, "eve@acme").refused, { name: "NoMember", arguments: ["eve@acme", since] });
});

test("a row is stored without reading the table", () => {
  const host = auction();
  host.send("bid", { cents: 500 });
  assert.deepEqual(host.reads, ["closed"]);
  assert.deepEqual(host.state.bids, { "ann@acme": { bidder: "ann@acme", cents: 500 } });
  host.send("bid", { cents: 700 });
  assert.equal(host.read("view", "highest").ok, 700);
  assert.deepEqual(host.reads, ["bids"]);
});

test("what changes inside of a row is found", () => {
  const host = club();
  host.send("propose", { title: "Openings", tags: ["chess"] });
  host.send("vote", { speaker: "ann@acme" }, "bob@acme");
  host.send("vote", { speaker: "ann@acme", count: 2 }, "bob@acme");
  assert.deepEqual(host.reads, ["members/ann@acme"]);
  assert.deepEqual(host.state.members["ann@acme"].talk, { title: "Openings", tags: ["chess"], at: null, votes: { "bob@acme": 3 } });
  const { patch } = host.write("message", "vote", { speaker: "eve@acme" }, "bob@acme");
  assert.deepEqual(patch, [], "nothing has changed");
});

test("a row without a key gets an id, by which it is found again", () => {
  const host = club(), line = host.send("say", { text: "hello" });
  assert.match(line, /^[0-9a-f]{16}$/);
  host.send("correct", { line, text: "hi" });
  assert.deepEqual(host.state.lines, { [line]: { by: "ann@acme", text: "hi" } });
});

test("a row that is deleted and put again is behind the others", () => {
  const host = club();
  host.send("join", { name: "Bob" }, "bob@acme");
  assert.equal(host.send("leave"), true);
  assert.equal(host.send("leave"), false);
  host.send("join", { name: "Ann" });
  assert.deepEqual(Object.keys(host.state.members), ["bob@acme", "ann@acme"]);
  host.send("rejoin");
  assert.deepEqual(Object.keys(host.state.members), ["bob@acme", "ann@acme"]);
  host.send("rejoin", {}, "bob@acme");
  assert.deepEqual(Object.keys(host.state.members), ["ann@acme", "bob@acme"]);
});

test("a table that is cleared loses stored rows and new ones, and takes others", () => {
  const host = club();
  host.send("join", { name: "Bob" }, "bob@acme");
  host.send("say", { text: "hello" });
  host.send("takeOver");
  assert.deepEqual(host.state.members, { "ann@acme": { who: "ann@acme", name: "Chair", rank: "old", talk: null } });
  assert.deepEqual(host.state.lines, {});
});

test("values have their types in handlers, and their JSON outside", () => {
  const host = club();
  assert.equal(host.send("pay", { amount: "9007199254740993" }), "9007199254740993");
  assert.equal(host.send("pay", { amount: -9007199254740000 }), 993);
  assert.deepEqual([host.state.opens, host.state.lasts, host.state.likes], ["2030-01-01T12:00:01.500Z", "PT7203S", 2]);
  assert.deepEqual(host.state.seen, ["ann@acme"]);
  host.write("disconnect", "");
  assert.deepEqual(host.state.seen, []);
});

test("effects name the parts that they are about", () => {
  const { effects } = club().write("message", "ask", { of: "bob@acme" });
  assert.deepEqual(effects, [
    { do: "ask", of: "bob@acme", request: { founded: "2030-01-31" }, then: "agreed", within: 3_600_000 },
    { do: "every", ms: 86_400_000, call: "remind", args: { name: "all" }, id: "daily" },
    { do: "at", time: Date.parse("2031-01-01"), call: "remind", args: {} },
    { do: "cancel", id: "daily" },
    { do: "cancel", call: "remind" },
  ]);
  const { effects: sent } = new Host("shop/build").write("message", "refund", { to: "ann", count: 5 });
  const args = { coins: { count: 5, giver: "shop" } };
  assert.deepEqual(sent, [{ do: "send", to: "ann", space: "purse", call: "receive", args, then: "refunded", within: 60_000 }]);
  const joined = club().write("message", "join", { name: "Bob" }, "bob@acme");
  assert.deepEqual(joined.effects, [{ do: "emit", event: "Joined", fields: { who: "bob@acme", at: "2030-01-01T12:00:00.000Z" }, to: "hears_Joined" }]);
});

test("answers, upgrades, exports and views get what they ask for", () => {
  const host = club();
  host.write("answer", "agreed", { value: null });
  assert.equal(host.state.closed, true);
  host.write("upgrade", "1", {}, "ann@acme", { before: { boss: "bob@acme" } });
  assert.equal(host.state.owner, "bob@acme");
  assert.equal(host.write("delete", "").ok, false);
  assert.equal(host.read("export", "size").ok, 1);
  assert.deepEqual(host.read("view", "names", { rank: "new" }).ok, ["Ann"]);
  assert.equal(host.read("view", "mine", {}, "eve@acme").ok, null);
});

test("the clock and chance are those of the command, and views have none", () => {
  const host = new Host("wrong/build");
  assert.deepEqual(host.write("message", "chance").ok, host.write("message", "chance").ok);
  assert.equal(host.write("message", "time").ok, host.now);
  assert.match(host.write("message", "unset").failed, /^TypeError: doc.last has no value yet\n/);
  assert.match(host.read("view", "clock").failed, /^Error: what only reads has no clock: store it in a field\n/);
});

test("a shuffle keeps all items, and changes their order", () => {
  const dealt = new Host("wrong/build").send("dealt"), all = [...Array(20).keys()];
  assert.notDeepEqual(dealt, all);
  assert.deepEqual(dealt.toSorted((one, other) => one - other), all);
});

test("an object may be stored first, and removed elsewhere afterwards", () => {
  const host = new Host("wrong/build");
  host.write("construct", "");
  assert.equal(host.send("moved"), 1);
  assert.deepEqual([host.state.best, host.state.items], [{ name: "b", tags: [] }, { c: { name: "c", tags: ["moved"] } }]);
});

/** By the export of documents/wrong.ts that does it. */
const FAILURES = {
  half: "TypeError: 2.5 is no int: Math.round() makes one",
  inside: 'TypeError: doc.items.get("b"): tags: 0: 5 is no text',
  unknown: "TypeError: Item has no nam",
  outside: "Error: documents have no fetch: ctx.ask() asks a program outside",
  hidden: "Error: export this refusal, because its export is its name: Never exported.",
  twice: 'TypeError: doc.items.get("b") and doc.best have the same object: store a copy, structuredClone(it)',
  shared: 'TypeError: doc.items.get("b") and doc.best have the same object: store a copy, structuredClone(it)',
  undeclared: "TypeError: doc has no field clicks",
  raised: "TypeError: doc has no field clicks",
  renamed: 'TypeError: doc.items.get("b") has another name now: delete it, and put a new row',
  lacking: "TypeError: count is missing",
  alien: 'TypeError: "take" is no message of this document',
  more: "TypeError: there is no size, but count",
  swedish: "RangeError: documents have no languages or options for localeCompare: sort and format for people in the page",
  zoned: "RangeError: documents have no languages or options for toLocaleTimeString: sort and format for people in the page",
  late: "TypeError: a handler answers at once, so it cannot be async",
};

for (const [name, failure] of Object.entries(FAILURES)) {
  test(`a handler that does this says why: ${name}`, () => {
    const host = new Host("wrong/build");
    host.write("construct", "");
    const before = JSON.stringify(host.state), { failed } = host.write("message", name);
    assert.equal(failed.split("\n")[0], failure);
    assert.equal(JSON.stringify(host.state), before);
  });
}

test("half a character is stored as pages send it", () => {
  const host = club(), line = host.send("say", { text: `${"😀".slice(0, 1)} 😀 \\ud83d` });
  assert.equal(host.state.lines[line].text, "\ufffd 😀 \\ud83d");
});
