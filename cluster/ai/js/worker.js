// Streams a model's output into a chat document, under the document's lease: `import { replyWith } from "moot-client/ai/worker"`.
//
// replies.py is its equivalent in Python.

import { convertToModelMessages } from "ai";

import { compact, encode } from "./chunks.js";
import { conversation, messageOf } from "./messages.js";
import { HIDDEN_ERROR, isRunning, ModelOutput, SILENCE_MS, SILENT } from "./model_output.js";

/** The minimum interval between two writes. Chunks that arrive in between share one. */
const BATCH_MS = 50;
/** A write has at most this size, or a single chunk, so that a burst stays below the limit on a message's payload. */
const BATCH_BYTES_MAX = 64 * 1024;
/** Once the batches have this size, the worker saves space, so that they stay below the document's limit however long the reply takes. */
const PREVIEW_BYTES_MAX = 192 * 1024;
const SAVING_BATCH_MS = 500;
/** The interval at which the lease is renewed while the model is silent. It also bounds the delay of a stop. */
const HEARTBEAT_MS = 1000;
/** The document's limit on a reply. The document can apply it only at the end, so the worker stops the model earlier. */
const MESSAGE_BYTES_MAX = 512 * 1024;
const TOO_LONG = "The reply is too long.";
/** The member that a pool adds to its asks (worker/job.js). Its `claim` renews a lease from a thread that `generate` cannot block. */
const JOB = Symbol.for("moot.job");
const LEASE = { claim: "claim_reply", renew: "append_reply", parameters: { chunks: "" } };

const bytesOf = (chunks) => new TextEncoder().encode(encode(chunks)).length;
const storedForm = (chunks) => compact(chunks.filter(({ transient }) => !transient));
const isPreview = ({ type, transient, preliminary }) => transient || preliminary || type === "tool-input-delta";
const replacesData = ({ type, id }, stored) => type.startsWith("data-") && id != null && stored.some((each) => each.type === type && each.id === id);

export async function replyWith({ document, signal, [JOB]: job }, generate, { tools, silenceMs = SILENCE_MS } = {}) {
  if (!(silenceMs > 0)) throw new RangeError("`silenceMs` must be positive");
  const { claim, log = console.error } = job?.document === document ? job : {};
  const attempt = await (claim?.(LEASE) ?? document.send(LEASE.claim));
  if (!attempt) return false;
  const send = (channel, parameters) => document.send(channel, { attempt, ...parameters });
  const stopped = new AbortController(), output = new ModelOutput(silenceMs);
  let row, stored = [], isDone = false;

  function onError(error) {
    log(`a tool or the model failed for ${document.space}/${document.key}\n${error?.stack ?? error?.message ?? error}`);
    return HIDDEN_ERROR;
  }

  /** Collects the model's output. Returns the error with which it ended early, which is empty if it was aborted. */
  async function produce() {
    const view = await document.read(), uiMessages = (await conversation(view)).filter(({ parts }) => parts.length > 0);
    row = view.messages[view.reply];
    const messages = (await convertToModelMessages(uiMessages, { tools, ignoreIncompleteToolCalls: true })).filter(hasContent);
    output.expectChunk();
    const result = await generate({ messages, uiMessages, abortSignal: stopped.signal });
    return output.collect(result, { signal: stopped.signal, onError });
  }

  /** Returns the reply's parts so far. Throws if a chunk is invalid. */
  async function parts() {
    return (await messageOf({ ...row, content: row.content + encode(stored) }, { isStrict: true })).parts;
  }

  /** Ends the reply early, unless the document has done so, and replaces the batches that the document kept with their stored form. */
  async function abandon(error) {
    stopped.abort();
    if (error !== undefined) await send("fail_reply", { error });
    await send("finish_reply", { compacted: encode(stored), approvals: [] });
    return false;
  }

  const produced = produce().finally(() => (isDone = true));
  produced.catch(() => {}); // awaited below, unless the reply is stopped first
  try {
    let waiting = [], skipped = [], sentBytes = 0, storedBytes = 0, renewedAt = performance.now();
    while (!isDone || output.arrived.length + waiting.length > 0) {
      if (waiting.length === 0 && output.takeTimeout() && !(await parts()).some(isRunning)) return await abandon(SILENT);
      const isSaving = sentBytes > PREVIEW_BYTES_MAX, intervalMs = isSaving && !isDone ? SAVING_BATCH_MS : BATCH_MS;
      await new Promise((resolve) => setTimeout(resolve, intervalMs));
      if (signal.aborted) return false; // the lease will expire, and another attempt will begin
      waiting = compact(waiting.concat(output.arrived.splice(0)));
      if (waiting.length === 0 && performance.now() - renewedAt < HEARTBEAT_MS) continue;
      renewedAt = performance.now();
      const batch = takeBatch(waiting), longer = storedForm(stored.concat(batch));
      const shown = isSaving ? batch.filter((chunk) => !isPreview(chunk) && !replacesData(chunk, stored)) : batch;
      storedBytes += bytesOf(storedForm(batch)); // an upper bound, which saves encoding the whole reply each time
      if (storedBytes > MESSAGE_BYTES_MAX) storedBytes = bytesOf(longer);
      if (Math.max(bytesOf(shown), storedBytes) > MESSAGE_BYTES_MAX) return await abandon(TOO_LONG);
      if (isSaving) skipped = storedForm(skipped.concat(batch.filter((chunk) => replacesData(chunk, stored))));
      sentBytes += bytesOf(shown);
      const isAccepted = await send("append_reply", { chunks: encode(shown) });
      if (isAccepted || batch.some(({ toolCallId }) => toolCallId)) stored = longer; // a tool may have run since the stop
      if (!isAccepted) return await abandon();
    }
    if (skipped.length > 0 && !(await send("append_reply", { chunks: encode(skipped) }))) return await abandon();
    const error = await produced;
    if (error !== undefined) return await abandon(error);
    const approvals = (await parts()).filter(({ state }) => state === "approval-requested").map(({ approval }) => approval.id);
    return await send("finish_reply", { compacted: encode(stored), approvals });
  } catch (error) {
    await abandon(HIDDEN_ERROR);
    throw error;
  } finally {
    stopped.abort();
  }
}

/** Removes the chunks of the next write from `waiting`, and returns them. */
function takeBatch(waiting) {
  let bytes = 0;
  const excess = waiting.findIndex((chunk) => (bytes += bytesOf([chunk])) > BATCH_BYTES_MAX);
  return waiting.splice(0, excess < 0 ? waiting.length : Math.max(excess, 1));
}

/** Model APIs reject an assistant's message that is empty or has only reasoning, which an interrupted step leaves behind. */
function hasContent({ role, content }) {
  return role !== "assistant" || content.some(({ type, text }) => (type === "text" ? text.trim() : !type.startsWith("reasoning")));
}
