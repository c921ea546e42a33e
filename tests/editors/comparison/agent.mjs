// The application's code, which is the same on both sides of the comparison: a call of `streamText` with tools.

import { once } from "node:events";
import { setImmediate as nextTask } from "node:timers/promises";

import { dynamicTool, streamText, tool } from "ai";
import { z } from "zod";

import { provider } from "./model.mjs";
import { HELD, pieces } from "./scenario.mjs";

const inputSchema = z.looseObject({});
/** Version 6 ignores this option, and its scenarios do not call these tools. */
const toolApproval = { allowed: "approved", forbidden: { type: "denied", reason: "against the policy" } };

/**
 * One side's agent. For the current turn, it records the `histories` that it was given, the `prompts` of the model, those that
 * the model `rejected`, and the calls that it `executed`. `ending` is the kind of fault that the turn has reached.
 */
export class Agent {
  #requests = 0;
  /** Tools wait for the end of the model's response, so that their results do not race with a fault. */
  #responded;

  /** inputPiece: the length of the deltas in which it passes on a tool's input. */
  constructor(modelUrl, inputPiece) {
    Object.assign(this, { modelUrl, inputPiece });
    const returning = (result) => (input, options) => this.#execute(options, () => result(input));
    const execute = returning((input) => ({ found: input.value, secret: "s3cret" }));
    this.tools = {
      look: tool({ inputSchema, execute }),
      allowed: tool({ inputSchema, execute }),
      forbidden: tool({ inputSchema, execute }),
      pay: tool({ inputSchema, execute, needsApproval: true }),
      summarize: tool({ inputSchema, execute, toModelOutput: () => ({ type: "text", value: "a summary" }) }),
      plugin: dynamicTool({ inputSchema, execute }),
      search: { type: "provider", id: "mock.search", args: {}, inputSchema },
      fail: tool({ inputSchema, execute: returning(() => { throw new Error("The disk is full."); }) }),
      report: tool({ inputSchema, execute: (input, options) => this.#execute(options, () => "all", ["half"]) }),
    };
  }

  begin(turn) {
    Object.assign(this, { turn, histories: [], prompts: [], rejected: [], executed: [], ending: undefined });
  }

  async *#execute({ toolCallId, abortSignal }, result, preliminary = []) {
    await this.#responded;
    this.executed.push(toolCallId);
    yield* preliminary;
    if (this.turn.fault?.call === toolCallId) {
      await nextTask(); // the step's other tools do no I/O, so they have finished by then
      yield HELD;
      if (!abortSignal.aborted) await once(abortSignal, "abort");
      throw abortSignal.reason;
    }
    yield result();
  }

  /**
   * Returns what `streamText` does, as far as transports and workers use it.
   *
   * onStall: makes a worker's time pass. The SDK alone would wait forever, so without it a stall is a timeout.
   */
  generate({ messages, uiMessages, abortSignal }, onStall) {
    this.histories.push(structuredClone(uiMessages));
    const timer = new AbortController(), request = this.#requests++;
    let finish, hasFailed = false, ids = 0;
    const onPart = ({ type }) => {
      if (type === "finish") finish(nextTask());
      hasFailed ||= type === "error";
    };
    this.#responded = undefined; // approved calls run before the first step
    const result = streamText({
      model: provider(this.modelUrl, onPart),
      messages,
      tools: this.tools,
      toolApproval,
      abortSignal: AbortSignal.any([abortSignal, timer.signal]), // which is how the SDK applies its option `timeout`
      maxRetries: 0,
      stopWhen: () => hasFailed, // a further step would race with the reader, who leaves at the error
      prepareStep: () => void (this.#responded = new Promise((resolve) => (finish = resolve))),
      onError() {},
      _internal: { generateId: () => `id-${request}-${ids++}` },
    });
    return { toUIMessageStream: (options) => ReadableStream.from(this.#chunks(result.toUIMessageStream({ ...options, sendSources: true }), timer, onStall)) };
  }

  /** Unpacks the application's own chunks. */
  async *#chunks(stream, timer, onStall) {
    for await (let chunk of stream) {
      if (chunk.sourceId === "carrier") chunk = JSON.parse(chunk.title);
      if (chunk.type === HELD.type || chunk.output?.type === HELD.type) yield* this.#cutOff(timer, onStall);
      else if (chunk.type !== "tool-input-delta") yield chunk;
      else yield* pieces(chunk.inputTextDelta, this.inputPiece).map((inputTextDelta) => ({ ...chunk, inputTextDelta }));
    }
  }

  /** Causes the turn's fault. The page causes a stop, once it has received every chunk. */
  *#cutOff(timer, onStall) {
    this.ending = this.turn.fault.kind;
    if (this.ending === "stop") yield HELD;
    else if (this.ending === "stall" && onStall) onStall();
    else if (this.ending === "stall" || this.ending === "timeout") timer.abort(new DOMException("The operation timed out.", "TimeoutError"));
    else if (this.ending === "disconnect") this.disconnect();
  }
}
