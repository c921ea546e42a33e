// A user at the SDK's `Chat`, who acts the same on both sides of the comparison.

import { setTimeout as sleep } from "node:timers/promises";

import { Chat } from "@ai-sdk/react";

import { closed, onError, QUIET_ERRORS } from "./intended.mjs";
import { HELD } from "./scenario.mjs";

const POLL_MS = 10;
const HANG_MS = 60_000;

/** A page whose replies come from `agent`. `transient` has the transient data parts of the current turn. */
export class Page {
  #cutOff = new Set();

  /** hasEnded: says whether the reply has ended beyond the chat's own request. stopper: what to call `stop` on, if not the chat. */
  constructor(agent, { hasEnded = () => true, stopper, ...options }) {
    const onData = (part) => {
      if (part.type === HELD.type) (stopper ?? this.chat).stop();
      else if (part.transient) this.transient.push(part);
    };
    Object.assign(this, { agent, hasEnded, chat: new Chat({ ...options, onData }) });
  }

  get question() {
    return this.chat.messages.findLast(({ role }) => role === "user");
  }

  /** The error that Moot should report for the last reply, if any. */
  get error() {
    return this.chat.error ? onError() : QUIET_ERRORS[this.agent.ending];
  }

  /** How the last reply ended, in the terms of a stored message's status. */
  get outcome() {
    return this.error ? "failed" : this.agent.ending ? "stopped" : "done";
  }

  closed(messages) {
    return closed(messages, this.#cutOff);
  }

  async play({ action, text, steps }) {
    const { chat } = this;
    this.transient = [];
    // A new message abandons the calls that wait for approval.
    if (action === "say" && this.#waiting().length > 0) this.#cutOff.add(chat.lastMessage.id);
    if (action === "regenerate") await this.#settle(chat.regenerate({ messageId: this.question.id }));
    else await this.#settle(chat.sendMessage({ text, messageId: action === "edit" ? this.question.id : undefined }));
    const decisions = new Map(steps.flatMap(({ calls }) => calls.map(({ id, decision }) => [id, decision])));
    while (this.outcome === "done") {
      const waiting = this.#waiting();
      if (waiting.length === 0 || waiting.some(({ toolCallId }) => !decisions.get(toolCallId))) return;
      for (const { toolCallId, approval } of waiting) await chat.addToolApprovalResponse({ id: approval.id, ...decisions.get(toolCallId) });
      await this.#settle();
    }
    this.#cutOff.add(chat.lastMessage.id);
  }

  #waiting() {
    return this.chat.lastMessage?.parts.filter(({ state }) => state === "approval-requested") ?? [];
  }

  /** Waits until the chat is idle. The SDK starts an automatic request in microtasks, so it has done so by the first check. */
  async #settle(request) {
    const isBusy = () => ["submitted", "streaming"].includes(this.chat.status), deadline = Date.now() + HANG_MS;
    do {
      await sleep(POLL_MS);
      if (Date.now() > deadline) throw new Error(`The reply never ends. The chat is ${this.chat.status}: ${JSON.stringify(this.chat.lastMessage).slice(0, 2000)}`);
    } while (isBusy() || !(await this.hasEnded()) || isBusy());
    await request;
  }
}
