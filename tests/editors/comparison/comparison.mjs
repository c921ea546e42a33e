// Plays a scenario through Moot and through the SDK alone, turn by turn, until the two differ.

import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";

import { Chat } from "@ai-sdk/react";
import { convertToModelMessages, lastAssistantMessageIsCompleteWithApprovalResponses as sendAutomaticallyWhen } from "ai";
import { conversation, mootTransport } from "moot-client/ai";

import { anonymous, asStored } from "./intended.mjs";
import { HELD } from "./scenario.mjs";

const HANG_MS = 120_000;
const SHOWN_LENGTH_MAX = 700;

export class Difference extends Error {}

/** A user's page, whose replies come from `agent`. `data` has the data parts that arrived in the current turn. */
class Page {
  constructor(agent, options, isSettled = () => true) {
    const onData = (part) => (part.type === HELD.type ? void this.chat.stop() : this.data.push(structuredClone(part)));
    Object.assign(this, { agent, isSettled, chat: new Chat({ ...options, onData }) });
  }

  isCutOff = () => Boolean(this.agent.ending || this.chat.error);

  async play({ action, text, steps }) {
    const { chat } = this, question = chat.messages.findLast(({ role }) => role === "user");
    this.data = [];
    if (action === "regenerate") chat.regenerate({ messageId: question.id });
    else chat.sendMessage({ text, messageId: action === "edit" ? question.id : undefined });
    await this.#settle();
    for (const { calls } of steps) {
      const open = calls.flatMap(({ id, decision }) => {
        const part = chat.lastMessage.parts.find(({ toolCallId, state }) => toolCallId === id && state === "approval-requested");
        return part ? [decision && { id: part.approval.id, ...decision }] : [];
      });
      if (open.includes(null) || this.isCutOff()) return;
      for (const response of open) await chat.addToolApprovalResponse(response);
      if (open.length > 0) await this.#settle();
    }
  }

  async #settle() {
    const deadline = Date.now() + HANG_MS;
    do {
      await sleep(10);
      if (Date.now() > deadline) throw new Difference(`the reply never ends: the chat is ${this.chat.status}, with ${shown(this.chat.lastMessage)}`);
    } while (["submitted", "streaming"].includes(this.chat.status) || !(await this.isSettled()));
  }
}

/** The transport of an application without Moot. */
function directTransport(agent) {
  return {
    async sendMessages({ messages: sent, abortSignal }) {
      const uiMessages = asStored(sent);
      const messages = await convertToModelMessages(uiMessages, { tools: agent.tools, ignoreIncompleteToolCalls: true });
      return agent.generate({ messages, uiMessages, abortSignal }).toUIMessageStream();
    },
  };
}

/** Throws a `Difference` at the first one. agents: the `direct` one, and the one that answers the asks of `room`. */
export async function compare({ follows, turns }, room, agents, log) {
  const transport = mootTransport(room);
  let view;
  const hasEnded = async () => (view = await room.read()).messages[view.reply].status !== "streaming";
  const moot = new Page(agents.moot, { transport, sendAutomaticallyWhen }, hasEnded);
  const direct = new Page(agents.direct, {
    transport: directTransport(agents.direct),
    // After a timeout in an approved call, the SDK alone would repeat the request without end.
    sendAutomaticallyWhen: (options) => !agents.direct.ending && sendAutomaticallyWhen(options),
  });
  let unfollow;
  try {
    for (const turn of turns) {
      log(describe(turn));
      for (const agent of Object.values(agents)) agent.begin(turn);
      await Promise.all([direct.play(turn), moot.play(turn)]);
      const expected = anonymous(asStored(direct.chat.messages));
      same("prompts that the model rejected", [], agents.moot.rejected);
      same("prompts", agents.direct.prompts, agents.moot.prompts);
      same("histories", agents.direct.histories.map(anonymous), agents.moot.histories.map(anonymous));
      same("executed calls", agents.direct.executed, agents.moot.executed);
      same("stored messages", expected, anonymous(await conversation(view)));
      same("page's messages", expected, anonymous(asStored(moot.chat.messages)));
      same("page's status", direct.chat.status, moot.chat.status);
      same("stored status is done", !direct.isCutOff(), view.messages[view.reply].status === "done");
      same("transient data", direct.data.filter(({ transient }) => transient), moot.data.filter(({ transient }) => transient));
      if (follows) unfollow ??= transport.follow(moot.chat);
    }
  } finally {
    unfollow?.();
  }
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
