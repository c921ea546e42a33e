// Plays a scenario through Moot and through the SDK alone, turn by turn, until the two differ.

import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";

import { convertToModelMessages, lastAssistantMessageIsCompleteWithApprovalResponses as sendAutomaticallyWhen } from "ai";
import { conversation, mootTransport } from "moot-client/ai";

import * as intended from "./intended.mjs";
import { Page } from "./page.mjs";

const SHOWN_LENGTH_MAX = 700;
const STOP_LATENCY_MS = 100;

export class Difference extends Error {}

const statusOf = ({ id, metadata }) => [id, metadata?.status];
const comparable = (messages) => intended.anonymous(intended.withoutEmpty(messages));

export async function promptOf(uiMessages, { tools }) {
  return intended.withContent(await convertToModelMessages(uiMessages, { tools, ignoreIncompleteToolCalls: true }));
}

/** Returns the page of an application without Moot. */
function directPage(agent, isPython) {
  async function sendMessages({ messages, abortSignal }) {
    const uiMessages = isPython ? intended.withContent(page.closed(intended.inPython(messages))) : page.closed(messages);
    return agent.generate({ messages: await promptOf(uiMessages, agent), uiMessages, abortSignal }).toUIMessageStream({ onError: intended.onError });
  }
  // After a timeout in an approved call, the SDK alone would repeat the request without end.
  const page = new Page(agent, { transport: { sendMessages }, sendAutomaticallyWhen: (options) => !agent.ending && sendAutomaticallyWhen(options) });
  return page;
}

/**
 * Throws a `Difference` at the first one.
 *
 * agents: the `direct` one, and the one that `moot` calls for the asks of `room`.
 * log: called with a description of each turn.
 */
export async function compare({ follows, stopper, turns }, { room, agents, isPython, log }) {
  let view;
  /** A page that follows the document must also have caught up with it. */
  async function hasEnded() {
    view = await room.read();
    if (view.messages[view.reply].status === "streaming") return false;
    return !follows || isDeepStrictEqual(moot.chat.messages.map(statusOf), (await conversation(view)).map(statusOf));
  }
  const transport = mootTransport(withSlowStops(room)), direct = directPage(agents.direct, isPython);
  const moot = new Page(agents.moot, { transport, sendAutomaticallyWhen, hasEnded, stopper: { transport }[stopper] });
  const unfollow = follows ? transport.follow(moot.chat) : () => {};
  try {
    for (let turn of turns) {
      if (turn.action !== "say" && !intended.isRemovable(direct.chat.lastMessage)) {
        if (agents.direct.executed.length > 0) same("refusal to remove a call that has run", true, await refuses(room, turn, moot.question));
        turn = { ...turn, action: "say" };
      }
      log(describe(turn));
      for (const agent of Object.values(agents)) agent.begin(turn);
      await Promise.all([direct.play(turn), moot.play(turn)]);

      const expected = comparable(direct.closed(direct.chat.messages));
      same("prompts that the model rejected", [], agents.moot.rejected);
      same("prompts", agents.direct.prompts, agents.moot.prompts);
      same("worker's histories", agents.direct.histories.map(comparable), agents.moot.histories.map(comparable));
      same("executed calls", agents.direct.executed, agents.moot.executed);
      same("stored messages", expected, comparable(await conversation(view)));
      same("stored status", direct.outcome, view.messages[view.reply].status);
      if (direct.outcome !== "done") same("mark", direct.outcome, (await conversation(view)).at(-1).metadata.status);
      same("page's messages", expected, comparable(moot.closed(moot.chat.messages)));
      same("page's status", [direct.error ? "error" : direct.chat.status, direct.error], [moot.chat.status, moot.chat.error?.message]);
      same("transient data", direct.transient, moot.transient);
    }
  } finally {
    unfollow();
  }
}

/** On loopback, a stop arrives before the page can do anything wrong with the reply that is still streaming. */
function withSlowStops(room) {
  const send = room.send.bind(room);
  return Object.assign(room, { send: (name, ...rest) => (name === "stop_reply" ? sleep(STOP_LATENCY_MS).then(() => send(name, ...rest)) : send(name, ...rest)) });
}

function refuses(room, { action, text }, { id }) {
  return (action === "edit" ? room.send("say", { id, text }) : room.send("regenerate", { after: id })).then(() => false, ({ message }) => /tool has run/.test(message));
}

function describe({ action, steps, fault }) {
  const calls = steps.map(({ calls }) => calls.map(({ id, name }) => `${name}(${id})`).join(" ") || "answer");
  return `${action}: ${calls.join("; ")}${fault ? `, with ${JSON.stringify(fault)}` : ""}`;
}

const shown = (value) => `${JSON.stringify(value)}`.replace(/(.{1,8}?)\1{20,}/g, "$1…").slice(0, SHOWN_LENGTH_MAX);

/** Compares two values as JSON, and reports the innermost part, message or list that differs. */
function same(path, ...values) {
  const [direct, moot] = JSON.parse(JSON.stringify(values));
  if (isDeepStrictEqual(direct, moot)) return;
  if (Array.isArray(direct) && Array.isArray(moot)) {
    for (let index = 0; index < Math.max(direct.length, moot.length); index++) same(`${path}[${index}]`, direct[index], moot[index]);
  }
  for (const list of ["parts", "content"]) if (direct?.[list] && moot?.[list]) same(`${path}.${list}`, direct[list], moot[list]);
  throw new Difference(`${path}\n  SDK:  ${shown(direct)}\n  Moot: ${shown(moot)}`);
}
