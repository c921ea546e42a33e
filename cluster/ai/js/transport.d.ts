// Type declarations for "moot-client/ai".

import type { AbstractChat, ChatTransport, UIMessage } from "ai";
import type { LiveDocument } from "../moot.js";

/** The metadata of every stored message. */
export interface ChatMetadata {
  author: string;
  status: "streaming" | "done" | "stopped" | "failed";
  /** Why the reply failed, or an empty string. */
  error: string;
}

export type MootMessage = UIMessage<ChatMetadata>;

/** A handle to a document that is built on the chat base. */
export type ChatHandle = Pick<LiveDocument<any, any, any, any>, "view" | "error" | "subscribe" | "read"> & { send: Function };

export interface MootTransport<M extends UIMessage = MootMessage> extends ChatTransport<M> {
  /** Stops the current reply for all viewers, whoever asked for it. */
  stop(): Promise<void>;
  /** Keeps a chat that uses this transport in step with the document, and streams every reply. Returns a function that ends this. */
  follow(chat: Pick<AbstractChat<M>, "status" | "messages" | "resumeStream">): () => void;
}

/** Returns a transport for `useChat` or `Chat`. Aborting a request stops its reply; aborting a resumed stream does not. */
export declare function mootTransport<M extends UIMessage = MootMessage>(document: ChatHandle): MootTransport<M>;

/** Returns the stored messages in a chat document's view, oldest first. */
export declare function conversation<M extends UIMessage = MootMessage>(view: object): Promise<M[]>;
