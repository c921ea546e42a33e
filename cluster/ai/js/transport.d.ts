// Type declarations for "moot-client/ai".

import type { AbstractChat, ChatTransport, UIMessage } from "ai";
import type { LiveDocument } from "../moot.js";

/** The metadata of every stored message. */
export interface ChatMetadata {
  /** The principal that wrote the message. */
  author: string;
  /** Whether the message is still being written, or how it ended. */
  status: "streaming" | "done" | "stopped" | "failed";
  /** Why the reply failed, or an empty string. */
  error: string;
}

/** A UI message of the AI SDK, with `ChatMetadata`. */
export type MootMessage = UIMessage<ChatMetadata>;

/** A handle to a document that is built on the chat base. */
export type ChatHandle = Pick<LiveDocument<any, any, any, any>, "view" | "error" | "subscribe" | "read"> & { send: Function };

/** A chat transport of the AI SDK that is backed by a document. */
export interface MootTransport<M extends UIMessage = MootMessage> extends ChatTransport<M> {
  /** Stops the reply that the chat shows, or else the current one, for all viewers and whoever asked for it. */
  stop(): Promise<void>;
  /** Keeps a chat that uses this transport in step with the document, and streams every reply. Returns a function that ends this. */
  follow(chat: Pick<AbstractChat<M>, "status" | "messages" | "resumeStream" | "clearError">): () => void;
}

/**
 * Returns a transport for `useChat({ transport, resume: true })` or `new Chat({ transport })`. The chat's own `stop` ends a reply
 * that this chat asked for, and only detaches from a resumed one.
 */
export declare function mootTransport<M extends UIMessage = MootMessage>(document: ChatHandle): MootTransport<M>;

/**
 * Returns the stored messages in a chat document's view, oldest first. Pass `await conversation(await room.read())` as a chat's
 * option `messages`.
 */
export declare function conversation<M extends UIMessage = MootMessage>(view: object): Promise<M[]>;
