// Streams a model's output into a chat document, under the document's lease: `import { replyWith } from "moot-client/ai/worker"`.

import { convertToModelMessages } from "ai";

import { conversation, encode } from "./messages.js";

/** The minimum interval between two writes. Chunks that arrive in between share one. */
const BATCH_MS = 50;
/** The interval at which the lease is renewed while the model is silent. It also bounds the delay of a stop. */
const HEARTBEAT_MS = 1000;
/** What viewers see of an exception, whose message may hold secrets. */
const HIDDEN_ERROR = "An error occurred.";

export async function replyWith({ document, signal }, generate) {
  const attempt = await document.send("claim_reply");
  if (!attempt) return false;
  const send = (channel, parameters) => document.send(channel, { attempt, ...parameters });
  const stopped = new AbortController(), chunks = [];
  let isDone = false;
  const produced = produce(document, generate, stopped.signal, chunks).finally(() => (isDone = true));
  produced.catch(() => {}); // awaited below, unless the reply is stopped first
  try {
    for (let sent = 0, silentMs = 0, isLast = false; !isLast; ) {
      await new Promise((resolve) => setTimeout(resolve, BATCH_MS));
      if (signal.aborted) return false; // the lease will expire, and another attempt will begin
      isLast = isDone;
      silentMs += BATCH_MS;
      if (sent === chunks.length && silentMs < HEARTBEAT_MS) continue;
      const batch = chunks.slice(sent);
      sent = chunks.length;
      silentMs = 0;
      if (!(await send("append_reply", { chunks: encode(batch) }))) return false;
    }
    const error = await produced;
    if (error !== undefined) {
      await send("fail_reply", { error });
      return false;
    }
    const approvals = chunks.filter(({ type }) => type === "tool-approval-request").map(({ approvalId }) => approvalId);
    return await send("finish_reply", { compacted: encode(chunks), approvals });
  } catch (error) {
    stopped.abort();
    await send("fail_reply", { error: HIDDEN_ERROR });
    throw error;
  } finally {
    stopped.abort();
  }
}

/** Appends a model's output to `chunks`. Returns the text of an error chunk, if there is one. */
async function produce(document, generate, abortSignal, chunks) {
  const uiMessages = await conversation(await document.read());
  const messages = await convertToModelMessages(uiMessages, { ignoreIncompleteToolCalls: true });
  const output = await generate({ messages, uiMessages, abortSignal });
  for await (const chunk of output.toUIMessageStream?.({ onError: () => HIDDEN_ERROR }) ?? output) {
    if (chunk.type === "error") return chunk.errorText || HIDDEN_ERROR;
    if (abortSignal.aborted) break;
    chunks.push(chunk);
  }
}
