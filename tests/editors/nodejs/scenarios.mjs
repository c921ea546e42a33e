// Scenarios for workers in Node.js: `node scenarios.mjs NAME SETTINGS`. Each must end by itself once its clients are closed.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createInterface } from "node:readline";

import { connect } from "moot-client";
import { asks, Final, serve, worker } from "moot-client/worker";

const PAYMENTS = "payments@acme";
const [name, given] = process.argv.slice(2);
const { url, ca, tokens, space, key, cents, expected } = JSON.parse(given);
const clients = [];
const retry = { firstMs: 10, mostMs: 20 };

function clientOf(principal, options) {
  clients.push(connect({ url, ca, ...(tokens ? { token: () => tokens[principal] } : { principal }), ...options }));
  return clients.at(-1);
}

function deferred() {
  let resolve;
  return Object.assign(new Promise((given) => (resolve = given)), { resolve });
}

async function shopOf(key) {
  const shop = clientOf("ann@acme").document(`${space}/${key}`);
  await shop.create();
  return shop;
}

const logOf = (shop, count) => new Promise((resolve) => shop.subscribe((view) => view?.log.length >= count && resolve(view.log)));

/** Runs a function for one purchase. Resolves to the document's log entry and, if `undoes`, to the value that was undone. */
async function outcome(key, run, { undoes, before = () => {}, ...options } = {}) {
  const shop = await shopOf(key);
  const undone = [];
  const done = deferred();
  const undo = (value, order, ask) => {
    if (undone.push([value, order.cents, ask.id]) === 1) throw new Error("the provider is down");
    done.resolve();
  };
  const pool = serve(clientOf(PAYMENTS), space, [worker(PAYMENTS, run, { retry, undo, ...options })], { log: () => {} });
  const id = await shop.send("buy", { cents: 5 });
  const [entry] = await logOf(shop, 1);
  before();
  if (undoes) await done;
  await pool.stop();
  assert.deepEqual(undone.map((each) => each.slice(1)), undoes ? [[5, id], [5, id]] : []);
  return undoes ? [entry, undone[1][0]] : entry;
}

const fail = (error) => {
  throw error;
};

const scenarios = {
  async outcomes() {
    const reads = async (order, ask) => ({ number: `${order.cents} ${(await ask.document.read()).left} ${ask.client.principal}` });
    assert.equal(await outcome("reads", reads), `5 2 ${PAYMENTS}`);
    assert.equal(await outcome("retried", (_, { attempt }) => (attempt < 3 ? fail(new Error("down")) : { number: `${attempt}` })), "3");
    assert.equal(await outcome("final", () => fail(new Final("card refused"))), "unpaid: card refused");
    const exhausted = await outcome("exhausted", () => fail("down"), { withinMs: 1, undoes: true });
    assert.deepEqual(exhausted, ["unpaid: no answer after 1 attempts", undefined]);
    for (const [key, value] of Object.entries({ type: { number: [] }, json: { number: NaN }, large: { number: "x".repeat(2e6) } })) {
      const [entry, undone] = await outcome(key, () => value, { undoes: true });
      assert.match(entry, /^unpaid: the answer could not be delivered/);
      assert.equal(undone, value);
    }
    for (const [key, number, undoes] of [["late", "first", true], ["equal", "second", false]]) {
      const late = deferred();
      const run = async (_, { attempt, signal }) => {
        if (attempt > 1) return { number: "second" };
        await Promise.all([once(signal, "abort"), late]);
        return { number };
      };
      const found = await outcome(key, run, { timeoutMs: 50, undoes, before: late.resolve });
      assert.deepEqual(found, undoes ? ["second", { number }] : "second");
    }
  },

  async concurrency() {
    const shop = await shopOf("concurrency");
    await Promise.all([1, 2, 3, 4, 5].map(() => shop.send("send_off")));
    let [running, most] = [0, 0];
    const both = deferred();
    const ship = async (_, ask) => {
      if ((most = Math.max(most, ++running)) === 2) both.resolve();
      await both;
      await ask.document.read();
      running--;
      return "shipped";
    };
    const workers = [worker(PAYMENTS, () => fail(new Final("no"))), worker(PAYMENTS, ship, { accepts: (request) => "to" in request })];
    const pool = serve(clientOf(PAYMENTS), space, workers, { concurrency: 2 });
    assert.deepEqual([await logOf(shop, 5), most], [Array(5).fill("shipped"), 2]);
    await pool.stop();
  },

  async iteration() {
    const shop = await shopOf("iteration");
    const id = await shop.send("buy", { cents: 1 });
    const first = async () => {
      for await (const ask of asks(clientOf(PAYMENTS), space)) return ask;
    };
    const [one, other] = [await first(), await first()];
    assert.deepEqual([one.id, one.attempt, other.id, other.attempt], [id, 1, id, 2], "leaving the loop ends the lease");
    await one.answer({ number: "1" });
    await other.answer({ number: "1" }); // an equal answer shares the outcome
    await assert.rejects(other.answer({ number: "2" }), { reason: "ASK_CLOSED" });
    assert.deepEqual((await shop.read()).log, ["1"]);
    await assert.rejects(asks(clientOf(PAYMENTS), space, { take: 1001 }).next(), { reason: "TOO_LARGE" });
  },

  /** The test kills the leader while the function runs. A later ask of the same document arrives after the repeated one. */
  async failover() {
    const shop = await shopOf("failover");
    const calls = [];
    const later = deferred();
    const charge = async ({ cents }) => {
      calls.push(cents);
      if (cents === 2) later.resolve();
      else console.log("running");
      await later;
      return { number: `${cents}` };
    };
    const pool = serve(clientOf(PAYMENTS), space, [worker(PAYMENTS, charge)]);
    await shop.send("buy", { cents: 1 });
    for await (const _ of createInterface(process.stdin));
    await shop.send("buy", { cents: 2 });
    assert.deepEqual([[...(await logOf(shop, 2))].sort(), calls], [["1", "2"], [1, 2]]);
    await pool.stop();
  },

  /** Another process answers. */
  async purchase() {
    const shop = await shopOf(key);
    await shop.send("buy", { cents });
    assert.deepEqual(await logOf(shop, 1), [expected]);
  },

  async denied() {
    await assert.rejects(asks(clientOf("elsewhere"), space).next(), { reason: "PERMISSION_DENIED" });
    await assert.rejects(asks(clientOf("ann@acme", { actingAs: PAYMENTS }), space).next(), /only delegates may name a user/);
    await assert.rejects(clientOf(PAYMENTS, { ca: undefined }).document(`${space}/a`).read(), /cannot trust .* `ca`/);
  },
};

await scenarios[name]();
for (const client of clients) client.close();
