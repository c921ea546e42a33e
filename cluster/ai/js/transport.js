// A transport for the AI SDK's `useChat`, backed by a chat document: `import { mootTransport } from "moot-client/ai"`.

import { isToolUIPart } from "ai";

import { compact, decode } from "./chunks.js";
import { conversation, messageOf, metadataOf } from "./messages.js";

export { conversation };

/** How often `follow` checks whether the chat's own request has ended, for which the AI SDK has no public event. */
const POLL_MS = 25;
const pause = () => new Promise((resolve) => setTimeout(resolve, POLL_MS));
/**
 * React renders each chunk. If an effect sets state, it reports an infinite loop after 50 renders that its scheduler has not
 * interrupted. On a busy machine, the scheduler misses some of its turns.
 */
const CHUNKS_PER_TASK = 8;

export const mootTransport = (document) => new MootTransport(document);

class MootTransport {
  resumeStreamIsReplay = true;
  #document;
  /** For each following chat, a function that shows the document's messages again. */
  #followers = new Set();
  /** For each open stream, a function that ends it. */
  #streams = new Set();
  /** The `error` of the last request, if it failed while a chat was following, and the user's `unsent` message. */
  #failure;
  /** The last attempt whose failure this transport has reported. */
  #reported = 0;
  /** The attempt that a chat has stopped. Until the document has ended it, `follow` neither clears nor resumes it. */
  #stopping;
  /** The promise of the reply that the last request started. */
  #request;

  constructor(document) {
    this.#document = document;
  }

  async sendMessages({ trigger, messages, abortSignal }) {
    const last = messages.at(-1), isRetry = last.id === this.#failure?.unsent?.id;
    const isNew = last.role === "user" && (trigger !== "regenerate-message" || isRetry);
    const request = async () => {
      if (isNew) return this.#document.send("say", { id: last.id, text: textOf(last) });
      return trigger === "regenerate-message" ? this.#document.send("regenerate", { after: last.id }) : this.#decide(last);
    };
    let reply;
    this.#failure = undefined;
    this.#request = request();
    try {
      reply = await this.#request;
    } catch (error) {
      await this.#fail(error, isNew ? last : undefined);
      throw error;
    }
    const stop = () => this.#stopOwn(reply);
    if (abortSignal?.aborted) stop();
    else abortSignal?.addEventListener("abort", stop);
    return this.#stream({ known: 0, ...reply });
  }

