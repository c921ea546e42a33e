// The core of a load generator. It reads commands from generator.py and writes their results, each as one line of JSON.
// A wrong or missing value ends it with exit code 1 and the reason on stderr.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

const JOINING_MAX = 50; // stays within the servers' listen backlogs
const POLL_MS = 5;

/** The counts of all clients. A message is delivered once every member of its room has seen it. */
export const totals = { joined: 0, sent: 0, delivered: 0, unanswered: 0, redirects: 0 };

const clients = [];
let workload;
const now = () => performance.now();
const report = (value) => console.log(JSON.stringify(value));

let seed = 1; // MINSTD; each measurement reseeds it, so that all systems get the same schedule
const random = () => (seed = (seed * 48_271) % 2_147_483_647) / 2_147_483_647;

/** Waits until `remaining` returns 0. Throws if its result does not change for `stallS` seconds. */
async function untilNone(remaining, what, stallS) {
  for (let count = remaining(); count > 0; count = remaining()) {
    const deadline = now() + 1000 * stallS;
    while (remaining() === count) {
      if (now() > deadline) throw new Error(`${what} after ${stallS} s without progress: ${count}`);
      await sleep(POLL_MS);
    }
  }
}

async function drain(stallS) {
  await untilNone(() => totals.sent - totals.delivered, "undelivered messages", stallS);
  await untilNone(() => totals.unanswered, "unanswered messages", stallS);
}

/** Sends messages without waiting for replies. Sorted uniform times are a Poisson process with an exact number of arrivals. */
async function offer(rate, seconds) {
  const offsets = Float64Array.from({ length: Math.ceil(rate * seconds) }, () => 1000 * seconds * random()).sort();
  const samples = { latencies_ms: [], lags_ms: [] };
  const start = now();
  let elapsed = 0; // advances only after a sleep, so that sockets are read even when the generator is behind
  for (const offset of offsets) {
    while (offset > elapsed) {
      await sleep(Math.max(0, start + offset - now()));
      elapsed = now() - start;
    }
    samples.lags_ms.push(now() - start - offset);
    // Latency counts from the schedule, so that a late generator cannot hide a stall (coordinated omission).
    workload.send(clients[Math.floor(random() * clients.length)], start + offset, samples.latencies_ms);
  }
  return samples;
}

const COMMANDS = {
  async join({ protocol, addresses, keys, members, stall_s }) {
    const joined = () => untilNone(() => clients.length - totals.joined, "players still connecting", stall_s);
    for (const key of keys) {
      const room = { key, players: new Map() };
      while (room.players.size < members) {
        clients.push(workload.connect(protocol, room, clients.length, addresses[clients.length % addresses.length]));
        if (clients.length % JOINING_MAX === 0) await joined();
      }
    }
    await joined();
    for (const client of clients) workload.send(client, now(), []);
    await drain(stall_s);
    report({});
  },

  async warm({ rate, seconds, stall_s }) {
    await offer(rate, seconds);
    await drain(stall_s);
    report(clients.map(workload.placeOf));
  },

  /** Reports the totals at the start and the end of the measurement, and the samples once all messages have arrived. */
  async measure({ rate, lead_in_s, seconds, stall_s }) {
    seed = rate;
    await offer(rate, lead_in_s);
    const { delivered } = totals;
    report({ ...totals, at_ms: now() });
    const samples = await offer(rate, seconds);
    if (totals.delivered === delivered) await drain(stall_s); // costs per message need at least one message
    report({ ...totals, at_ms: now() });
    await drain(stall_s);
    workload.verify?.(clients);
    report(samples);
  },
};

/**
 * Runs the commands on a workload, which has these functions:
 * `connect(protocol, room, number, address)` adds a member to `room.players`, and returns its client;
 * `send(client, dueAt, latencies)` sends one message; `placeOf(client)` returns the client's room key and server address;
 * and `verify(clients)`, which is optional, checks the state after a measurement.
 */
export async function generate(chosen) {
  workload = chosen;
  process.on("uncaughtException", (error) => {
    console.error(error.message);
    process.exit(1);
  });
  for await (const line of createInterface({ input: process.stdin })) {
    const { command, ...options } = JSON.parse(line);
    await COMMANDS[command](options);
  }
  process.exit();
}
