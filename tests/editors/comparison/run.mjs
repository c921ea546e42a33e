// Compares scenarios, several at a time: `node run.mjs JOB`.
//
// It prints lines of JSON: the port at which Python workers reach their agents, and then the outcome of each scenario.

import { AsyncLocalStorage } from "node:async_hooks";

import { connect } from "moot-client";
import { replyWith } from "moot-client/ai/worker";
import { serve, worker } from "moot-client/worker";

import { Agent } from "./agent.mjs";
import { compare, Difference, promptOf } from "./comparison.mjs";
import { onError } from "./intended.mjs";
import { lineOf, listen, respond } from "./model.mjs";
import { scenarioOf } from "./scenario.mjs";

const ASSISTANT = "assistant@service";
/** Models stream a tool's input in tokens. The SDK alone parses it again after each, which takes a minute for a large one. */
const INPUT_PIECE = { moot: 4, direct: 10_000 };
const { url, version, scenarios, atOnce } = JSON.parse(process.argv[2]);
globalThis.AI_SDK_LOG_WARNINGS = false;

/** Each reply has its own clock. Once its model has stalled, an hour passes between any two readings. */
const clocks = new AsyncLocalStorage(), realNow = performance.now.bind(performance);
performance.now = () => {
  const clock = clocks.getStore();
  return realNow() + (clock?.isStalled ? (clock.skippedMs += 3_600_000) : 0);
};

/** The agents by name. Those behind Moot have the key of their document. */
const agents = new Map();
const modelPort = await listen((name, prompt, response) => respond(agents.get(name), prompt, response));

function agentNamed(name, inputPiece) {
  agents.set(name, new Agent(`http://127.0.0.1:${modelPort}/${name}`, inputPiece));
  return agents.get(name);
}

/** Runs an agent for a Python worker, which sends the history that it was given, and perhaps its own prompt. */
async function relay(name, { uiMessages, prompt }, response) {
  const agent = agents.get(name), closed = new AbortController();
  response.on("close", () => closed.abort());
  try {
    const messages = prompt ?? (await promptOf(uiMessages, agent));
    const result = agent.generate({ messages, uiMessages, abortSignal: closed.signal }, () => response.write(lineOf({ type: "stall" })));
    for await (const chunk of result.toUIMessageStream({ onError })) response.write(lineOf(chunk));
  } catch (error) {
    response.write(lineOf({ type: "exception", message: error.message }));
  }
  response.end();
}

const reply = worker(ASSISTANT, (request, ask) => {
  const agent = agents.get(ask.document.key);
  const clock = { isStalled: false, skippedMs: 0 }, generate = (options) => agent.generate(options, () => (clock.isStalled = true));
  const send = (...message) => clocks.exit(() => ask.document.send(...message)); // the client keeps the real time
  return clocks.run(clock, replyWith, { signal: ask.signal, document: { send, read: () => clocks.exit(() => ask.document.read()) } }, generate, { tools: agent.tools });
});
serve(connect({ url, principal: ASSISTANT }), "typescript", [reply], { log() {} });
process.stdout.write(lineOf({ relayPort: await listen(relay) }));

async function work() {
  const client = connect({ url, principal: "ann@acme" });
  while (scenarios.length > 0) {
    const { seed, space } = scenarios.shift(), key = `${space}-${seed}`, turns = [];
    const scenario = scenarioOf(seed, { version, isPlain: space === "python_text" });
    const sides = { direct: agentNamed(`direct-${key}`, INPUT_PIECE.direct), moot: agentNamed(key, INPUT_PIECE.moot) };
    const room = client.document(`${space}/${key}`), isPython = space !== "typescript";
    const difference = await compare(scenario, { room, agents: sides, isPython, log: (turn) => turns.push(turn) })
      .catch((error) => (error instanceof Difference ? error.message : error.stack));
    process.stdout.write(lineOf({ seed, space, difference, turns }));
  }
}

await Promise.all(Array.from({ length: atOnce }, work));
process.stdout.write("", () => process.exit());
