// A transport for the AI SDK's `useChat`, backed by a chat document: `import { mootTransport } from "moot-client/ai"`.

import { conversation, decode, metadataOf } from "./messages.js";

export { conversation };

/** How often `follow` checks whether the chat's own request has ended, for which the AI SDK has no public event. */
const POLL_MS = 25;

export const mootTransport = (document) => new MootTransport(document);

class MootTransport {
  resumeStreamIsReplay = true;
  #document;
  #followers = 0;
  /** The last attempt whose failure this transport has reported. */
  #reported = 0;

  constructor(document) {
    this.#document = document;
  }

  async sendMessages({ trigger, messages, abortSignal }) {
    const last = messages.at(-1);
    let reply;
    if (trigger === "regenerate-message") reply = await this.#document.send("regenerate", { after: last.id });
    else if (last.role === "user") reply = await this.#document.send("say", { id: last.id, text: textOf(last) });
    else reply = await this.#decide(last);
    const stop = () => this.#document.send("stop_reply", { id: reply.id }).catch(console.error);
    if (abortSignal?.aborted) stop();
    else abortSignal?.addEventListener("abort", stop);
    return this.#stream(reply);
  }

  /** Aborting this stream does not stop the reply, because the AI SDK also aborts it to resume again. */
  async reconnectToStream() {
    const view = await this.#document.read().catch((error) => {
      if (error.reason !== "UNKNOWN_DOCUMENT") throw error;
    });
    return view && this.#isResumable(view) ? this.#stream({ id: view.reply, attempt: view.reply_attempt }) : null;
  }

  stop = async () => {
    await this.#document.send("stop_reply");
  };

  follow(chat) {
    const isBusy = () => chat.status === "submitted" || chat.status === "streaming";
    let shown, isRunning = false, isFollowing = true;
    const isShown = (view) => view?.reply === undefined || (view.messages === shown?.messages && view.reply_attempt === shown.reply_attempt);
    const show = async (view) => {
      const messages = await conversation(view);
      if (!isFollowing || isBusy() || view.messages !== this.#document.view?.messages) return;
      shown = view;
      chat.messages = messages;
      if (this.#isResumable(view)) await chat.resumeStream();
    };
    const catchUp = async () => {
      if (isRunning) return;
      isRunning = true;
      try {
        while (isFollowing && !isShown(this.#document.view)) {
          await (isBusy() ? new Promise((resolve) => setTimeout(resolve, POLL_MS)) : show(this.#document.view));
        }
      } finally {
        isRunning = false;
      }
    };
    this.#followers++;
    const unsubscribe = this.#document.subscribe(catchUp);
    return () => {
      if (isFollowing) this.#followers--;
      isFollowing = false;
      unsubscribe();
    };
  }

  #isResumable(view) {
    const status = view.messages?.[view.reply]?.status;
    return status === "streaming" || (status === "failed" && view.reply_attempt !== this.#reported);
  }

  /** Sends the user's decisions on tool calls. Returns the reply that they continue. */
  async #decide(message) {
    const view = await this.#document.read();
    const decided = message.parts.filter(({ state, approval }) => state === "approval-responded" && view.approvals.includes(approval.id));
    let reply;
    for (const { approval: { id, approved, reason = "" } } of decided) {
      reply = await this.#document.send("decide", { approval: id, approved, reason });
    }
    if (!reply) throw new Error("The reply cannot continue: it has no open tool approval, or needs further decisions.");
    return { ...reply, known: view.messages[reply.id].content.length };
  }

  /** Returns the chunks of a reply, from this attempt or a later one. known: the length of the content that the chat already has. */
  #stream({ id, attempt, known = 0 }) {
    const document = this.#document, earlierError = document.error;
    let unsubscribe, batches, isOpen = true;
    const leave = () => {
      isOpen = false;
      queueMicrotask(() => unsubscribe());
    };
    const update = (controller, view) => {
      const enqueue = (stored) => decode(stored).forEach((chunk) => controller.enqueue(chunk));
      const row = view?.messages?.[id];
      const end = (errorText) => {
        if (row && batches !== undefined) {
          // If a continuation ends before its tool's result, `sendAutomaticallyWhen` must not find the decisions in the last step again.
          if (known > 0 && row.status !== "done") controller.enqueue({ type: "start-step" });
          controller.enqueue({ type: "message-metadata", messageMetadata: metadataOf(row) });
        }
        if (errorText) controller.enqueue({ type: "error", errorText }); // `controller.error` would discard the queued chunks
        controller.close();
        leave();
      };
      if (document.error && document.error !== earlierError) return end(document.error.message);
      if (!view || view.reply_attempt < attempt) return;
      if (!row) return end();
      const isStreaming = row.status === "streaming";
      if (batches === undefined) {
        if (isStreaming && view.reply_chunks.length === 0) return;
        attempt = view.reply_attempt;
        batches = isStreaming ? 0 : view.reply_chunks.length; // once a reply has ended, its content includes them
        controller.enqueue({ type: "start", messageId: id, messageMetadata: metadataOf(row) });
        enqueue(row.content.slice(known));
      }
      // A stream cannot retract chunks, so a new attempt needs a new stream, which `follow` opens.
      if (view.reply_attempt !== attempt) return end(this.#followers > 0 ? "" : "The reply was restarted. Resume the stream.");
      while (batches < view.reply_chunks.length) enqueue(view.reply_chunks[batches++]);
      if (isStreaming) return;
      this.#reported = attempt;
      end(row.error);
    };
    return new ReadableStream({
      start(controller) {
        unsubscribe = document.subscribe((view) => isOpen && update(controller, view));
      },
      cancel: leave,
    });
  }
}

function textOf({ parts }) {
  if (parts.some(({ type }) => type !== "text")) throw new TypeError("A user's message can contain only text.");
  return parts.map(({ text }) => text).join("");
}