  /** Aborting this stream does not stop the reply, because the AI SDK also aborts it to resume again. */
  async reconnectToStream() {
    const earlier = this.#failure;
    const view = await this.#document.read().catch((error) => {
      if (error.reason !== "UNKNOWN_DOCUMENT") throw error;
    });
    if (this.#failure && this.#failure !== earlier) throw this.#failure.error; // any result would clear the chat's error
    return view && this.#isResumable(view) ? this.#stream({ id: view.reply, attempt: view.reply_attempt }) : null;
  }

  /** Names the reply that the user sees or has just asked for, because a stop that waits for the network must not end a later one. */
  stop = async () => {
    const seen = this.#followers.size + this.#streams.size > 0 ? this.#document.view : undefined;
    const asked = await this.#request?.catch(() => {});
    const id = asked?.attempt > seen?.reply_attempt ? asked.id : seen?.reply;
    await this.#document.send("stop_reply", { id: id ?? "" });
  };

  follow(chat) {
    const isBusy = () => chat.status === "submitted" || chat.status === "streaming" || this.#failure?.isPending;
    // A stream would clear the error of the user's request, so while the chat has that error, each batch replaces its messages.
    const hasFailure = () => this.#failure !== undefined && chat.error === this.#failure.error;
    let shown, hasMessages = false, isRunning = false, isFollowing = true;
    const hasMessagesOf = (view) =>
      (view.reply_attempt === this.#stopping && view.messages[view.reply]?.status === "streaming") ||
      (view.messages === shown?.messages && view.reply_attempt === shown.reply_attempt && (!shown.isStatic || view.reply_chunks === shown.reply_chunks));
    // A view without `reply` hides the conversation, so the chat must drop what it has shown.
    const isShown = (view) => !view || (view.reply === undefined ? !hasMessages : hasMessagesOf(view));
    const show = async (view) => {
      const isStatic = hasFailure(), messages = await conversation(isStatic ? withBatches(view) : view);
      if (!isFollowing || isBusy() || view.messages !== this.#document.view?.messages || isStatic !== hasFailure()) return;
      const unsent = isStatic && this.#failure.unsent;
      shown = { ...view, isStatic };
      hasMessages = view.reply !== undefined;
      chat.messages = unsent && !view.messages?.[unsent.id] ? [...messages, unsent] : messages;
      if (isStatic) return;
      if (this.#isResumable(view)) await chat.resumeStream();
      else if (view.messages?.[view.reply]?.status !== "failed") chat.clearError(); // a reply has replaced the one that failed
    };
    const catchUp = async () => {
      hasMessages ||= this.#document.view?.reply !== undefined; // a stream may show them first
      if (isRunning) return;
      isRunning = true;
      try {
        while (isFollowing && !isShown(this.#document.view)) await (isBusy() ? pause() : show(this.#document.view));
      } finally {
        isRunning = false;
      }
    };
    const refresh = () => {
      shown = undefined;
      catchUp();
    };
    this.#followers.add(refresh);
    const unsubscribe = this.#document.subscribe(catchUp);
    return () => {
      this.#followers.delete(refresh);
      isFollowing = false;
      unsubscribe();
    };
  }

  async #stopOwn({ id, attempt }) {
    this.#stopping = attempt;
    try {
      await this.#document.send("stop_reply", { id });
    } catch (error) {
      console.error(error);
      this.#stopping = undefined;
      for (const refresh of this.#followers) refresh();
    }
  }

  #isResumable(view) {
    const status = view.messages?.[view.reply]?.status;
    return status === "streaming" || (status === "failed" && view.reply_attempt !== this.#reported);
  }

  /** Prepares following chats for the error of a request: their streams end first, and they restore the messages that it removed. */
  async #fail(error, unsent) {
    if (this.#followers.size === 0) return;
    const failure = (this.#failure = { error, unsent, isPending: true });
    for (const end of this.#streams) end();
    await pause();
    for (const refresh of this.#followers) refresh();
    failure.isPending = false;
  }

  /** Sends the user's decisions on those calls that still wait exactly as the chat shows them. Returns the reply that they continue. */
  async #decide(message) {
    const view = await this.#document.read(), row = view.messages[view.reply];
    const stored = message.id === view.reply && view.approvals.length > 0 ? (await messageOf(row)).parts.filter(isToolUIPart) : [];
    let reply;
    for (const [index, part] of message.parts.filter(isToolUIPart).entries()) {
      if (part.state !== "approval-responded" || stored[index]?.state !== "approval-requested" || callOf(part) !== callOf(stored[index])) continue;
      const { id: approval, approved, reason = "" } = part.approval;
      reply = await this.#document.send("decide", { approval, approved, reason, attempt: view.reply_attempt });
    }
    if (!reply) throw new Error("The reply cannot continue: it has no open tool approval, or needs further decisions.");
    return { ...reply, known: row.content.length };
  }

  /** Returns the chunks of a reply, from this attempt or a later one. known: for the chat's own request, the length of the content that it has. */
  #stream({ id, attempt, known }) {
    const document = this.#document, earlierError = document.error;
    let unsubscribe, close, batches;
    const leave = () => {
      this.#streams.delete(close);
      queueMicrotask(() => unsubscribe());
    };
    const update = (controller, view) => {
      const enqueue = (stored) => compact(decode(stored)).forEach((chunk) => controller.enqueue(chunk));
      const row = view?.messages?.[id];
      const end = (errorText) => {
        if (row && batches !== undefined) {
          // If a reply ends before an approved call's result, `sendAutomaticallyWhen` must not find the decisions in the last step again.
          if (row.status !== "done") controller.enqueue({ type: "start-step" });
          controller.enqueue({ type: "message-metadata", messageMetadata: metadataOf(row) });
        }
        if (errorText) controller.enqueue({ type: "error", errorText }); // `controller.error` would discard the queued chunks
        close();
      };
      if (document.error && document.error !== earlierError) return end(document.error.message);
      if (!view || view.reply_attempt < attempt) return;
      if (!row) return end();
      const isStreaming = row.status === "streaming";
      if (batches === undefined) {
        if (isStreaming && view.reply_chunks.length === 0) return;
        // Once a reply has ended, its content replaces the batches. Only they have the transient data parts that the asker expects.
        const isReplayed = !isStreaming && known !== undefined && view.reply_attempt === attempt && view.reply_chunks.length > 0;
        attempt = view.reply_attempt;
        batches = isStreaming || isReplayed ? 0 : view.reply_chunks.length;
        controller.enqueue({ type: "start", messageId: id, messageMetadata: metadataOf(row) });
        if (!isReplayed) enqueue(row.content.slice(known));
      }
      // A stream cannot retract chunks, so a new attempt needs a new stream, which `follow` opens.
      if (view.reply_attempt !== attempt) return end(this.#followers.size > 0 ? "" : "The reply was restarted. Resume the stream.");
      enqueue(view.reply_chunks.slice(batches).join(""));
      batches = view.reply_chunks.length;
      if (isStreaming) return;
      this.#reported = attempt;
      end(row.error);
    };
    return new ReadableStream({
      start: (controller) => {
        close = () => {
          controller.close();
          leave();
        };
        this.#streams.add(close);
        unsubscribe = document.subscribe((view) => this.#streams.has(close) && update(controller, view));
      },
      cancel: leave,
    }).pipeThrough(paced());
  }
}

/** Returns a stream that spreads a burst over several tasks. Even a compacted reply has a few chunks for each of its parts. */
function paced() {
  let count = 0, nextTask;
  return new TransformStream({
    async transform(chunk, controller) {
      if (count === CHUNKS_PER_TASK) await nextTask;
      if (count++ === 0) nextTask = new Promise((resolve) => setTimeout(resolve)).then(() => (count = 0));
      controller.enqueue(chunk);
    },
  });
}

const callOf = ({ type, toolName, toolCallId, input, approval }) => JSON.stringify([type, toolName, toolCallId, input, approval.id]);

/** Returns a view whose last reply includes the batches that have been streamed so far. */
function withBatches(view) {
  const row = view.messages?.[view.reply];
  if (row?.status !== "streaming") return view;
  return { ...view, messages: { ...view.messages, [row.id]: { ...row, content: row.content + view.reply_chunks.join("") } } };
}

function textOf({ parts }) {
  if (parts.some(({ type }) => type !== "text")) throw new TypeError("A user's message can contain only text.");
  return parts.map(({ text }) => text).join("");
}
